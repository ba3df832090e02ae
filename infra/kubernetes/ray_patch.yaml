# The Ray pods take their settings from the ConfigMap instead of the placeholders in ../kuberay.yaml. The registry is in
# MLflow's server, so the head needs no volume.
- {op: remove, path: /spec/headGroupSpec/template/spec/volumes}
- {op: remove, path: /spec/headGroupSpec/template/spec/containers/0/volumeMounts}
- op: replace
  path: /spec/headGroupSpec/template/spec/containers/0/env
  value: &env
    - {name: GWM_RAY_ADDRESS, value: auto}
    - name: PREFECT_API_AUTH_STRING
      valueFrom: {secretKeyRef: {name: gwm-password, key: password}}
    - name: MLFLOW_TRACKING_PASSWORD
      valueFrom: {secretKeyRef: {name: gwm-password, key: password}}
- {op: replace, path: /spec/workerGroupSpecs/0/template/spec/containers/0/env, value: *env}
- {op: replace, path: /spec/workerGroupSpecs/1/template/spec/containers/0/env, value: *env}
- op: add
  path: /spec/headGroupSpec/template/spec/containers/0/envFrom/-
  value: &settings {configMapRef: {name: gwm}}
- {op: add, path: /spec/workerGroupSpecs/0/template/spec/containers/0/envFrom/-, value: *settings}
- {op: add, path: /spec/workerGroupSpecs/1/template/spec/containers/0/envFrom/-, value: *settings}
