# Three small nodes for kind, minikube or k3d. Create the Secret first (docs/how-to/kubernetes.md), then run `kubectl
# apply -k k8s/overlays/local`.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - ../../base

patches:
  - path: statefulset.yaml
  # Volume claim templates have no merge key, so this patch uses an index.
  - target: {kind: StatefulSet, name: starling}
    patch: |-
      - op: replace
        path: /spec/volumeClaimTemplates/0/spec/resources/requests/storage
        value: 1Gi
