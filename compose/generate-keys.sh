# Writes the cluster key and the admin key into the current folder. Existing keys are kept.
set -eu
umask 027
for key in cluster.key admin.key; do
  if [ ! -s "$key" ]; then
    head -c 32 /dev/urandom | base64 > "$key"
  fi
done
# compose.workers.yaml passes this key, so that workers need no access to the other two.
if [ -n "${WORKER_KEY:-}" ]; then
  echo "$WORKER_KEY" > worker.key
fi
