name: Nightly

on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    name: ${{ matrix.command }}
    strategy:
      fail-fast: false
      matrix:
        command:
          - .ci/run --all
          - make fuzz FUZZTIME=2m
          - make upgrade-test
          - make vulncheck
    runs-on: ubuntu-latest
    container:
      image: golang:1.27-bookworm
      options: --init
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # upgrade-test builds the last release from the history
      - uses: ./.github/actions/setup
      - run: ${{ matrix.command }}
      - name: Keep the input that made a fuzz test fail
        if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: fuzz-inputs-${{ strategy.job-index }}
          path: "**/testdata/fuzz"
          if-no-files-found: ignore
