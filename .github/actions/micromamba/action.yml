name: Install micromamba
description: Puts micromamba in PATH. `cargo xtask` installs the lab's servers with it.
runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
        post-cleanup: none
        micromamba-binary-path: ${{ runner.temp }}/micromamba/micromamba
    - shell: bash
      run: echo "$RUNNER_TEMP/micromamba" >>"$GITHUB_PATH"
