# The whole platform on Kubernetes. Create its volumes and its password as docs/kubernetes.md says, enter your image and
# your bucket below, then:
#   kubectl apply -k infra
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

images:
  - name: gwm
    newName: YOUR_REGISTRY/gwm

configMapGenerator:
  - name: gwm # the variables of the Prefect worker and of all Ray pods
    literals:
      - GWM_FOOTAGE=s3://YOUR_BUCKET/footage
      - GWM_DATASET=s3://YOUR_BUCKET/dataset
      - GWM_MASKS=s3://YOUR_BUCKET/masks
      - GWM_RUNS_URI=s3://YOUR_BUCKET/runs
      - GWM_EXPERIMENT=auto
      - GWM_RAY_ADDS_GPUS=true # false on a cluster without GPUs
      - GWM_DEVICE=auto # starts GPU pods only for a training with several workers; cuda starts them for all work
      - GWM_MLFLOW_TRACKING_URI=http://mlflow:5000
      - MLFLOW_TRACKING_USERNAME=gwm
      - PREFECT_API_URL=http://prefect:4200/api

namespace: gwm
resources: [kuberay.yaml]
components: [kubernetes]
