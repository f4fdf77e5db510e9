# Weir's image. Build it from the top of the repository:
#
#     docker build -f deploy/image/Dockerfile -t weir:VERSION .

FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --release --locked -p weir && cargo xtask image-licences > /licences
RUN apt-get update \
    && deploy/image/assemble.sh target/release/weir /licences /root.tar \
    && mkdir /image \
    && tar -xpf /root.tar --numeric-owner -C /image

# `cargo xtask dist` reads the configuration of its OCI archive from this stage.
FROM scratch
COPY --from=build /image/ /
LABEL org.opencontainers.image.title=Weir
LABEL org.opencontainers.image.description="A Kafka-compatible broker"
ENV PATH=/usr/local/bin:/usr/bin:/usr/sbin:/opt/kafka/bin
USER 1000
WORKDIR /home/appuser
VOLUME /var/lib/kafka/data
EXPOSE 9092 9404
HEALTHCHECK --interval=5s --timeout=5s --start-period=300s --retries=3 \
    CMD ["/usr/lib/weir/healthcheck"]
CMD ["/etc/kafka/docker/run"]
