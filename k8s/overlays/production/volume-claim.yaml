# Rendered by `cargo xtask k8s render` from k8s/chart, whose templates and values explain the settings.
- op: replace
  path: /spec/volumeClaimTemplates/0/spec/accessModes/0
  value: ReadWriteOncePod
