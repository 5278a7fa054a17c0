apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "starling.metadata" (list . "-config") | nindent 2 }}
data:
  starling.toml: |
    {{- include "starling.config" . | trim | nindent 4 }}
