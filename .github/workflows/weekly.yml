name: Weekly
on:
  schedule:
    - cron: "0 3 * * 1"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  seeds:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
      - name: Choose other seeds for each week
        run: |
          seeds() { echo "$1=$((GITHUB_RUN_NUMBER * $2)):$((GITHUB_RUN_NUMBER * $2 + $2))" | tee -a "$GITHUB_ENV"; }
          seeds SHARDFEED_TEST_WRITES 20
          seeds SHARDFEED_TEST_STREAMS 100
          seeds SHARDFEED_TEST_METAMORPHIC 10
          seeds SHARDFEED_TEST_COMBINATIONS 20000
          seeds SHARDFEED_CHAINS 1000
          echo SHARDFEED_TEST_NIGHTLY=1 >>"$GITHUB_ENV" # or the gate would run only the first few of these seeds
      - uses: ./.github/actions/gate
  fuzz:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27.x"
          check-latest: true
      - run: .ci/fuzz
      - if: failure()
        run: git ls-files --others -z | xargs -0 -r tail -v -n +1
