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
  CARGO_PROFILE_DEV_DEBUG: false

jobs:
  unprivileged:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/rust
      - run: cargo test --locked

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
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/package
