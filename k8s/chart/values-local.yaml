# Three small nodes for kind, minikube or k3d. k8s/overlays/local is rendered from these values.

config:
  drain:
    window: 5s
  store:
    max_bytes: 512MiB

minReadySeconds: 2

persistence:
  size: 1Gi

resources:
  requests:
    cpu: 50m
    memory: 96Mi
  limits:
    memory: 384Mi
