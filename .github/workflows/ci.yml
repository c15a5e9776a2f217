name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The stages install Debian packages, and some tests need mounts and loop devices.
    container:
      image: rust:1.100-bookworm
      options: --privileged --volume /dev:/dev
    steps:
      - uses: actions/checkout@v4
        with:
          # The compatibility checks build earlier releases.
          fetch-depth: 0
      - uses: actions/setup-go@v5
        with:
          go-version-file: tests/interop/go/go.mod
          cache: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v2
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - run: .ci/run
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs
          path: target/ci/logs
