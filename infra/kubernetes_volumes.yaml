# The namespace and the volumes of kustomization.yaml. They are apart from it, so that `kubectl delete -k infra` keeps them.
#   kubectl apply -f infra/kubernetes_volumes.yaml
apiVersion: v1
kind: Namespace
metadata:
  name: gwm
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: postgres, namespace: gwm}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 20Gi}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: prefect, namespace: gwm}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 10Gi}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: mlflow, namespace: gwm}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 50Gi}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: worker, namespace: gwm}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 20Gi}}
