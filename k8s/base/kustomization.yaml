# Starling on Kubernetes. Create the Secret first (docs/reference/kubernetes.md), then run `kubectl apply -k k8s/base`.
# Cluster-specific settings belong in an overlay.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - service-headless.yaml
  - service-client.yaml
  - statefulset.yaml
  - pod-disruption-budget.yaml

# The generated name includes a content hash, so a changed configuration triggers a rolling update.
configMapGenerator:
  - name: starling-config
    files:
      - starling.toml

configurations:
  - name-references.yaml

labels:
  - pairs:
      app.kubernetes.io/name: starling
    includeSelectors: true
  - pairs:
      app.kubernetes.io/part-of: starling
