# Rendered by `cargo xtask k8s render` from k8s/chart, whose templates and values explain the settings.
- op: replace
  path: /spec/ports/0
  value:
    name: https
    port: 443
    targetPort: http
    protocol: TCP
    appProtocol: https
