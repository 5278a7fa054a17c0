# Three Starling nodes behind HAProxy, without sticky sessions. See docs/how-to/compose.md.
name: starling

x-restricted: &restricted
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]

x-node: &node
  <<: *restricted
  # From `cargo xtask image`. The name must never be looked up in a public registry.
  image: starling:0.8.0
  pull_policy: never
  command: [serve, --config, /etc/starling.toml]
  restart: unless-stopped
  # Equal to `drain.grace` in starling.toml.
  stop_grace_period: 60s
  depends_on:
    keys:
      condition: service_completed_successfully
  # Healthy means that this node is ready and that the cluster could lose a node. The proxy does not use this check.
  healthcheck:
    test: [CMD, /starling, status, --key-file, /keys/admin.key]
    interval: 5s
    timeout: 10s
    start_period: 2m

services:
  # Generates the keys on the first start. It borrows the proxy's image, because Starling's has no shell.
  keys:
    <<: *restricted
    image: &haproxy docker.io/library/haproxy:2.6
    entrypoint: [sh, /generate-keys.sh]
    working_dir: /keys
    # Root owns a new volume, and the group is the one of the nodes.
    user: "0:10001"
    network_mode: none
    volumes: [./generate-keys.sh:/generate-keys.sh:ro, keys:/keys]

  # The host name is the node's name, and its trailing number is the node's ordinal.
  gw-0:
    <<: *node
    hostname: gw-0
    volumes: [./starling.toml:/etc/starling.toml:ro, keys:/keys:ro, data-0:/var/lib/starling]
  gw-1:
    <<: *node
    hostname: gw-1
    volumes: [./starling.toml:/etc/starling.toml:ro, keys:/keys:ro, data-1:/var/lib/starling]
  gw-2:
    <<: *node
    hostname: gw-2
    volumes: [./starling.toml:/etc/starling.toml:ro, keys:/keys:ro, data-2:/var/lib/starling]

  proxy:
    <<: *restricted
    image: *haproxy
    entrypoint: [haproxy, -db, -f, /etc/haproxy.cfg]
    restart: unless-stopped
    # HAProxy's soft stop, which `hard-stop-after` in haproxy.cfg limits.
    stop_signal: SIGUSR1
    stop_grace_period: 10s
    depends_on: [gw-0, gw-1, gw-2]
    volumes: [./haproxy.cfg:/etc/haproxy.cfg:ro]
    ports:
      - "${CLIENT_ADDRESS:-127.0.0.1:3000}:3000"
      # The HTTP API. It is not encrypted, so it stays on loopback.
      - "127.0.0.1:3001:3001"

volumes:
  keys:
  data-0:
  data-1:
  data-2:
