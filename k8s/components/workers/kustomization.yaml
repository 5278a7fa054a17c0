# Your own Socket.IO application behind the nodes. Replace the image `application` in your overlay, and add worker.key
# to the Secret `starling-cluster-key`. starling.toml needs [workers] and the key with the role `worker`, as in
# overlays/workers/starling.toml, and no [auth].
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component

resources:
  - workers.yaml

configurations:
  - name-references.yaml
