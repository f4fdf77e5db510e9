# The gate runs on every change. The long check runs every night, and on request.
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

jobs:
  gate:
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
        with:
          # The gate builds the last release, to compare instruction counts.
          fetch-depth: 0
      # Root can install packages, mount file systems and create cgroups, so fewer tests are skipped.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" bash .ci/run
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: gate-logs
          path: target/check/logs

  long:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    strategy:
      fail-fast: false
      matrix:
        parts: ["backends,install,criterion", "timing,loadgen,releases,alerts,balancing,tiered", kubernetes, java, suites, "audit,fuzz,simulations", mutants, seeds]
    steps:
      - uses: actions/checkout@v4
        with:
          # Criterion compares against the last release.
          fetch-depth: 0
      - name: Install cargo-audit and the advisory database
        if: contains(matrix.parts, 'audit')
        run: |
          cargo install --locked cargo-audit
          git clone --depth 1 https://github.com/RustSec/advisory-db "$RUNNER_TEMP/advisory-db"
          echo "WEIR_ADVISORY_DB=$RUNNER_TEMP/advisory-db" >> "$GITHUB_ENV"
      # The tests install SeaweedFS, Compose and Helm with it.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" bash .ci/run --long --budget 2h --parts "${{ matrix.parts }}"
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: long-logs-${{ strategy.job-index }}
          path: target/check/logs
