# Production with autoscaling, TLS and monitoring, as an example and for the tests. Each component lists its requirements.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - ../production

components:
  - ../../components/hpa
  - ../../components/tls
  - ../../components/podmonitor
