# Restricts the nodes' ingress and egress. Network plugins without policy support ignore it.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component

resources:
  - networkpolicy.yaml
