# Publishes a release when a tag such as v1.2.3 is pushed. The logic is in `cargo xtask release`.
name: release
on:
  push:
    tags: ["v*"]

permissions:
  contents: read

concurrency:
  group: release-${{ github.ref }}

env:
  BLOODRAVEN_RELEASE_REPOSITORY: ${{ github.server_url }}/${{ github.repository }}
  BLOODRAVEN_RELEASE_REGISTRY: ${{ vars.RELEASE_REGISTRY }}
  BLOODRAVEN_RELEASE_TAG: ${{ github.ref_name }}

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - run: cargo xtask release check

  ci:
    needs: version
    uses: ./.github/workflows/ci.yaml

  nightly:
    needs: version
    uses: ./.github/workflows/nightly.yaml

  build:
    needs: version
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - name: Install GNU tar
        if: runner.os == 'macOS'
        run: command -v gtar || brew install gnu-tar
      - run: cargo xtask release build --out dist
      - name: Start the packaged plugin
        run: |
          tar -xzf dist/assets/kubectl-bloodraven-*.tar.gz -C "$RUNNER_TEMP"
          "$RUNNER_TEMP/kubectl-bloodraven" --version
      - name: Start the packaged image
        if: runner.os == 'Linux'
        run: |
          image=$(docker load --input dist/images/*.tar | sed -n 's/^Loaded image: //p')
          docker run --rm --network=none "$image" bloodraven-sidecar --version
      - uses: actions/upload-artifact@v4
        with:
          name: dist-${{ matrix.runner }}
          path: dist
          if-no-files-found: error

  publish:
    needs: [ci, nightly, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
      # Keyless signing proves the workflow's identity with this token.
      id-token: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - uses: azure/setup-helm@v4
      - uses: sigstore/cosign-installer@v4.0.0
      - uses: actions/download-artifact@v5
        with:
          pattern: dist-*
          path: dist
          merge-multiple: true
      - run: cargo xtask release assemble --out dist
      - run: cargo xtask release sign --out dist
      - name: Log in to the registry
        env:
          REGISTRY_USER: ${{ vars.RELEASE_REGISTRY_USER || github.actor }}
          TOKEN: ${{ secrets.RELEASE_REGISTRY_TOKEN || github.token }}
        run: |
          host=${BLOODRAVEN_RELEASE_REGISTRY%%/*}
          docker login "$host" --username "$REGISTRY_USER" --password-stdin <<<"$TOKEN"
          helm registry login "$host" --username "$REGISTRY_USER" --password-stdin <<<"$TOKEN"
      - run: cargo xtask release publish --out dist
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          IS_PRERELEASE: ${{ contains(github.ref_name, '-') }}
        run: gh release create "$BLOODRAVEN_RELEASE_TAG" dist/assets/* --verify-tag --generate-notes --prerelease="$IS_PRERELEASE"
