name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  gate:
    runs-on: ubuntu-latest
    timeout-minutes: 90 # the gate takes up to 60 with empty caches
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/gate
  machines:
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-latest, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26.x"
          check-latest: true
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - if: runner.os == 'macOS'
        run: brew install jpeg-turbo libdeflate webp
      - if: runner.os == 'Linux'
        run: sudo apt-get update && sudo apt-get install -y libturbojpeg libdeflate0 libwebp7
      - run: go test -short ./sampler ./batch ./loader ./pipeline ./shards/images/... ./cmd/shardfeed/internal/feed/...
      - run: pip install -c python/tests/requirements.txt ./python cloudpickle pillow pyarrow pytest safetensors torch torchvision
      - run: python -m pytest -q test_{portable,dataset,loader,samplers,stream,native_differential}.py test_compat*.py deferred/test_differential.py
        working-directory: python/tests
