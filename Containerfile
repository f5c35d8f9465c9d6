# An image with nothing but the `quorate` command and its licences: docker build -f Containerfile -t quorate .

# Any Debian image with Rust 1.100 or newer from rustup, and a C compiler.
ARG RUST_IMAGE=docker.io/library/rust:1.100-bookworm

# packaging/build-image replaces this stage with a directory.
FROM ${RUST_IMAGE} AS files
RUN command -v python3 || (apt-get update && apt-get install -y --no-install-recommends python3)
# `release` builds faster; `dist` is optimised further.
ARG QUORATE_PROFILE=dist
WORKDIR /src
COPY . .
RUN packaging/image-files /image

FROM scratch
COPY --from=files /image/root/ /
# The owner of a new volume is that of the directory in the image.
COPY --from=files --chown=65532:65532 /image/state/ /var/lib/
USER 65532:65532
VOLUME /var/lib/quorate
EXPOSE 4747/udp 4748/udp 4750/tcp
STOPSIGNAL SIGTERM
LABEL org.opencontainers.image.title=quorate org.opencontainers.image.licenses=Apache-2.0
ENTRYPOINT ["/usr/bin/quorate"]
CMD ["serve"]
