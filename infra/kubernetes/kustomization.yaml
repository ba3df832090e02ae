# Adds the servers to the Ray cluster of ../kuberay.yaml. Apply ../kustomization.yaml, not this folder.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component

resources: [network_policy.yaml, postgres.yaml, prefect.yaml, mlflow.yaml, worker.yaml]
configurations: [ray_references.yaml]
patches:
  - target: {kind: RayCluster}
    path: ray_patch.yaml
  - target: {kind: Deployment} # a node autoscaler must not evict the servers, or the worker with its flow runs
    patch: |
      - op: add
        path: /spec/template/metadata/annotations
        value: {cluster-autoscaler.kubernetes.io/safe-to-evict: "false", karpenter.sh/do-not-disrupt: "true"}
