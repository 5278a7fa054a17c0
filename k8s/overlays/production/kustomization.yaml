# For public deployments: clients need tokens, the HTTP API needs keys, and a network policy restricts traffic.
# It needs one machine for each node.
# Reference it from your own overlay, which sets the image and adds components (docs/reference/kubernetes.md).
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - ../../base
  - service-admin.yaml

components:
  # Safe on any cluster: network plugins without policy support ignore it.
  - ../../components/networkpolicy

# Replaces the base's file instead of merging with it.
configMapGenerator:
  - name: starling-config
    behavior: replace
    files:
      - starling.toml

patches:
  - path: statefulset.yaml
  # ReadWriteOncePod needs a CSI driver. Without one, patch it back to ReadWriteOnce.
  - path: volume-claim.yaml
    target: {kind: StatefulSet, name: starling}
