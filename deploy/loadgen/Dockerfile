# Weir's image with loadgen added. Build that image first, and then, from the top of the repository:
#
#     docker build -f deploy/loadgen/Dockerfile -t loadgen:0.5.0 .

FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --release --locked -p loadgen

FROM weir:0.5.0
COPY --from=build /src/target/release/loadgen /usr/bin/loadgen
HEALTHCHECK NONE
CMD ["loadgen", "--help"]
