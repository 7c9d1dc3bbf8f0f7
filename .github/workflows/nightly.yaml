# Runs everything of which .ci/run runs only a part. A release requires it to pass on the tagged commit.
name: nightly
on:
  schedule:
    - cron: "43 1 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  suite:
    strategy:
      fail-fast: false
      matrix:
        suite: [tests 8.0, tests 8.4, tests 9, soak 8.4, soak 9, chaos, charts, upgrade, nodes]
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade starts from an earlier commit.
          fetch-depth: 0
          persist-credentials: false
      - name: Free disk space for the build and the images
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      - uses: ./.github/actions/mysqld-profile
      - uses: ./.github/actions/rust
      - uses: ./.github/actions/micromamba
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest
      - name: Run the suite
        run: |
          sudo git config --system --add safe.directory "$PWD"
          sudo env "PATH=$PATH" "CARGO_HOME=$HOME/.cargo" "RUSTUP_HOME=$HOME/.rustup" .ci/nightly ${{ matrix.suite }}
      - name: Make the reports readable
        if: always()
        run: sudo chown --recursive "$USER" .
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: reports of ${{ matrix.suite }}
          path: |
            target/chaos
            target/soak
            target/node-loss.json
          if-no-files-found: ignore
