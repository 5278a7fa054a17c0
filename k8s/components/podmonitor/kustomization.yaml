# Metrics, alerts and a dashboard for the Prometheus Operator. Without the operator, use the groups of alerts.yaml as a
# rules file and import dashboard.json.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component

resources:
  - podmonitor.yaml
  - alerts.yaml

# Grafana's Helm charts load every ConfigMap with this label.
configMapGenerator:
  - name: starling-dashboard
    files:
      - dashboard.json
    options:
      disableNameSuffixHash: true
      labels:
        grafana_dashboard: "1"
        app.kubernetes.io/name: starling
        app.kubernetes.io/part-of: starling
