{{- include "starling.checkApplication" . -}}
{{- include "starling.checkLinger" . -}}
{{- $name := include "starling.name" . -}}
{{- $application := empty (.Values.application).image | ternary dict .Values.application -}}
{{- /*
Kubernetes resets `replicas` to 1 when a manifest stops setting it. So only a StatefulSet that was created
without the field omits it; any other keeps its current count. `helm template` cannot see the StatefulSet, and so needs
autoscaling.omitReplicas.
*/ -}}
{{- $replicas := int .Values.replicas -}}
{{- $omitReplicas := false -}}
{{- if and .Values.autoscaling.enabled $replicas -}}
  {{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
  {{- $omitReplicas = or (and (not $live) .Values.autoscaling.omitReplicas) (dig "metadata" "annotations" "starling-replicas-omitted" "" $live) -}}
  {{- $replicas = max (dig "spec" "replicas" (min $replicas .Values.autoscaling.maxReplicas) $live) .Values.autoscaling.minReplicas -}}
{{- end -}}
{{- $affinity := deepCopy .Values.affinity -}}
{{- /* A spread constraint is not enough: it only keeps the counts even, and so accepts three nodes on one machine. */ -}}
{{- if .Values.requireSeparateMachines -}}
  {{- $required := "requiredDuringSchedulingIgnoredDuringExecution" -}}
  {{- $nodes := dict "matchLabels" (include "starling.selector" . | fromYaml) -}}
  {{- $terms := append (dig "podAntiAffinity" $required list $affinity) (dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $nodes) -}}
  {{- $_ := mergeOverwrite $affinity (dict "podAntiAffinity" (dict $required $terms)) -}}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "starling.metadata" (list . "") | nindent 2 }}
  {{- if $omitReplicas }}
  annotations:
    starling-replicas-omitted: "true"
  {{- end }}
spec:
  {{- if not $omitReplicas }}
  replicas: {{ $replicas }}
  {{- end }}
  serviceName: {{ $name }}-headless
  # A cold start needs a majority of the nodes, so they must start together. Updates replace one pod at a time.
  podManagementPolicy: Parallel
  # Some Kubernetes versions ignore this with Parallel. The pause between two pods is then that of preStop.
  minReadySeconds: {{ .Values.minReadySeconds }}
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      partition: {{ .Values.partition }}
  # History is the only state. A pod that returns with an old volume treats it as a stale replica.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels: {{- include "starling.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- $labels := merge (include "starling.selector" . | fromYaml) .Values.podLabels (dict "app.kubernetes.io/instance" .Release.Name) }}
        {{- toYaml $labels | nindent 8 }}
      annotations:
        # The seeds. They are in an annotation, so that kustomize's `namePrefix` can rename them.
        starling-headless-service: {{ $name }}-headless
        {{- if .Values.restartOnConfigChange }}
        {{- /* Nodes reload expected_nodes. A restart during a scale-down would stop the nodes that take over. */}}
        checksum/config: {{ regexReplaceAll "expected_nodes = [0-9]+" (include "starling.config" .) "" | sha256sum | quote }}
        {{- end }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      terminationGracePeriodSeconds: {{ add (include "starling.preStopSeconds" .) (include "starling.drainSeconds" .) }}
      # A service called `starling` would inject STARLING_PORT and the like into every pod of the namespace.
      enableServiceLinks: false
      automountServiceAccountToken: {{ .Values.automountServiceAccountToken | default false }}
      {{- if $application }}
      # The application keeps its image's user, whom fsGroup gives access to the volume and the keys.
      securityContext: {{- omit (.Values.podSecurityContext | default dict) "runAsNonRoot" "runAsUser" "runAsGroup" | toYaml | nindent 8 }}
      initContainers: {{- include "starling.copyContainer" . | nindent 8 }}
      {{- else }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- end }}
      {{- range $field, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" "serviceAccountName" }}
      {{- if $value }}
      {{ $field }}: {{- toYaml $value | nindent 8 }}
      {{- end }}
      {{- end }}
      {{- with $affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      # Only a preference, so that small clusters can schedule the pods.
      topologySpreadConstraints:
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - maxSkew: 1
          topologyKey: {{ . }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "starling.selector" $ | nindent 14 }}
        {{- end }}
      containers:
        - name: starling
          {{- if $application }}
          {{- include "starling.applicationCommand" . | nindent 10 }}
          {{- else }}
          image: {{ include "starling.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: ["serve", "--config", "/etc/starling/starling.toml"]
          {{- end }}
          # `kubectl describe pod` then shows why a node exited, for example an invalid configuration.
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            # The name's trailing number is the node's ordinal.
            - name: STARLING_CLUSTER__NODE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            {{- with .Values.zoneLabel }}
            - name: STARLING_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['{{ . }}']
            {{- end }}
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            # Peers connect directly to the pod's IPv4 or IPv6 address, without a proxy.
            - name: STARLING_CLUSTER__ADVERTISE
              value: "$(POD_IP)"
            - name: HEADLESS_SERVICE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.annotations['starling-headless-service']
            # Nodes resolve the name repeatedly to find new pods.
            - name: STARLING_CLUSTER__SEEDS
              value: "$(HEADLESS_SERVICE):3002"
            {{- if .Values.tls.secretName }}
            - name: STARLING_SERVER__TLS__CERT
              value: /etc/starling-tls/tls.crt
            - name: STARLING_SERVER__TLS__KEY
              value: /etc/starling-tls/tls.key
            {{- end }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
            {{- with $application.env }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - name: http
              containerPort: {{ include "starling.clientPort" . }}
              protocol: TCP
            # Probes, metrics and the HTTP API. Never on the public route.
            - name: admin
              containerPort: {{ include "starling.adminPort" . }}
              protocol: TCP
            # Node to node, QUIC with mutual TLS.
            - name: mesh
              containerPort: 3002
              protocol: UDP
          {{- if $application }}
          # Allows ten minutes for the application to listen. A version that takes another port never becomes ready.
          startupProbe:
            tcpSocket:
              port: {{ $application.port }}
            periodSeconds: 1
            failureThreshold: 600
          {{- else }}
          # Allows two minutes for store recovery. It does not depend on peers.
          startupProbe:
            httpGet:
              path: /startupz
              port: admin
            periodSeconds: 1
            failureThreshold: 120
          {{- end }}
          # Ready means joined, listening, store writable and not draining. Losing peers later does not fail it, because
          # a partition must not empty the service.
          readinessProbe:
            httpGet:
              path: /readyz
              port: admin
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          # Checks only that the threads are running.
          livenessProbe:
            httpGet:
              path: /livez
              port: admin
            periodSeconds: 10
            # The default of 1 s would restart a node on a machine that is merely busy.
            timeoutSeconds: 5
            failureThreshold: 3
          lifecycle:
            preStop:
              # Lets endpoints remove the pod before SIGTERM starts the drain. The image has no shell to sleep in.
              sleep:
                seconds: {{ include "starling.preStopSeconds" . }}
          resources: {{- $application.resources | default .Values.resources | toYaml | nindent 12 }}
          {{- if $application }}
          securityContext: {{- $application.securityContext | default dict | toYaml | nindent 12 }}
          {{- else }}
          securityContext:
            readOnlyRootFilesystem: true
            {{- include "starling.containerSecurity" . | nindent 12 }}
          {{- end }}
          # Secrets are mounted as directories, because subPath mounts receive no updates.
          volumeMounts:
            - name: data
              mountPath: /var/lib/starling
            - name: config
              mountPath: /etc/starling
              readOnly: true
            - name: cluster-key
              mountPath: /etc/starling-key
              readOnly: true
            {{- if .Values.tls.secretName }}
            - name: tls
              mountPath: /etc/starling-tls
              readOnly: true
            {{- end }}
            {{- if $application }}
            - name: program
              mountPath: /opt/starling
              readOnly: true
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: config
          configMap:
            name: {{ $name }}-config
        - name: cluster-key
          secret:
            secretName: {{ include "starling.secret" . | quote }}
            # Readable only by the fsGroup.
            defaultMode: 0440
        {{- with .Values.tls.secretName }}
        - name: tls
          secret:
            secretName: {{ quote . }}
            defaultMode: 0440
        {{- end }}
        {{- if $application }}
        - name: program
          emptyDir: {}
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels: {{- include "starling.selector" . | nindent 10 }}
      spec:
        accessModes: [{{ .Values.persistence.accessMode }}]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
