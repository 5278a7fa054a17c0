# The base in worker mode, with your application. components/workers lists what it needs.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - ../../base

components:
  - ../../components/workers

configMapGenerator:
  - name: starling-config
    behavior: replace
    files:
      - starling.toml
