{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "starling.metadata" (list . "") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "starling.selector" . | nindent 6 }}
  policyTypes: ["Ingress", "Egress"]
  ingress:
    # The client port is open to all sources.
    - ports:
        - port: http
          protocol: TCP
    # The admin port is open to Prometheus and to labelled pods. Network plugins always admit the kubelet's probes.
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ .Values.networkPolicy.monitoringNamespace | quote }}
        - podSelector:
            matchLabels:
              starling-api: "yes"
        {{- if (.Values.application).image }}
        # Each application process links to every node.
        - podSelector:
            matchLabels: {{- include "starling.selector" . | nindent 14 }}
        {{- end }}
      ports:
        - port: admin
          protocol: TCP
    # The mesh port is open only to other nodes.
    - from:
        - podSelector:
            matchLabels: {{- include "starling.selector" . | nindent 14 }}
      ports:
        - port: mesh
          protocol: UDP
    {{- with .Values.networkPolicy.extraIngress }}{{ toYaml . | nindent 4 }}{{ end }}
  egress:
    - to:
        - podSelector:
            matchLabels: {{- include "starling.selector" . | nindent 14 }}
      ports:
        - port: mesh
          protocol: UDP
    # DNS to any destination, because some clusters run a resolver on each machine.
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
    {{- if or (.Values.config.workers).serve_http (and (.Values.config.server).upstream .Values.workers.port) }}
    - to:
        - podSelector:
            matchLabels: {{- include "starling.workerSelector" . | nindent 14 }}
      ports:
        {{- /* Without workers.port, only the workers know their port. */}}
        - protocol: TCP
          {{- with .Values.workers.port }}
          port: {{ . }}
          {{- end }}
    {{- end }}
    {{- if and (.Values.application).image (not .Values.networkPolicy.extraEgress) }}
    # The chart does not know which services the application calls.
    - {}
    {{- else if (.Values.application).image }}
    - to:
        - podSelector:
            matchLabels: {{- include "starling.selector" . | nindent 14 }}
      ports:
        - port: admin
          protocol: TCP
    {{- end }}
    {{- with .Values.networkPolicy.extraEgress }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end }}
