# Adds the servers to the Ray cluster of ../kuberay.yaml. Apply ../kustomization.yaml, not this folder.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component

resources: [namespace.yaml, prefect.yaml, mlflow.yaml, worker.yaml]
configurations: [ray_references.yaml]
patches:
  - target: {kind: RayCluster}
    path: ray_patch.yaml
