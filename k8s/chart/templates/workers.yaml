{{- with .Values.workers }}
{{- if and .image (not .enabled) }}{{ fail "workers.image needs workers.enabled=true" }}{{ end }}
{{- if and .readyPort (eq (int .readyPort) (int .port)) }}{{ fail "workers.readyPort must differ from workers.port" }}{{ end }}
{{- if .image }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "starling.metadata" (list $ "-worker") | nindent 2 }}
spec:
  replicas: {{ .replicas }}
  # A new worker needs a moment to link to all nodes, before the one it replaces stops.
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
      automountServiceAccountToken: {{ $.Values.automountServiceAccountToken | default false }}
      securityContext: {{- toYaml .podSecurityContext | nindent 8 }}
      {{- range $field, $value := merge (pick . "nodeSelector" "tolerations") (pick $.Values "imagePullSecrets" "serviceAccountName") }}
      {{- if $value }}
      {{ $field }}: {{- toYaml $value | nindent 8 }}
      {{- end }}
      {{- end }}
      topologySpreadConstraints:
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - maxSkew: 1
          topologyKey: {{ . }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "starling.workerSelector" $ | nindent 14 }}
          # The pods that a deploy replaces do not count.
          matchLabelKeys: ["pod-template-hash"]
        {{- end }}
      containers:
        - name: worker
          image: {{ quote .image }}
          imagePullPolicy: {{ .pullPolicy }}
          terminationMessagePolicy: FallbackToLogsOnError
          {{- range $field, $value := pick . "command" "args" "envFrom" "resources" }}
          {{- if and $value (not (deepEqual $value (list ""))) }}
          {{ $field }}: {{- toYaml $value | nindent 12 }}
          {{- end }}
          {{- end }}
          env:
            # Only for the first link. A worker then links to each node's pod address, whether that node is ready or not.
            - name: STARLING_URL
              value: http://{{ include "starling.name" $ }}-admin:3001
            - name: STARLING_KEY
              valueFrom:
                secretKeyRef:
                  name: {{ include "starling.secret" $ | quote }}
                  key: worker.key
            {{- with .readyPort }}
            - name: STARLING_READY_PORT
              value: {{ quote . }}
            {{- end }}
            {{- with .env }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- with .port }}
          ports:
            - name: http
              containerPort: {{ . }}
          {{- end }}
          {{- if .readyPort }}
          readinessProbe:
            httpGet:
              path: /
              port: {{ .readyPort }}
            periodSeconds: 2
            timeoutSeconds: 2
          {{- if .port }}
          # A container has one readiness probe, so this one waits for the application's own port.
          startupProbe:
            tcpSocket:
              port: http
            periodSeconds: 2
            failureThreshold: 300
          {{- end }}
          {{- else if .port }}
          readinessProbe:
            tcpSocket:
              port: http
            periodSeconds: 2
          {{- end }}
          securityContext: {{- include "starling.containerSecurity" $ | nindent 12 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "starling.metadata" (list $ "-worker") | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "starling.workerSelector" $ | nindent 6 }}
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
