# Starts instance 1, 2 or 3 of a cluster on this machine. The other arguments are those of `starling start`.

export STARLING_CLUSTER=127.0.0.1:3011,127.0.0.1:3021,127.0.0.1:3031
export STARLING_SECRET_FILE=cluster.secret

# These instances share a machine, so each needs its own ports.
export PORT=30${1}0 STARLING_CLUSTER__MESH_LISTEN=127.0.0.1:30${1}1

shift
exec starling start --port "$PORT" "$@"
