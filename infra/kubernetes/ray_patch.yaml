# The Ray pods take their settings from the ConfigMap instead of the placeholders in ../kuberay.yaml.
- op: replace
  path: /spec/headGroupSpec/template/spec/containers/0/env
  value: &env [{name: GWM_RAY_ADDRESS, value: auto}]
- {op: replace, path: /spec/workerGroupSpecs/0/template/spec/containers/0/env, value: *env}
- {op: replace, path: /spec/workerGroupSpecs/1/template/spec/containers/0/env, value: *env}
- op: add
  path: /spec/headGroupSpec/template/spec/containers/0/envFrom/-
  value: &settings {configMapRef: {name: gwm}}
- {op: add, path: /spec/workerGroupSpecs/0/template/spec/containers/0/envFrom/-, value: *settings}
- {op: add, path: /spec/workerGroupSpecs/1/template/spec/containers/0/envFrom/-, value: *settings}
