# The production image, with the controllers, the sidecar, the proxy, the archiver and the kubectl plugin in /usr/bin:
#
#     docker build --file compose/Dockerfile --tag bloodraven:dev .
#
# The tools image, with the compose file's helper services and the ledger:
#
#     docker build --file compose/Dockerfile --target tools --tag bloodraven:dev-tools .
#
# Requires BuildKit, the default since Docker 23. `cargo xtask images` builds the same images incrementally with the
# host's Rust toolchain: it reuses the last two stages of this file and populates /image itself.
ARG RUST_IMAGE=rust:1.100-bookworm
FROM ${RUST_IMAGE} AS build
ARG SOURCE_DATE_EPOCH=0
WORKDIR /source
COPY . .
# Cache only the downloaded crates. All clones on a machine share a cache mount and are copied to the same path, so
# Cargo, which compares modification times, would take another clone's compiled code for up to date.
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked \
    cargo xtask images --tree /image \
    && rm -rf target /usr/local/cargo/bloodraven-build \
    && find /image -exec touch --no-dereference --date="@${SOURCE_DATE_EPOCH}" {} +

FROM scratch AS tools
ARG REVISION=unknown
LABEL org.opencontainers.image.title="bloodraven-tools" \
      org.opencontainers.image.description="Helper services and test clients for Bloodraven; not for production" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.revision="${REVISION}"
COPY --from=build /image/tools/ /
ENV PATH=/usr/bin
USER 65532:65532

FROM scratch AS production
ARG REVISION=unknown
LABEL org.opencontainers.image.title="bloodraven" \
      org.opencontainers.image.description="Moves the MySQL primary role between sites" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="0.4.0" \
      org.opencontainers.image.revision="${REVISION}"
COPY --from=build /image/production/ /
ENV PATH=/usr/bin
USER 65532:65532
