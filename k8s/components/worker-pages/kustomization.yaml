# The nodes serve the workers' pages (`workers.serve_http`). Add it after components/workers and
# components/networkpolicy. If your application's port is not 8080, patch `containerPort`. An ingress from k8s/samples
# needs the path `/`.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component

patches:
  - path: statefulset.yaml
  - path: deployment.yaml
  - path: egress.yaml
    target: {kind: NetworkPolicy, name: starling}
