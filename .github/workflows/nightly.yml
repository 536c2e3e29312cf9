name: Nightly
on:
  schedule:
    - cron: "0 3 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  all:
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
          option: --nightly
