# Adds your Socket.IO application to compose.yaml. See docs/how-to/compose.md.

x-node: &node
  # Replaces the mount of starling.toml.
  volumes: [./workers.toml:/etc/starling.toml:ro]
  environment:
    STARLING_SERVER__UPSTREAM: ${UPSTREAM:-}

services:
  keys:
    environment:
      WORKER_KEY: &key ${WORKER_KEY:?set it to the output of openssl rand -hex 32}
  gw-0: *node
  gw-1: *node
  gw-2: *node

  worker:
    image: ${WORKER_IMAGE:?set it to the image of your application}
    restart: unless-stopped
    # Passes SIGTERM to an application that is not written to run as process 1.
    init: true
    stop_grace_period: 15s
    depends_on: [proxy]
    deploy:
      replicas: ${WORKERS:-2}
    environment:
      # Only for the first link. A worker reaches the other nodes directly.
      STARLING_URL: http://proxy:3001
      STARLING_KEY: *key
