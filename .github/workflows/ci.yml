name: CI

on:
  push:
    branches: [main]
  pull_request:
  # Weekly and by hand, the suites of a release run too.
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

env:
  # Pinned here, because a rust-toolchain.toml would break machines that cannot download toolchains.
  RUSTUP_TOOLCHAIN: 1.95.0
  # For clippy on the BPF programs. Tests and packages use the object in ebpf/prebuilt.
  ORCH_NIGHTLY: nightly-2026-04-10
  CARGO_INCREMENTAL: 0

jobs:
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
          # The upgrade tests build earlier releases from the history.
          fetch-depth: 0
      - uses: ./.github/actions/rust
      - uses: mamba-org/setup-micromamba@v2
      - run: sudo -E env "PATH=$PATH" cargo xtask release

  # Programs can need the glibc that they were built with, and the runner's is too new.
  packages:
    if: github.event_name != 'pull_request'
    runs-on: ubuntu-24.04
    container: rust:1.95.0-bookworm
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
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
