# The image contains a static binary, its licences and an empty data directory. It has no shell or libc.
# Certificate authorities for HTTPS are built into the binary; SSL_CERT_FILE names a mounted file to use instead.
#
#   cargo xtask image            builds the static binary and lays out target/image
#   docker build -t starling:0.1.0 .      (or podman, or buildah)
#
# Building the binary outside Docker needs no base image, and the image contains exactly what was tested.
FROM scratch

COPY target/image/starling target/image/NOTICES /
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
