# Compiles shard-cache in Docker, for machines without a Rust toolchain. Pulls the official Rust image:
#   docker build -f deploy/Dockerfile -t shard-cache:latest .
# To use another image with Rust, make and a C compiler, add --build-arg RUST_IMAGE=NAME.
ARG RUST_IMAGE=rust:1.100-bookworm
FROM $RUST_IMAGE AS build
WORKDIR /src
COPY . .
RUN make build \
    && mkdir -p /root-of-image/tmp /root-of-image/etc /empty \
    && chmod 1777 /root-of-image/tmp \
    && strip --strip-debug -o /root-of-image/shard-cache shard-cache \
    && echo 'nonroot:x:65532:65532::/tmp:/shard-cache' >/root-of-image/etc/passwd \
    && echo 'nonroot:x:65532:' >/root-of-image/etc/group

FROM scratch
COPY --from=build /root-of-image/ /
COPY --from=build --chown=65532:65532 /empty /data
USER 65532:65532
ENV SHARD_CACHE_BIND=::
EXPOSE 8080/tcp 8081/tcp 7946/tcp 7946/udp
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=2s --timeout=3s --start-period=30s --retries=3 CMD ["/shard-cache", "healthcheck"]
ENTRYPOINT ["/shard-cache"]
