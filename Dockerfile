# Ottla's container image (docs/guide/containers.md).
#
#   docker build -t ottla .                                 compiles the source
#   docker build -t ottla --build-context binary=DIR .      uses DIR/ottla and DIR/THIRD-PARTY-LICENSES instead

ARG BUILD_IMAGE=docker.io/library/rust:1.95-bookworm
ARG BASE_IMAGE=docker.io/library/debian:bookworm-slim

FROM ${BUILD_IMAGE} AS build
WORKDIR /source
COPY . .
RUN cargo build --locked --profile dist --package ottla && cargo xtask licenses > THIRD-PARTY-LICENSES

FROM scratch AS binary
COPY --from=build /source/target/dist/ottla /source/THIRD-PARTY-LICENSES /

FROM ${BASE_IMAGE}
COPY deploy/docker /usr/local/lib/ottla
RUN /usr/local/lib/ottla/install
COPY --from=binary /ottla /usr/local/bin/ottla
COPY --from=binary /THIRD-PARTY-LICENSES /usr/local/share/doc/ottla/
COPY LICENSE /usr/local/share/doc/ottla/

LABEL org.opencontainers.image.title="Ottla" org.opencontainers.image.licenses="Apache-2.0"
# Defaults, described in crates/config/src/lib.rs. The cluster id is that of Apache's image.
ENV OTTLA_DEFAULTS=/usr/local/lib/ottla/defaults.properties \
    OTTLA_DEFAULT_LISTEN=0.0.0.0:9092 \
    OTTLA_DEFAULT_ADVERTISE=localhost \
    OTTLA_DEFAULT_CLUSTER_ID=5L6g3nShT-eMCtK--X86sw \
    OTTLA_DEFAULT_DATA_DIRS=/var/lib/kafka/data:/var/lib/ottla:/bitnami/kafka/data:/tmp/kafka-logs:\
/tmp/kraft-combined-logs \
    OTTLA_DEFAULT_CONFIG_FILES=/etc/ottla/server.properties:/mnt/shared/config/server.properties:\
/bitnami/kafka/config/server.properties:/opt/bitnami/kafka/config/server.properties
# Testcontainers and many scripts wait for one of these phrases of Kafka's log.
ENV OTTLA_READY_MESSAGE="Transitioning from RECOVERY to RUNNING; Kafka Server started"
USER 1000:0
WORKDIR /home/ottla
# The images of Apache and Confluent declare this volume. Compose passes an anonymous volume on to the new
# container only if the new image declares it too.
VOLUME /var/lib/kafka/data
# The default warehouse of the Iceberg tables is beside the data.
VOLUME /var/lib/kafka/data-tables
EXPOSE 9092 9404
HEALTHCHECK --interval=5s --timeout=6s --start-period=60s CMD ["ottla", "health"]
# The kernel drops a signal to process 1 unless it has a handler. With tini, SIGTERM and Ctrl-C also end a
# client command, or a node that is still waiting for its seeds.
ENTRYPOINT ["tini", "-s", "--", "/usr/local/lib/ottla/entrypoint"]
CMD ["serve"]
