{{/*
The parts of the nodes' pods that run `application.image`. `helm upgrade --reuse-values` keeps the defaults of the
earlier chart, so no template relies on a default of `application`. `--set list={}` gives a list with one empty text,
which `compact` removes.
*/}}

{{/* Applications often use 3001 themselves. */}}
{{- define "starling.adminPort" -}}
{{ empty (.Values.application).image | ternary 3001 17948 }}
{{- end -}}

{{/* The port behind the Service. The application's own port has no TLS, so TLS gets a further one. */}}
{{- define "starling.clientPort" -}}
{{- if not (.Values.application).image }}3000
{{- else if .Values.tls.secretName }}17949
{{- else }}{{ .Values.application.port }}
{{- end -}}
{{- end -}}

{{- define "starling.checkApplication" -}}
{{- with .Values.application -}}
  {{- if not .image -}}
    {{- if or (.entrypoint | default list | compact) (.command | default list | compact) .port }}{{ fail "application.entrypoint, application.command and application.port need application.image" }}{{ end -}}
  {{- else if not (.command | default list | compact) -}}
    {{- fail "application.image needs application.command: the command that starts the server, such as [node, server.js]" -}}
  {{- else if not .port -}}
    {{- fail "application.image needs application.port: the port on which the application listens" -}}
  {{- else if has (int .port) (list 17948 17949) -}}
    {{- fail "application.port must not be 17948 or 17949, which the node uses" -}}
  {{- else if $.Values.workers.image -}}
    {{- fail "set either application.image or workers.image" -}}
  {{- else if and $.Values.autoscaling.enabled .resources (not (or (.resources.requests).cpu (.resources.limits).cpu)) -}}
    {{- fail "autoscaling needs application.resources.requests.cpu" -}}
  {{- else if ne (int .port) 3001 -}}
    {{- range $name, $value := merge (dict) ($.Values.ingress.annotations | default dict) ($.Values.service.annotations | default dict) -}}
      {{- if and (hasSuffix "healthcheck-port" $name) (eq $value "3001") -}}
        {{- fail (printf "with application.image, /readyz is on port 17948: set the annotation %s to \"17948\"" $name) -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* A StatefulSet starts a pod's successor only after the pod has ended. */}}
{{- define "starling.checkLinger" -}}
{{- $application := .Values.application | default dict -}}
{{- $limits := list ((.Values.config.drain).linger | default 0) -}}
{{- range concat ($application.env | default list) (.Values.extraEnv | default list) -}}
  {{- if eq .name "STARLING_DRAIN__LINGER" }}{{ $limits = append $limits .value }}{{ end -}}
{{- end -}}
{{- $lingers := regexMatch "(^| )--linger($|[ =])" (join " " ($application.flags | default list)) -}}
{{- range $limits }}{{ $lingers = or $lingers (not (regexMatch "^0+[a-z]*$" (toString .))) }}{{ end -}}
{{- if $lingers -}}
  {{- fail "a pod of this StatefulSet must not linger at SIGTERM, because its successor would wait for it: remove --linger and drain.linger, or use a Deployment" -}}
{{- end -}}
{{- end -}}

{{/*
The drain.window that fits the grace period, in place of the 2 s of `starling start`. A node refuses a window that leaves
less than 30 s beside its delay and handover, so this is empty if the values set those in a way that it cannot read.
*/}}
{{- define "starling.drainWindow" -}}
{{- $drain := .Values.config.drain | default dict -}}
{{- $others := list ($drain.delay | default "0s" | toString) ($drain.handover | default "10s" | toString) -}}
{{- $variables := list (.Values.application).env .Values.extraEnv | toJson -}}
{{- if and (.Values.application).image (not (hasKey $drain "window")) (not (contains "STARLING_DRAIN__" $variables)) -}}
  {{- $seconds := sub (include "starling.drainSeconds" .) 30 -}}
  {{- range $others -}}
    {{- $seconds = regexMatch "^[0-9]+s$" . | ternary (sub $seconds (trimSuffix "s" . | atoi)) 0 -}}
  {{- end -}}
  {{- if gt $seconds 2 }}{{ min $seconds 60 }}s{{ end -}}
{{- end -}}
{{- end -}}

{{/* Copies the program and the worker packages to where the application's container sees them. */}}
{{- define "starling.copyContainer" -}}
- name: copy
  image: {{ include "starling.image" . | quote }}
  imagePullPolicy: {{ .Values.image.pullPolicy }}
  args: ["copy", "/opt/starling"]
  terminationMessagePolicy: FallbackToLogsOnError
  # Equal resources add nothing to the pod's, and keep its quality-of-service class.
  resources: {{- .Values.application.resources | default .Values.resources | toYaml | nindent 4 }}
  securityContext:
    runAsNonRoot: true
    readOnlyRootFilesystem: true
    {{- include "starling.containerSecurity" . | nindent 4 }}
  volumeMounts:
    - name: program
      mountPath: /opt/starling
{{- end -}}

{{- define "starling.applicationCommand" -}}
{{- with .Values.application -}}
image: {{ quote .image }}
{{- with .pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
{{- $start := list "/opt/starling/bin/starling" "start" "--config" "/etc/starling/starling.toml" }}
{{- range .replay | default list | compact }}
{{- $start = append $start (printf "--replay=%s" .) }}
{{- end }}
{{- range .retain | default list | compact }}
{{- $start = append $start (printf "--retain=%s" .) }}
{{- end }}
command: {{ concat (.entrypoint | default list | compact) $start (.flags | default list | compact) (list "--") | toJson }}
args: {{ toJson .command }}
{{- with .envFrom }}
envFrom: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}
{{- end -}}
