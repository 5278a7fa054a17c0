"""The state of this worker's connections and sockets."""
