# The image contains the server, the shared libraries that it needs, their licences, an empty data directory, and the
# worker packages in /lib/starling, which `starling copy` brings into an application's container.
# It has no shell. Certificate authorities for HTTPS are built into the binary; SSL_CERT_FILE names a mounted file to
# use instead.
#
#   cargo xtask image                  builds the server and lays out target/image
#   docker build -t starling:0.8.0 .   (or podman, or buildah)
#
# `cargo xtask image` also reads this file, and writes the same image as a tar without an image builder.
# Before you publish the image, read "Publish the image" in docs/reference/releases.md.
FROM scratch

COPY target/image/root /
# Owned by the user below, so that a new volume mounted here is writable.
COPY --chown=10001:10001 target/image/data /var/lib/starling

# Numeric, so that Kubernetes can verify runAsNonRoot.
USER 10001:10001

# Client port, admin port and mesh port.
EXPOSE 3000/tcp 3001/tcp 3002/udp
VOLUME /var/lib/starling

# SIGTERM starts a graceful shutdown.
STOPSIGNAL SIGTERM
ENTRYPOINT ["/starling"]
CMD ["serve"]
