# The databases of Prefect and MLflow, which create them at their first start.
apiVersion: v1
kind: Service
metadata:
  name: postgres
spec:
  selector: {app: postgres}
  ports: [{port: 5432}]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: postgres
spec:
  strategy: {type: Recreate} # two pods must never share the volume
  selector: {matchLabels: {app: postgres}}
  template:
    metadata:
      labels: {app: postgres}
    spec:
      enableServiceLinks: false
      containers:
        - name: postgres
          image: postgres:17
          env:
            - {name: POSTGRES_USER, value: gwm}
            - name: POSTGRES_PASSWORD
              valueFrom: {secretKeyRef: {name: gwm-password, key: password}}
            - {name: PGDATA, value: /var/lib/postgresql/data/17} # initdb refuses a mount point with lost+found
          readinessProbe:
            exec:
              command: [pg_isready, --host=127.0.0.1, --username=gwm]
            timeoutSeconds: 10
          resources:
            requests: {cpu: "1", memory: 2Gi}
          volumeMounts: [{name: data, mountPath: /var/lib/postgresql/data}]
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: postgres}}
