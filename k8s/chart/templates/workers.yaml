{{- with .Values.workers }}
{{- if and .image (not .enabled) }}{{ fail "workers.image needs workers.enabled=true" }}{{ end }}
{{- if .image }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "starling.metadata" (list $ "-worker") | nindent 2 }}
spec:
  replicas: {{ .replicas }}
  # A worker that has just started needs a moment to link to the nodes, before the one it replaces stops.
  minReadySeconds: 5
  strategy:
    rollingUpdate:
      maxUnavailable: 0
  selector:
    matchLabels: {{- include "starling.workerSelector" $ | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "starling.workerSelector" $ | nindent 8 }}
        # The network policy admits this label to the admin port.
        starling-api: "yes"
      {{- with .podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext: {{- toYaml .podSecurityContext | nindent 8 }}
      {{- range $field, $value := merge (pick . "nodeSelector" "tolerations") (pick $.Values "imagePullSecrets") }}
      {{- if $value }}
      {{ $field }}: {{- toYaml $value | nindent 8 }}
      {{- end }}
      {{- end }}
      containers:
        - name: worker
          image: {{ quote .image }}
          imagePullPolicy: {{ .pullPolicy }}
          terminationMessagePolicy: FallbackToLogsOnError
          {{- range $field, $value := pick . "command" "args" "envFrom" "resources" }}
          {{- if $value }}
          {{ $field }}: {{- toYaml $value | nindent 12 }}
          {{- end }}
          {{- end }}
          env:
            - name: STARLING_URL
              value: http://{{ include "starling.name" $ }}-admin:3001
            - name: STARLING_KEY
              valueFrom:
                secretKeyRef:
                  name: {{ include "starling.secret" $ | quote }}
                  key: worker.key
            {{- with .env }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- with .port }}
          ports:
            - name: http
              containerPort: {{ . }}
          readinessProbe:
            tcpSocket:
              port: http
            periodSeconds: 2
          {{- end }}
          securityContext: {{- include "starling.containerSecurity" $ | nindent 12 }}
{{- if .port }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "starling.metadata" (list $ "-worker") | nindent 2 }}
spec:
  selector: {{- include "starling.workerSelector" $ | nindent 4 }}
  ports:
    - name: http
      port: 80
      targetPort: http
      protocol: TCP
{{- end }}
{{- end }}
{{- end }}
