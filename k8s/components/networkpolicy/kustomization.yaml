# Restricts the nodes' ingress and egress. Network plugins without policy support ignore it.
# Add egress rules for [backend], [bridge.redis] and auth.jwt.jwks if you use them.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component

resources:
  - networkpolicy.yaml
