# One image with all Bloodraven binaries, each at /usr/bin/<name>:
#
#     docker build --file compose/Dockerfile --tag bloodraven:dev .
#
# Requires BuildKit, the default since Docker 23. `cargo xtask images` builds the same image with the host's Rust
# toolchain: it reuses the final stage of this file and populates /image itself.
ARG RUST_IMAGE=rust:1.95-bookworm
FROM ${RUST_IMAGE} AS build
ARG SOURCE_DATE_EPOCH=0
WORKDIR /source
COPY . .
# Cache the registry and the target directory, so that the next build compiles only what changed.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/usr/local/cargo/bloodraven-build \
    --mount=type=cache,target=/source/target \
    cargo xtask images --tree /image \
    && find /image -exec touch --no-dereference --date="@${SOURCE_DATE_EPOCH}" {} +

FROM scratch
ARG REVISION=unknown
LABEL org.opencontainers.image.title="bloodraven" \
      org.opencontainers.image.description="Moves the MySQL primary role between sites" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="0.1.0" \
      org.opencontainers.image.revision="${REVISION}"
COPY --from=build /image/ /
ENV PATH=/usr/bin
USER 65532:65532
