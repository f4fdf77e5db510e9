name: toolchains
description: Installs the compilers and interpreters that the checks use.

runs:
  using: composite
  steps:
    - shell: bash
      run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt --no-self-update
    - uses: actions/setup-python@v6
      with:
        python-version-file: .python-version
    - uses: actions/setup-node@v6
      with:
        node-version: 26
    - uses: actions/setup-go@v6
      with:
        go-version-file: scripts/pins/testcontainers-go/go.mod
        cache: false
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: 25
    # The checks also install cargo-nextest, SeaweedFS, Compose and Helm with micromamba.
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    # The runner's GCC is too old for C23.
    - shell: bash
      run: |
        micromamba create --yes --prefix "$RUNNER_TEMP/gcc" --override-channels --channel conda-forge gcc=16
        echo "$RUNNER_TEMP/gcc/bin" >>"$GITHUB_PATH"
