# The gate runs on every change, and the criterion comparison on every pull request.
# The long check runs every night, and on request.
name: check

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  # A newer clippy has new lints, which would fail an unchanged commit. `sudo --preserve-env` keeps this variable.
  RUSTUP_TOOLCHAIN: 1.100.1

jobs:
  gate:
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          # The gate builds the last release, to compare instruction counts.
          fetch-depth: 0
      - uses: ./.github/actions/toolchains
      # Root can install packages, mount file systems and create cgroups, so fewer tests are skipped.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" bash .ci/run
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: gate-logs
          path: target/check/logs

  criterion:
    if: github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          # The comparison builds the last release.
          fetch-depth: 0
      - uses: ./.github/actions/toolchains
      # On this runner, only root can create the network namespace.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" cargo xtask bench --compare

  long:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    # This covers the build, the budget, and the hang limit of a job that starts at the end of the budget.
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        # Mutants and seeds use their whole budget. The other parts end when all their steps have run.
        include:
          - {parts: "backends", budget: 3h}
          - {parts: "install", budget: 3h}
          - {parts: "arm64", budget: 3h}
          - {parts: "timing,loadgen,alerts", budget: 3h}
          - {parts: "releases,balancing,tiered", budget: 3h}
          - {parts: "kubernetes", budget: 3h}
          - {parts: "chaos", budget: 3h}
          - {parts: "limits", budget: 3h}
          - {parts: "soak", budget: 3h}
          - {parts: "slow-downs,criterion", budget: 3h}
          - {parts: "java", budget: 3h}
          - {parts: "suites", budget: 3h}
          - {parts: "audit,fuzz,simulations", budget: 3h}
          - {parts: "mutants", budget: 2h}
          - {parts: "models", budget: 3h}
          - {parts: "seeds", budget: 2h}
    steps:
      - uses: actions/checkout@v7
        with:
          # Criterion compares against the last release.
          fetch-depth: 0
      - uses: ./.github/actions/toolchains
      - name: Fetch the advisory database
        if: contains(matrix.parts, 'audit')
        run: cargo install --locked --debug cargo-deny@0.19.0 && cargo deny fetch db
      - name: Run the long check
        # Some tests open more connections than sudo's limit on open files allows.
        run: >
          sudo --preserve-env prlimit --nofile=65536:1048576 env "PATH=$PATH" "HOME=$HOME"
          bash .ci/run --long --budget ${{ matrix.budget }} --parts "${{ matrix.parts }}"
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: long-logs-${{ strategy.job-index }}
          path: target/check/logs
