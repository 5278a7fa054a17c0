{{- /*
The Secret is a hook that is rendered only while it is missing. It is therefore not part of the release: an upgrade, a
rollback or an uninstall leaves the keys as they are, including rotated ones.
*/ -}}
{{- if and (not .Values.existingSecret) (not (lookup "v1" "Secret" .Release.Namespace (include "starling.secret" .))) }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "starling.metadata" (list . "-cluster-key") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
type: Opaque
data:
  {{- range list "cluster" "admin" "publish" "worker" "jwt" }}
  {{ . }}.key: {{ randBytes 32 | b64enc }}
  {{- end }}
{{- end }}
