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
