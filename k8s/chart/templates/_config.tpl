{{/* starling.toml: the chart's own settings, and `config` from the values. */}}
{{- define "starling.config" -}}
{{- $config := deepCopy .Values.config -}}
{{- $known := .Files.Lines "files/config-keys.txt" -}}
{{- range $section, $value := $config -}}
  {{- include "starling.checkKeys" (list $known $section $value) -}}
  {{- if kindIs "invalid" $value }}{{ $_ := unset $config $section }}{{ end -}}
{{- end -}}
{{- include "starling.checkOwnKeys" $config -}}

{{- $keys := list (dict "role" "admin" "key_file" "/etc/starling-key/admin.key") -}}
{{- if .Values.api.enabled -}}
  {{- $keys = prepend $keys (dict "role" "publish" "key_file" "/etc/starling-key/publish.key") -}}
{{- end -}}
{{- if or .Values.workers.enabled (.Values.application).image -}}
  {{- $keys = append $keys (dict "role" "worker" "key_file" "/etc/starling-key/worker.key") -}}
  {{- $_ := mergeOverwrite $config (dict "workers" (dict "enabled" true)) -}}
{{- else if not $config.auth -}}
  {{- if or .Values.ingress.enabled (ne .Values.service.type "ClusterIP") -}}
    {{- fail "an Ingress or an external Service needs config.auth: require tokens as values-production.yaml does, or set config.auth.anonymous=true" -}}
  {{- end -}}
  {{- $_ := set $config "auth" (dict "anonymous" true) -}}
{{- end -}}

{{- if not (dig "store" "max_bytes" "" $config) -}}
  {{- $size := .Values.persistence.size -}}
  {{- $unit := get (dict "Mi" 1 "Gi" 1024 "Ti" 1048576) (regexFind "[MGT]i" $size) -}}
  {{- $mebibytes := div (mul (regexFind "[0-9]+" $size | atoi) $unit 2) 5 -}}
  {{- $_ := mergeOverwrite $config (dict "store" (dict "max_bytes" (printf "%dMiB" $mebibytes))) -}}
{{- end -}}

{{- if not (hasKey ($config.cluster | default dict) "expected_nodes") -}}
  {{- $nodes := include "starling.minNodes" . | int | default 3 -}}
  {{- $_ := mergeOverwrite $config (dict "cluster" (dict "expected_nodes" (min $nodes 3))) -}}
{{- end -}}

{{- if .Values.balance -}}
  {{- $_ := mergeOverwrite $config (dict "cluster" (dict "balance" "even")) -}}
{{- end -}}

{{- with (.Values.application).routeBy | default list | compact -}}
  {{- $_ := mergeOverwrite $config (dict "workers" (dict "route_by" .)) -}}
{{- end -}}

{{- with include "starling.drainWindow" . -}}
  {{- $_ := mergeOverwrite $config (dict "drain" (dict "window" .)) -}}
{{- end -}}

{{- /* "[::]" accepts IPv4 and IPv6. drain.grace is the grace period of the pod without its preStop delay. */ -}}
{{- $server := dict "admin_listen" (printf "[::]:%s" (include "starling.adminPort" .)) -}}
{{- if or (not (.Values.application).image) .Values.tls.secretName -}}
  {{- $_ := set $server "listen" (printf "[::]:%s" (include "starling.clientPort" .)) -}}
{{- end -}}
{{- $_ := mergeOverwrite $config (dict
  "server" $server
  "admin" (dict "keys" (concat $keys (dig "admin" "keys" list $config | default list)))
  "cluster" (dict "mesh_listen" "[::]:3002" "key_file" "/etc/starling-key/cluster.key")
  "store" (dict "dir" "/var/lib/starling")
  "drain" (dict "grace" (printf "%ss" (include "starling.drainSeconds" .)))
) -}}

{{- range $section, $value := $config -}}
  {{- if kindIs "slice" $value -}}
    {{- range $value }}{{ printf "[[%s]]\n%s\n" $section (include "starling.tomlTable" .) }}{{ end -}}
  {{- else -}}
    {{- printf "[%s]\n%s\n" $section (include "starling.tomlTable" $value) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* Fails on a key that the node does not have. Takes the known keys, a path and the value at that path. */}}
{{- define "starling.checkKeys" -}}
{{- $known := index . 0 }}{{ $path := index . 1 }}{{ $value := index . 2 -}}
{{- if has $path $known -}}
{{- else if not (contains (printf " %s." $path) (printf " %s" (join " " $known))) -}}
  {{- fail (printf "config.%s is not a configuration key: see docs/reference/configuration-keys.md" $path) -}}
{{- else if kindIs "map" $value -}}
  {{- range $key, $inner := $value -}}
    {{- if contains "." $key }}{{ fail (printf "config.%s has the key %q: nest it instead of using a dot" $path $key) }}{{ end -}}
    {{- include "starling.checkKeys" (list $known (printf "%s.%s" $path $key) $inner) -}}
  {{- end -}}
{{- else if kindIs "slice" $value -}}
  {{- range $value }}{{ include "starling.checkKeys" (list $known $path .) }}{{ end -}}
{{- else if not (kindIs "invalid" $value) -}}
  {{- fail (printf "config.%s is a table of keys, not a value" $path) -}}
{{- end -}}
{{- end -}}

{{/* Fails on a key of `config` that the chart would override. */}}
{{- define "starling.checkOwnKeys" -}}
{{- $config := . -}}
{{- range $key, $instead := dict
  "server.listen" "service.port" "server.admin_listen" "" "server.tls" "tls.secretName"
  "cluster.node" "" "cluster.ordinal" "" "cluster.mesh_listen" "" "cluster.advertise" "" "cluster.seeds" ""
  "cluster.key_file" "existingSecret" "store.dir" "" "drain.grace" "terminationGracePeriodSeconds"
  "workers.enabled" "workers.enabled"
-}}
  {{- $path := splitList "." $key -}}
  {{- if hasKey (get $config (first $path) | default dict) (last $path) -}}
    {{- fail (printf "the chart sets config.%s: %s" $key (empty $instead | ternary "remove it" (printf "use the value %s" $instead))) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{- define "starling.tomlTable" -}}
{{- range $key, $value := . -}}
  {{- if not (kindIs "invalid" $value) }}{{ printf "%s = %s\n" $key (include "starling.tomlValue" $value) }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* Helm's toToml would write the whole numbers of a values file as floats, which the node refuses. */}}
{{- define "starling.tomlValue" -}}
{{- $items := list -}}
{{- if kindIs "map" . -}}
  {{- range $key, $value := . -}}
    {{- if not (kindIs "invalid" $value) -}}
      {{- $items = append $items (printf "%s = %s" $key (include "starling.tomlValue" $value)) -}}
    {{- end -}}
  {{- end -}}
  {{- printf "{%s}" (join ", " $items) -}}
{{- else if kindIs "slice" . -}}
  {{- /* `--set list={}` gives a list with one empty text. */ -}}
  {{- range without . "" }}{{ $items = append $items (include "starling.tomlValue" .) }}{{ end -}}
  {{- printf "[%s]" (join ", " $items) -}}
{{- else -}}
  {{- toRawJson . -}}
{{- end -}}
{{- end -}}
