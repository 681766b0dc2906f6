name: CI

on:
  push:
    branches: [main]
    # A version tag publishes a release.
    tags: ["v[0-9]*"]
  pull_request:
  # Weekly and by hand, the suites of a release run too.
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

env:
  # Pinned here, because a rust-toolchain.toml would break machines that cannot download toolchains.
  RUSTUP_TOOLCHAIN: 1.100.1
  # For clippy on the BPF programs. Tests and packages use the object in ebpf/prebuilt.
  ORCH_NIGHTLY: nightly-2026-04-10
  CARGO_INCREMENTAL: 0

jobs:
  version:
    if: github.event_name == 'push' && github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v4
      - run: |
          version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::the tag is $GITHUB_REF_NAME, but Cargo.toml has $version: tag this commit as v$version"
            exit 1
          fi

  unprivileged:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/rust
      - run: cargo fetch --locked
      - run: cargo xtask test

  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/rust
      - run: cargo install cargo-deny --version 0.19.0 --locked
      - run: cargo deny check

  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        part: ["", slow]
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/rust
      - uses: mamba-org/setup-micromamba@v2
      - run: sudo -E env "PATH=$PATH" .ci/run ${{ matrix.part }}

  release:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade test builds the last release from the history.
          fetch-depth: 0
      - uses: ./.github/actions/rust
      - uses: mamba-org/setup-micromamba@v2
      - run: sudo -E env "PATH=$PATH" cargo xtask release

  # Programs can need the glibc that they were built with, and the runner's is too new.
  packages:
    if: github.event_name != 'pull_request'
    runs-on: ubuntu-24.04
    container: rust:1.100.1-bookworm
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/release-url
      - run: cargo xtask package --arch amd64
      - run: cargo xtask package --arch arm64
      - run: sha256sum -- *.deb *.tar.gz >SHA256SUMS
        working-directory: target/package
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/package

  install:
    needs: packages
    strategy:
      matrix:
        image: ["debian:12", "ubuntu:22.04"]
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    container: ${{ matrix.image }}
    timeout-minutes: 10
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
      - run: |
          arch=$(dpkg --print-architecture)
          apt-get install --yes --no-install-recommends ./orchd_*_"$arch".deb
          orchd --version
          tar -xzf orchctl_*_linux_"$arch".tar.gz
          ./orchctl --version

  # xtask needs Linux, so this repacks the Linux client's archive, which has the licences.
  macos:
    needs: packages
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/rust
      - uses: ./.github/actions/release-url
      - uses: actions/download-artifact@v4
        with:
          name: packages
          path: target/package
      - run: |
          rustup target add x86_64-apple-darwin
          cargo build --locked --release --package orchctl --target aarch64-apple-darwin --target x86_64-apple-darwin
      - working-directory: target/package
        run: |
          linux=$(echo orchctl_*_linux_arm64.tar.gz)
          tar -xzf "$linux" LICENSE LICENSE.libraries
          lipo -create -output orchctl ../*-apple-darwin/release/orchctl
          ./orchctl --version
          tar -czf "${linux/linux_arm64/macos}" orchctl LICENSE LICENSE.libraries
      - uses: actions/upload-artifact@v4
        with:
          name: macos-client
          path: target/package/orchctl_*_macos.tar.gz

  site:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/rust
      - uses: mamba-org/setup-micromamba@v2
      - run: cargo xtask site
      - uses: actions/upload-pages-artifact@v3
        with:
          path: target/site

  # Only the next two jobs may write, and they run none of the repository's code.
  publish:
    # Without a tag, `version` is skipped, and so is this job.
    needs: [version, unprivileged, dependencies, test, install, macos, site]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
      - uses: actions/download-artifact@v4
        with:
          name: macos-client
      - run: |
          sha256sum --check SHA256SUMS
          sha256sum -- *.deb *.tar.gz >SHA256SUMS
      - env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          changelog="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md"
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "orchd ${GITHUB_REF_NAME#v}" \
            --notes "Read the [changelog]($changelog) before you upgrade." ./*.deb ./*.tar.gz SHA256SUMS

  publish-site:
    needs: publish
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      pages: write
      id-token: write
    concurrency: pages
    environment:
      name: github-pages
      url: ${{ steps.pages.outputs.page_url }}
    steps:
      - id: pages
        uses: actions/deploy-pages@v4
