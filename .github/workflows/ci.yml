name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  gate:
    strategy:
      fail-fast: false
      matrix:
        part: [frameworks, python, go, platforms, race, lint]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/gate
        with:
          option: ${{ matrix.part }}
  readme:
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, windows-2025]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27.x"
          check-latest: true
      - run: go run ./cmd/shardfeed train
      - run: go test ./...
      - if: runner.os == 'Windows'
        uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - if: runner.os == 'Windows'
        shell: bash
        run: |
          pip install -c python/tests/requirements.txt ./python torch torchvision
          mkdir "$RUNNER_TEMP/empty" && cd "$RUNNER_TEMP/empty"
          python "$GITHUB_WORKSPACE/python/tests/windows/installed_on_windows.py"
  machines:
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27.x"
          check-latest: true
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - if: runner.os == 'macOS'
        run: brew install jpeg-turbo libdeflate webp
      - if: runner.os == 'Linux'
        run: sudo apt-get update && sudo apt-get install -y libturbojpeg libdeflate0 libwebp7
      - run: go test -short ./sampler ./batch ./loader ./pipeline ./internal/engine ./internal/images/... ./shards/images/... ./cmd/shardfeed/internal/feed/...
      - run: pip install -c python/tests/requirements.txt ./python cloudpickle pillow pyarrow pytest pytest-timeout safetensors torch torchvision
      # This job omits datasets, JAX and the storage emulators. With CI set, their tests would fail instead of skipping.
      - run: env -u CI python -m pytest -q test_loader.py package/test_portable.py loader/test_{dataset,samplers}.py stream/test_stream.py images/test_native_differential.py compat deferred/test_differential.py
        working-directory: python/tests
