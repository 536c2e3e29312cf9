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
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27.x"
          check-latest: true
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v2
      - run: sudo apt-get update && sudo apt-get install -y qemu-user libc6-arm64-cross
      - run: python3 -m release
        env:
          QEMU_LD_PREFIX: /usr/aarch64-linux-gnu
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist/
  wheels:
    needs: files
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, macos-15-intel, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: dist
      - name: Use this machine's wheel outside the clone
        working-directory: ${{ runner.temp }}
        run: |
          python -m venv venv
          venv/bin/pip install numpy cloudpickle
          venv/bin/pip install --no-index --only-binary :all: --find-links "$GITHUB_WORKSPACE/dist/pypi" shardfeed
          venv/bin/shardfeed doctor --need turbojpeg,deflate,webp
          mkdir empty && cd empty
          ../venv/bin/python "$GITHUB_WORKSPACE/python/tests/installed.py"
