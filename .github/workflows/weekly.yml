name: Weekly
on:
  schedule:
    - cron: "0 3 * * 1"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  all:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
      # .ci/stack needs both. The last is the default, which all other steps use.
      - uses: actions/setup-python@v5
        with:
          python-version: |
            3.15
            3.11
      - uses: ./.github/actions/gate
        with:
          option: --all
  seeds:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
      - name: Choose other seeds for each week
        run: |
          seeds() { echo "$1=$((GITHUB_RUN_NUMBER * $2)):$((GITHUB_RUN_NUMBER * $2 + $2))" | tee -a "$GITHUB_ENV"; }
          seeds SHARDFEED_TEST_WRITES 20
          seeds SHARDFEED_TEST_STREAMS 100
          seeds SHARDFEED_TEST_METAMORPHIC 10
          seeds SHARDFEED_CHAINS 1000
      - uses: ./.github/actions/gate
  fuzz:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26.x"
          check-latest: true
      - run: .ci/fuzz
      - if: failure()
        run: git ls-files --others -z | xargs -0 -r tail -v -n +1
