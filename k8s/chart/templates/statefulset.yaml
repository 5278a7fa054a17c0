{{- /* k8s/base/statefulset.yaml gives the reasons for these settings. */ -}}
{{- $name := include "starling.name" . -}}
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
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      partition: {{ .Values.partition }}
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
        starling-headless-service: {{ $name }}-headless
        {{- if .Values.restartOnConfigChange }}
        {{- /* Nodes reload expected_nodes. A restart during a scale-down would stop the nodes that take over. */}}
        checksum/config: {{ regexReplaceAll "expected_nodes = [0-9]+" (include "starling.config" .) "" | sha256sum | quote }}
        {{- end }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- range $field, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
      {{- if $value }}
      {{ $field }}: {{- toYaml $value | nindent 8 }}
      {{- end }}
      {{- end }}
      {{- with $affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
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
          image: {{ include "starling.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: ["serve", "--config", "/etc/starling/starling.toml"]
          terminationMessagePolicy: FallbackToLogsOnError
          env:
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
            - name: STARLING_CLUSTER__ADVERTISE
              value: "$(POD_IP)"
            - name: HEADLESS_SERVICE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.annotations['starling-headless-service']
            - name: STARLING_CLUSTER__SEEDS
              value: "$(HEADLESS_SERVICE):3002"
            {{- if .Values.tls.secretName }}
            - name: STARLING_SERVER__TLS__CERT
              value: /etc/starling-tls/tls.crt
            - name: STARLING_SERVER__TLS__KEY
              value: /etc/starling-tls/tls.key
            {{- end }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - name: http
              containerPort: 3000
              protocol: TCP
            - name: admin
              containerPort: 3001
              protocol: TCP
            - name: mesh
              containerPort: 3002
              protocol: UDP
          startupProbe:
            httpGet:
              path: /startupz
              port: admin
            periodSeconds: 1
            failureThreshold: 120
          readinessProbe:
            httpGet:
              path: /readyz
              port: admin
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          livenessProbe:
            httpGet:
              path: /livez
              port: admin
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          lifecycle:
            preStop:
              sleep:
                seconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            readOnlyRootFilesystem: true
            {{- include "starling.containerSecurity" . | nindent 12 }}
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
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: config
          configMap:
            name: {{ $name }}-config
        - name: cluster-key
          secret:
            secretName: {{ include "starling.secret" . | quote }}
            defaultMode: 0440
        {{- with .Values.tls.secretName }}
        - name: tls
          secret:
            secretName: {{ quote . }}
            defaultMode: 0440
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
