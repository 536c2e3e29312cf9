# Builds the files of a release, and keeps them as an artifact. It publishes nothing.
name: Release files
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
jobs:
  files:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26.x"
          check-latest: true
      - uses: mamba-org/setup-micromamba@v2
      - run: sudo apt-get update && sudo apt-get install -y qemu-user libc6-arm64-cross
      - run: python3 -m release
        env:
          QEMU_LD_PREFIX: /usr/aarch64-linux-gnu
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist/
