{{- if .Values.monitoring.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "starling.metadata" (list . "") | nindent 2 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "starling.selector" . | nindent 6 }}
  podTargetLabels: [starling-cluster]
  podMetricsEndpoints:
    - port: admin
      path: /metrics
      interval: 15s
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "starling.metadata" (list . "") | nindent 2 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec: {{- (.Files.Get "files/alerts.yaml" | fromYaml).spec | toYaml | nindent 2 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "starling.metadata" (list . "-dashboard") | nindent 2 }}
    grafana_dashboard: "1"
data:
  dashboard.json: {{- .Files.Get "files/dashboard.json" | toYaml | nindent 4 }}
{{- end }}
