# A tag vVERSION builds, tests and publishes the archive, the Debian package and the container image,
# for amd64 and arm64. The image also goes to the GitHub registry of the repository's owner.
name: release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    strategy:
      matrix:
        include:
          - {architecture: amd64, runner: ubuntu-24.04}
          - {architecture: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    container:
      # The Rust version is that of check.yml.
      # The programs need the glibc that they were built with, and the image takes its libraries from here.
      image: rust:1.100.1-bookworm
      # The tests create namespaces and cgroups, and an overlay that cannot keep its changes on another overlay.
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Check that the tag matches the version
        run: |
          git config --global --add safe.directory '*'
          package=$(cargo pkgid --locked --package weir)
          version=${package##*[#@]}
          if [[ $GITHUB_REF_NAME != "v$version" ]]; then
            echo "The tag is $GITHUB_REF_NAME, but Cargo.toml has version $version. Change one of them." >&2
            exit 1
          fi
      - name: Install the tools of the tests
        run: |
          rustup component add clippy rustfmt
          apt-get update
          apt-get install --yes --no-install-recommends \
            curl default-jre-headless docker-registry dpkg-dev iproute2 jq kcat openssl procps \
            python3-venv skopeo systemd
      # The tests install Compose and Helm with it.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Build and test
        env:
          DEBEMAIL: ${{ vars.MAINTAINER_EMAIL }}
        run: |
          # The install test runs `cargo xtask dist`, and tests the archive and the package that it leaves.
          cargo xtask install-test | tee "$RUNNER_TEMP/tests.log"
          cargo xtask image-test --programs target/release | tee --append "$RUNNER_TEMP/tests.log"
          if grep -E 'skipped: (the Debian package|the image|images\.py)' "$RUNNER_TEMP/tests.log"; then
            echo "A release needs these tests. Install what they lack." >&2
            exit 1
          fi
      - name: Collect the files and their checksums
        run: |
          cd target/dist
          sha256sum --check ./*.sha256
          mkdir ../publish
          cp ./*.tar.gz ./*.deb ./*.oci.tar ../publish
          cd ../publish
          sha256sum weir* >SHA256SUMS.${{ matrix.architecture }}
      - uses: actions/upload-artifact@v7
        with:
          name: release-${{ matrix.architecture }}
          path: target/publish
          if-no-files-found: error

  # Only this job can write to the registry, and the only code of the repository that it runs is publish.sh.
  image:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: read
      packages: write
    # The script reads a tag before it moves it, so two releases must not run it at the same time.
    concurrency: release-image
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          sparse-checkout: deploy/image
      - uses: actions/download-artifact@v8
        with:
          pattern: release-*
          merge-multiple: true
          path: artifacts
      - name: Push the image for both architectures
        working-directory: artifacts
        env:
          TOKEN: ${{ github.token }}
        run: |
          sha256sum --check SHA256SUMS.*
          ../deploy/image/publish.sh "ghcr.io/$GITHUB_REPOSITORY_OWNER/weir" "$GITHUB_ACTOR" \
            "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" ./*.oci.tar <<<"$TOKEN"

  # Only this job can write to the repository, and it runs none of the repository's code.
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: release-*
          merge-multiple: true
      - name: Publish the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          cat SHA256SUMS.* >SHA256SUMS
          sha256sum --check SHA256SUMS
          options=(--verify-tag --generate-notes --title "Weir ${GITHUB_REF_NAME#v}")
          if [[ $GITHUB_REF_NAME == *-* ]]; then
            options+=(--prerelease)
          fi
          gh release create "$GITHUB_REF_NAME" "${options[@]}" weir* SHA256SUMS
