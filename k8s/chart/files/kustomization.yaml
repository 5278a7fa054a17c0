# Shares the alerts and the dashboard with k8s/components/podmonitor. Helm reads only files inside the chart, and
# kustomize reads those of another folder only through a kustomization there.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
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
