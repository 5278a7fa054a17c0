{{/* The prefix of all object names. A StatefulSet's name must leave room for the suffix of its revision label. */}}
{{- define "starling.name" -}}
{{- $name := contains "starling" .Release.Name | ternary .Release.Name (printf "%s-starling" .Release.Name) -}}
{{- $name = .Values.fullnameOverride | default $name -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,50}[a-z0-9])?$" $name) -}}
{{- fail (printf "the object name %q must begin with a letter and have at most 52 of a-z, 0-9 and '-': set fullnameOverride" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* Selects the nodes of this release. */}}
{{- define "starling.selector" -}}
app.kubernetes.io/name: starling
starling-cluster: {{ include "starling.name" . }}
{{- end -}}

{{- define "starling.workerSelector" -}}
app.kubernetes.io/name: starling-worker
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* The name, namespace and labels of an object. Takes the root context and the suffix of the name. */}}
{{- define "starling.metadata" -}}
{{- $root := index . 0 -}}
name: {{ include "starling.name" $root }}{{ index . 1 }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  app.kubernetes.io/name: starling
  app.kubernetes.io/part-of: starling
  app.kubernetes.io/instance: {{ $root.Release.Name | quote }}
  app.kubernetes.io/managed-by: {{ $root.Release.Service }}
  helm.sh/chart: {{ $root.Chart.Name }}-{{ $root.Chart.Version | replace "+" "_" }}
{{- end -}}

{{- define "starling.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end -}}

{{- define "starling.secret" -}}
{{ .Values.existingSecret | default (printf "%s-cluster-key" (include "starling.name" .)) }}
{{- end -}}

{{- define "starling.servicePort" -}}
{{ .Values.service.port | default (empty .Values.tls.secretName | ternary 80 443) }}
{{- end -}}

{{/* The smallest number of nodes that runs. */}}
{{- define "starling.minNodes" -}}
{{ .Values.autoscaling.enabled | ternary .Values.autoscaling.minReplicas .Values.replicas | int }}
{{- end -}}

{{/* With runAsNonRoot and a seccomp profile, this passes the "restricted" Pod Security Standard. */}}
{{- define "starling.containerSecurity" -}}
allowPrivilegeEscalation: false
capabilities:
  drop: ["ALL"]
{{- end -}}

{{/* After `helm upgrade --reuse-values` from an earlier chart, the value has no default. */}}
{{- define "starling.preStopSeconds" -}}
{{ .Values.preStopSeconds | default 5 | int }}
{{- end -}}

{{/* The time between SIGTERM and SIGKILL. Kubernetes counts preStop toward the grace period. */}}
{{- define "starling.drainSeconds" -}}
{{- $seconds := 115 -}}
{{- with .Values.terminationGracePeriodSeconds }}{{ $seconds = sub . (include "starling.preStopSeconds" $) }}{{ end -}}
{{- if lt $seconds 1 }}{{ fail "terminationGracePeriodSeconds includes preStopSeconds, so it must be larger" }}{{ end -}}
{{- $seconds -}}
{{- end -}}
