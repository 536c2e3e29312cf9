name: Nightly
on:
  schedule:
    - cron: "0 3 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  all:
    strategy:
      fail-fast: false
      matrix:
        go: ["1.26.x", "1.27.x"]
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v4
      # .ci/stack needs this version. The gate action installs the default Python.
      - uses: actions/setup-python@v5
        with:
          python-version: "3.15"
      # It installs gcsfuse.
      - uses: mamba-org/setup-micromamba@v2
      - uses: ./.github/actions/gate
        with:
          go-version: ${{ matrix.go }}
          option: --nightly
