# Three small nodes for kind, minikube or k3d. Create the Secret first (docs/reference/kubernetes.md), then run `kubectl
# apply -k k8s/overlays/local`.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - ../../base

patches:
  - path: statefulset.yaml
  - path: volume-claim.yaml
    target: {kind: StatefulSet, name: starling}
