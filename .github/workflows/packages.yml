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
    # The program runs on systems whose C library is at least as new as that of this image.
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install --yes dpkg-dev jq
      - run: packaging/build
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/dist
