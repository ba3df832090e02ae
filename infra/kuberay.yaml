# A Ray cluster on Kubernetes with the KubeRay operator (1.5.1 or newer, for token authentication).
#   kubectl apply -f infra/kuberay_volume.yaml -f infra/kuberay.yaml
# Push the image to a registry that the cluster can pull from, and enter its name below. The operator creates the token's
# Secret (gwm-ray) and sets RAY_AUTH_MODE and RAY_AUTH_TOKEN in the pods. For Prefect, MLflow and the deployments as well,
# leave this file as it is and use kustomization.yaml.
# Commands that use the whole cluster can also be started on the head:
#   kubectl exec svc/gwm-ray-head-svc -- gwm segment s3://bucket/raw --out s3://bucket/masks
#   kubectl exec svc/gwm-ray-head-svc -- gwm ingest s3://bucket/raw --dataset s3://bucket/dataset
#   kubectl exec svc/gwm-ray-head-svc -- gwm train --dataset s3://bucket/dataset
# The image keeps the head from querying cloud metadata addresses, as long as the pod runs as the image's user.
apiVersion: ray.io/v1
kind: RayCluster
metadata:
  name: gwm-ray
spec:
  rayVersion: "2.60.0" # as in requirements.lock
  authOptions:
    mode: token
  enableInTreeAutoscaling: true
  headGroupSpec:
    rayStartParams:
      dashboard-host: "0.0.0.0" # inside the pod network; reach it with kubectl port-forward
      num-cpus: "0" # keeps tasks and actors off the head
    template:
      metadata: # a node autoscaler must not evict the head, which would end all jobs
        annotations: {cluster-autoscaler.kubernetes.io/safe-to-evict: "false", karpenter.sh/do-not-disrupt: "true"}
      spec:
        restartPolicy: Never # the operator replaces a failed pod, and Ray's autoscaler expects one node per pod
        securityContext: {fsGroup: 1000} # lets the image's user write to the volume
        volumes:
          - {name: data, persistentVolumeClaim: {claimName: gwm-ray-head}} # from kuberay_volume.yaml
        containers:
          - name: ray-head
            image: gwm:0.6.0
            volumeMounts: [{name: data, mountPath: /data}]
            env: &env
              - {name: GWM_RAY_ADDRESS, value: auto} # for commands in the pod
              # Pods share no disk. Enter a bucket for the checkpoints: training stops if a worker cannot reach them.
              - {name: GWM_RUNS_URI, value: "s3://YOUR_BUCKET/runs"}
              # Enter an MLflow server, such as http://mlflow:5000. Without one, the runs and the model registry are on
              # the head's volume, and a run's metrics appear only when it has finished.
              - {name: GWM_MLFLOW_TRACKING_URI, value: ""}
              # A training with several workers starts GPU pods. With GWM_DEVICE=cuda, all work that can use one does.
              - {name: GWM_RAY_ADDS_GPUS, value: "true"}
              - {name: AWS_REQUEST_CHECKSUM_CALCULATION, value: when_required} # the raylet writes to S3 as well
            envFrom: &credentials
              - secretRef: {name: gwm-s3, optional: true} # AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID, ...
            resources:
              requests: {cpu: "2", memory: 8Gi}
              limits: {cpu: "2", memory: 8Gi}
  workerGroupSpecs:
    - groupName: gpu
      replicas: 0 # the autoscaler adds them for work that asks for a GPU, and removes them afterwards
      minReplicas: 0
      maxReplicas: 16
      rayStartParams: {}
      template:
        spec:
          restartPolicy: Never
          containers:
            - name: ray-worker
              image: gwm:0.6.0
              env: *env
              envFrom: *credentials
              resources:
                requests: {cpu: "8", memory: 48Gi, nvidia.com/gpu: 1}
                limits: {cpu: "8", memory: 48Gi, nvidia.com/gpu: 1}
          tolerations:
            - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
    - groupName: cpu # the autoscaler adds these for hashing, decoding, pseudo-labels and masks
      replicas: 1
      minReplicas: 1 # a training without GPUs needs a running node
      maxReplicas: 64
      rayStartParams: {}
      template:
        spec:
          restartPolicy: Never
          containers:
            - name: ray-worker
              image: gwm:0.6.0
              env: *env
              envFrom: *credentials
              resources:
                requests: {cpu: "8", memory: 32Gi}
                limits: {cpu: "8", memory: 32Gi}
