{{- with .Values.autoscaling }}
{{- if .enabled }}
{{- if gt (int .minReplicas) (int .maxReplicas) }}{{ fail "autoscaling.minReplicas exceeds autoscaling.maxReplicas" }}{{ end }}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  {{- include "starling.metadata" (list $ "") | nindent 2 }}
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: StatefulSet
    name: {{ include "starling.name" $ }}
  minReplicas: {{ .minReplicas }}
  maxReplicas: {{ .maxReplicas }}
  metrics:
    {{- if ($.Values.application).image }}
    # The application's handlers and pages use more CPU time than its connections.
    - type: Resource
      resource:
        name: cpu
        target:
          type: Utilization
          averageUtilization: {{ .cpuPercent | default 70 }}
    {{- else }}
    # Scales by connections, because idle clients use memory and descriptors but almost no CPU.
    - type: Pods
      pods:
        metric:
          name: starling_connections
        target:
          type: AverageValue
          averageValue: {{ .connections | int | quote }}
    {{- end }}
  behavior: {{- toYaml .behavior | nindent 4 }}
{{- end }}
{{- end }}
