{{- with .Values.ingress }}
{{- if .enabled }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "starling.metadata" (list $ "") | nindent 2 }}
  {{- with .annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- if .tlsSecretName }}
  tls:
    - hosts: [{{ quote .host }}]
      secretName: {{ quote .tlsSecretName }}
  {{- end }}
  rules:
    - host: {{ required "ingress.enabled needs ingress.host" .host | quote }}
      http:
        paths:
          {{- $path := ($.Values.config.socketio).path | default "/socket.io/" }}
          {{- $pages := or ($.Values.config.server).upstream ($.Values.config.workers).serve_http ($.Values.application).image }}
          - path: {{ empty $pages | ternary $path "/" | quote }}
            pathType: Prefix
            backend:
              service:
                name: {{ include "starling.name" $ }}
                port:
                  number: {{ include "starling.servicePort" $ }}
{{- end }}
{{- end }}
