# Leaves the replica count to components/hpa. On a running installation, first follow "Autoscaling" in
# docs/reference/kubernetes.md: Kubernetes resets `replicas` to 1 when the manifest that has set it stops doing so.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component

patches:
  # Otherwise every `kubectl apply` would reset the replica count.
  - target: {kind: StatefulSet, name: starling}
    patch: |-
      - op: remove
        path: /spec/replicas
