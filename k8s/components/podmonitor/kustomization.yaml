# Metrics, alerts and a dashboard for the Prometheus Operator. Without the operator, use the groups of alerts.yaml as a
# rules file and import dashboard.json. Both are links to the chart's files.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component

resources:
  - podmonitor.yaml
  - ../../chart/files
