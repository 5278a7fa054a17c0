#!/bin/sh
# Exports or imports the history of a StatefulSet that is scaled to 0, in kubectl's current namespace.
#
#   history.sh export FOLDER [STATEFULSET]    writes FOLDER/N.jsonl for the volume of each pod N
#   history.sh import FOLDER [STATEFULSET]    creates the volume of pod N for each FOLDER/N.jsonl, and fills it
#
# The image has neither a shell nor tar. So a temporary pod mounts each volume and runs an idle node on loopback, and
# `kubectl exec` streams the file.
set -eu

fail() {
  echo "error: $*" >&2
  exit 1
}

case $#:${1:-} in
  [23]:export | [23]:import) action=$1 folder=$2 name=${3:-starling} ;;
  *) fail "usage: $0 export|import FOLDER [STATEFULSET]" ;;
esac
pod=$name-history

# Prints a field of the StatefulSet. Objects and lists are JSON, which is valid YAML.
field() {
  kubectl get statefulset "$name" --output "jsonpath={.spec.$1}"
}

# Prints the ordinal of each object of the kind $1 whose name is $2 and a number.
ordinals() {
  names=$(kubectl get "$1" --output name)
  echo "$names" | sed -n "s|^[a-z]*/$2-\([0-9][0-9]*\)\$|\1|p"
}

create_claim() {
  kubectl create --filename - > /dev/null <<END
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-$name-$1
  labels: $(field selector.matchLabels)
spec: $(field 'volumeClaimTemplates[0].spec')
END
}

start_pod() {
  kubectl create --filename - > /dev/null <<END
apiVersion: v1
kind: Pod
metadata:
  name: $pod
spec:
  restartPolicy: Never
  enableServiceLinks: false
  automountServiceAccountToken: false
  securityContext: $(field template.spec.securityContext)
  imagePullSecrets: $(field template.spec.imagePullSecrets)
  nodeSelector: $(field template.spec.nodeSelector)
  tolerations: $(field template.spec.tolerations)
  containers:
    - name: starling
      image: $(field "$container.image")
      imagePullPolicy: $(field "$container.imagePullPolicy")
      args: [serve]
      env: [{name: STARLING_STORE__KIND, value: memory}]
      resources: $(field "$container.resources")
      securityContext: $(field "$container.securityContext")
      volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data-$name-$1}}]
END
  trap stop_pod EXIT
  kubectl wait --for=condition=Ready "pod/$pod" --timeout=5m > /dev/null
}

stop_pod() {
  trap - EXIT
  kubectl delete pod "$pod" > /dev/null
}

export_all() {
  [ -n "$claims" ] || fail "$name has no volumes"
  [ ! -e "$folder" ] || fail "$folder exists: name a new folder"
  # The folder gets its name only when it is complete. It holds users' messages, so only its owner may read it.
  partial=$(mktemp -d "$folder.partial-XXXXXX")
  for ordinal in $claims; do
    start_pod "$ordinal"
    printf '%s: ' "$name-$ordinal" >&2
    kubectl exec "$pod" -- /starling history export --data-dir /data > "$partial/$ordinal.jsonl"
    tail -n 1 "$partial/$ordinal.jsonl" | grep -q '"end":true' || fail "the export of $name-$ordinal was cut short"
    stop_pod
  done
  mv "$partial" "$folder"
}

import_all() {
  [ -e "$folder/0.jsonl" ] || fail "$folder/0.jsonl does not exist"
  [ -z "$claims" ] || fail "$name still has volumes: delete the claims data-$name-N first"
  for file in "$folder"/[0-9]*.jsonl; do
    ordinal=$(basename "$file" .jsonl)
    create_claim "$ordinal"
    start_pod "$ordinal"
    printf '%s: ' "$name-$ordinal"
    kubectl exec --stdin "$pod" -- /starling history import - --data-dir /data < "$file"
    stop_pod
  done
}

trap 'exit 1' HUP INT TERM
folder=${folder%/}
container='template.spec.containers[?(@.name=="starling")]'
[ "$(field "$container.command[1]")" != start ] ||
  fail "$name runs an application's image: use \`starling history backup\` and \`restore\` instead"
replicas=$(field replicas)
[ "$replicas" = 0 ] || fail "$name has $replicas replicas: scale it to 0 first"
stopping=$(ordinals pods "$name")
for ordinal in $stopping; do
  kubectl wait --for=delete "pod/$name-$ordinal" --timeout=10m > /dev/null
done
claims=$(ordinals persistentvolumeclaims "data-$name")
"${action}_all"
