# For public deployments: clients need tokens, the HTTP API needs keys, and a network policy restricts traffic.
# It needs one machine for each node.
# Reference it from your own overlay, which sets the image and adds components (docs/how-to/kubernetes.md).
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
  - target: {kind: StatefulSet, name: starling}
    patch: |-
      # Prevents a force-deleted pod from writing beside its replacement. Needs a CSI driver; otherwise use
      # ReadWriteOnce.
      - op: replace
        path: /spec/volumeClaimTemplates/0/spec/accessModes/0
        value: ReadWriteOncePod
