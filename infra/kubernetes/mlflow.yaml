# MLflow's server. Its database is in PostgreSQL, unless the volume has the SQLite file of an earlier release. The files of
# the registered models are on the volume.
apiVersion: v1
kind: Service
metadata:
  name: mlflow
spec:
  selector: {app: mlflow}
  ports: [{port: 5000}]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: mlflow
spec:
  strategy: {type: Recreate} # two pods must never share the volume
  selector: {matchLabels: {app: mlflow}}
  template:
    metadata:
      labels: {app: mlflow}
    spec:
      enableServiceLinks: false # variables such as MLFLOW_PORT=tcp://... would be taken for settings
      securityContext: {fsGroup: 1000} # lets the image's user write to the volume
      containers:
        - name: mlflow
          image: gwm:0.6.0
          command: [python, -m, pipelines.runtime.start_server]
          args:
            - mlflow
            - --postgres=gwm@postgres
            - --sqlite=/data/mlflow.db
            - --host=0.0.0.0
            - --port=5000
            - --workers=1
            - --allowed-hosts=mlflow:5000,127.0.0.1:5000,localhost:5000
            - --artifacts-destination=/data/mlflow_artifacts
          env:
            - name: PGPASSWORD
              valueFrom: {secretKeyRef: {name: gwm-password, key: password}}
            - name: MLFLOW_TRACKING_PASSWORD
              valueFrom: {secretKeyRef: {name: gwm-password, key: password}}
            - {name: MLFLOW_SERVER_ENABLE_JOB_EXECUTION, value: "false"}
          readinessProbe:
            httpGet: {path: /health, port: 5000}
            timeoutSeconds: 10
          resources:
            requests: {cpu: "1", memory: 2Gi}
          volumeMounts: [{name: data, mountPath: /data}]
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: mlflow}}
