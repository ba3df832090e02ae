# Prefect's server. Its database is in PostgreSQL, unless the volume has the SQLite file of an earlier release. Its leases
# are on the volume.
apiVersion: v1
kind: Service
metadata:
  name: prefect
spec:
  selector: {app: prefect}
  ports: [{port: 4200}]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: prefect
spec:
  strategy: {type: Recreate} # two pods must never share the volume
  selector: {matchLabels: {app: prefect}}
  template:
    metadata:
      labels: {app: prefect}
    spec:
      enableServiceLinks: false # variables such as MLFLOW_PORT=tcp://... would be taken for settings
      securityContext: {fsGroup: 1000} # lets the image's user write to the volume
      containers:
        - name: prefect
          image: gwm:0.6.0
          command: [python, -m, pipelines.runtime.start_server]
          args: [prefect, --postgres=gwm@postgres, --sqlite=/data/prefect/prefect.db, --host=0.0.0.0, --port=4200]
          env:
            - name: PGPASSWORD
              valueFrom: {secretKeyRef: {name: gwm-password, key: password}}
            - name: PREFECT_SERVER_API_AUTH_STRING
              valueFrom: {secretKeyRef: {name: gwm-password, key: password}}
            - {name: PREFECT_HOME, value: /data/prefect}
            - {name: PREFECT_API_URL, value: "http://127.0.0.1:4200/api"}
            # By default leases are kept in memory, so after a restart their locks would never be released.
            - {name: PREFECT_SERVER_CONCURRENCY_LEASE_STORAGE, value: prefect.server.concurrency.lease_storage.filesystem}
            # These two let `--watch` show a run's log.
            - {name: PREFECT_SERVER_LOGS_STREAM_OUT_ENABLED, value: "true"}
            - {name: PREFECT_SERVER_LOGS_STREAM_PUBLISHING_ENABLED, value: "true"}
          readinessProbe:
            httpGet: {path: /api/ready, port: 4200} # also tests the database
            timeoutSeconds: 10
          resources:
            requests: {cpu: "1", memory: 2Gi}
          volumeMounts: [{name: data, mountPath: /data}]
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: prefect}}
