# The service for clients, or for an Ingress or Gateway.
apiVersion: v1
kind: Service
metadata:
  {{- include "starling.metadata" (list . "") | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  # No sticky sessions: nodes forward requests to the session's node.
  sessionAffinity: None
  # With Local, a machine whose pod is restarting would refuse connections.
  internalTrafficPolicy: Cluster
  selector: {{- include "starling.selector" . | nindent 4 }}
  ports:
    {{- $scheme := empty .Values.tls.secretName | ternary "http" "https" }}
    - name: {{ $scheme }}
      port: {{ include "starling.servicePort" . }}
      targetPort: http
      protocol: TCP
      # Declares HTTP/1.1, so that a service mesh skips protocol detection.
      appProtocol: {{ $scheme }}
---
# Peer discovery. A node becomes ready only after discovery, so this lists unready pods too.
apiVersion: v1
kind: Service
metadata:
  {{- include "starling.metadata" (list . "-headless") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "starling.selector" . | nindent 4 }}
  ports:
    - name: mesh
      port: 3002
      targetPort: mesh
      protocol: UDP
{{- if or .Values.api.enabled .Values.workers.enabled (.Values.application).image }}
---
# For backends and workers. Do not expose it through an Ingress.
apiVersion: v1
kind: Service
metadata:
  {{- include "starling.metadata" (list . "-admin") | nindent 2 }}
spec:
  type: ClusterIP
  selector: {{- include "starling.selector" . | nindent 4 }}
  ports:
    - name: admin
      port: 3001
      targetPort: admin
      protocol: TCP
      appProtocol: http
{{- end }}
