# Runs .ci/run, which has the checks for a commit, and every part of the long tests. CONTRIBUTING.md describes them.
name: ci
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade starts from an earlier commit, and the age of .ci/turn is counted in commits.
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
      # Only root can run the chaos suite and the cluster test.
      - name: Run the checks
        run: |
          sudo git config --system --add safe.directory "$PWD"
          sudo env "PATH=$PATH" "CARGO_HOME=$HOME/.cargo" "RUSTUP_HOME=$HOME/.rustup" .ci/run
      - name: Make the reports readable
        if: failure()
        run: sudo chown --recursive "$USER" .
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: reports
          path: |
            target/chaos
            target/soak
          if-no-files-found: ignore

  long-tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        part: [1, 2, 3, 4, 5, 6, 7, 8]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Free disk space for the build
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      - uses: ./.github/actions/mysqld-profile
      - uses: ./.github/actions/rust
      - uses: ./.github/actions/micromamba
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest
      # Only root can mount the volumes that lose power or fill up.
      - name: Run the part
        run: |
          sudo git config --system --add safe.directory "$PWD"
          sudo env "PATH=$PATH" "CARGO_HOME=$HOME/.cargo" "RUSTUP_HOME=$HOME/.rustup" \
            bash -ec 'source .ci/setup.sh; cargo xtask test --level simulation --level lab --part ${{ matrix.part }}'

  workflows:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/micromamba
      - name: Lint the workflows
        run: |
          micromamba create --yes --prefix "$RUNNER_TEMP/lint" --channel conda-forge actionlint
          "$RUNNER_TEMP/lint/bin/actionlint"
