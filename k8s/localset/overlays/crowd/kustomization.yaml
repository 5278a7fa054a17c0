# For `cargo xtask localset trial`: the local overlay, configured for many clients from one address.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - ../../../overlays/local

configMapGenerator:
  - name: starling-config
    behavior: replace
    files:
      - starling.toml
