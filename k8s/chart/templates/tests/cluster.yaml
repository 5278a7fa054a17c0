{{- /*
`helm test`: every node must report a healthy cluster, and an event that the first node publishes must reach the last.
A failed step is repeated until the deadline, because replicas are still being filled just after an upgrade.
*/ -}}
{{- $name := include "starling.name" . -}}
{{- $nodes := include "starling.minNodes" . | int | max 1 | int -}}
{{- $admin := printf "http://%s-%%d.%s-headless:%s" $name $name (include "starling.adminPort" .) -}}
{{- $key := list "--key-file" "/etc/starling-key/admin.key" -}}
{{- $namespace := dig "name" "/" (.Values.config.namespace | default (list dict) | first) | replace "*" "helm-test" -}}
{{- $room := concat (list "--namespace" $namespace) $key (list "helm-test") -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  namespace: {{ .Release.Namespace | quote }}
  labels:
    app.kubernetes.io/name: starling-test
    app.kubernetes.io/part-of: starling
    app.kubernetes.io/instance: {{ .Release.Name | quote }}
    starling-api: "yes"
  annotations:
    helm.sh/hook: test
spec:
  restartPolicy: OnFailure
  activeDeadlineSeconds: 120
  enableServiceLinks: false
  automountServiceAccountToken: false
  securityContext: {{- toYaml .Values.podSecurityContext | nindent 4 }}
  {{- range $field, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" }}
  {{- if $value }}
  {{ $field }}: {{- toYaml $value | nindent 4 }}
  {{- end }}
  {{- end }}
  initContainers:
    {{- range until $nodes }}
    - name: status-{{ . }}
      args: {{ concat (list "status" "--admin" (printf $admin .)) $key | toJson }}
      {{- include "starling.testContainer" $ | nindent 6 }}
    {{- end }}
  containers:
    - name: delivery
      args: {{ concat (list "tap" "--count" "1" "--admin" (printf $admin (sub $nodes 1))) $room | toJson }}
      # The image has no shell, so a probe publishes every second until `tap` has received an event and exits.
      readinessProbe:
        exec:
          command: {{ concat (list "/starling" "publish" "--admin" (printf $admin 0)) $room (list "delivered") | toJson }}
        periodSeconds: 1
        timeoutSeconds: 10
      {{- include "starling.testContainer" . | nindent 6 }}
  volumes:
    - name: key
      secret:
        secretName: {{ include "starling.secret" . | quote }}
        defaultMode: 0440
        items:
          - {key: admin.key, path: admin.key}

{{- define "starling.testContainer" -}}
image: {{ include "starling.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
resources:
  requests: {cpu: 10m, memory: 32Mi}
  limits: {memory: 128Mi}
securityContext:
  readOnlyRootFilesystem: true
  {{- include "starling.containerSecurity" . | nindent 2 }}
volumeMounts:
  - {name: key, mountPath: /etc/starling-key, readOnly: true}
{{- end }}
