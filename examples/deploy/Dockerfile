# An image with the kvctl server and client. Build it in the root of the repository:
#
#   docker build -f examples/deploy/Dockerfile -t kvctl:0.3.0 \
#       --build-arg KVCTL_BUILD_COMMIT="$(git rev-parse --short=8 HEAD)" .

FROM docker.io/library/rust:1.100-slim-bookworm AS build
WORKDIR /src
COPY . .
# The build context has no Git repository.
ARG KVCTL_BUILD_COMMIT
RUN cargo build --release --locked --bin kvctl \
    && install -D --strip target/release/kvctl /out/kvctl

FROM docker.io/library/debian:bookworm-slim
COPY --from=build /out/kvctl /usr/local/bin/kvctl
# A backup needs these to verify the certificate of an object store.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
# A new volume inherits the owner of this directory.
RUN install -d -o 10001 -g 10001 -m 700 /var/lib/kvctl
# Kubernetes can enforce runAsNonRoot only for a numeric user.
USER 10001:10001
WORKDIR /var/lib/kvctl
# The binary protocol, the HTTP APIs, and health checks and metrics.
EXPOSE 10000 2379 2381
ENTRYPOINT ["kvctl"]
CMD ["--help"]
