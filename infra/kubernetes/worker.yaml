# The Prefect worker, in which all flows run as Ray drivers. It joins Ray without CPUs or GPUs, because a driver must run
# on a node of its cluster, and deploys the flows at every start; edits made on the server stay. Its volume keeps the
# pretrained weights.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: worker
spec:
  strategy: {type: Recreate} # two pods must never share the volume
  selector: {matchLabels: {app: worker}}
  template:
    metadata:
      labels: {app: worker}
    spec:
      enableServiceLinks: false # variables such as MLFLOW_PORT=tcp://... would be taken for settings
      securityContext: {fsGroup: 1000} # lets the image's user write to the volume
      containers:
        - name: worker
          image: gwm:0.6.0
          command:
            - sh
            - -ec
            - |
              until wget --quiet --output-document=- "$PREFECT_API_URL/ready"; do sleep 2; done
              python -m tasks.compute.start_node --address "$GWM_RAY_ADDRESS" --num-cpus 0 --num-gpus 0 \
                --object-store-memory 2000000000 --disable-usage-stats
              python -m pipelines.runtime.deploy
              exec python -m pipelines.runtime.start_worker gwm-kubernetes
          envFrom:
            - configMapRef: {name: gwm}
            - secretRef: {name: gwm-s3, optional: true} # AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID, ...
          env:
            - {name: GWM_RAY_ADDRESS, value: "gwm-ray-head-svc:6379"}
            - {name: RAY_AUTH_MODE, value: token}
            - name: RAY_AUTH_TOKEN
              valueFrom: {secretKeyRef: {name: gwm-ray, key: auth_token}} # the KubeRay operator creates it
            - name: PREFECT_API_AUTH_STRING
              valueFrom: {secretKeyRef: {name: gwm-password, key: password}}
            - name: MLFLOW_TRACKING_PASSWORD
              valueFrom: {secretKeyRef: {name: gwm-password, key: password}}
            - {name: PREFECT_CLIENT_MAX_RETRIES, value: "8"} # survives an hour's outage of the server
            - {name: PREFECT_CLIENT_RETRY_EXTRA_CODES, value: "500"} # or of its database
          livenessProbe: # a Ray node exits when its head is replaced, so the pod must restart to join the new one
            exec:
              command: [wget, --quiet, --output-document=-, "http://127.0.0.1:52365/api/local_raylet_healthz"]
            periodSeconds: 30
            timeoutSeconds: 20
            failureThreshold: 10
          resources:
            requests: {cpu: "4", memory: 16Gi}
          volumeMounts: [{name: data, mountPath: /data}, {name: shm, mountPath: /dev/shm}]
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: worker}}
        - {name: shm, emptyDir: {medium: Memory}}
