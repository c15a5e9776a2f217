name: Packages

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install --yes dpkg-dev jq python3-venv
      - run: packaging/build --arch x86_64 --arch aarch64
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/dist
