# The volume of the head of kuberay.yaml, with the model registry. It is apart from that file, so that it outlasts the cluster.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: gwm-ray-head
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 50Gi}}
