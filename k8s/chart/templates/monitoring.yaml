{{- if .Values.monitoring.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "starling.metadata" (list . "") | nindent 2 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "starling.selector" . | nindent 6 }}
  # The alerts use it to keep the installations of one namespace apart.
  podTargetLabels: [starling-cluster]
  # Includes pods that are not ready, such as draining ones.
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
