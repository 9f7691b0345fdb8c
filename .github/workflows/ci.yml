name: ci
on:
  push:
  pull_request:
  workflow_dispatch:
  schedule:
    - cron: "0 2 * * *"
permissions:
  contents: read
jobs:
  tests:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/set-up
        with:
          tier: integration
      - name: The first two tiers
        run: .ci/run
  macos:
    if: github.event_name != 'schedule'
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: pip install -e '.[dev]'
      - run: gauntlet tools install etcd@3.7.4
        env:
          GAUNTLET_MIRROR: https://github.com
      - name: The tests that Linux runs on an imitation of macOS
        run: pytest tests/harness/platforms/test_macos.py tests/tools/test_without_linux.py
  nightly:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25]
        include:
          - shard: 1 # the next releases of etcd and Toxiproxy
            go: stable
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/set-up
        with:
          tier: nightly
          go: ${{ matrix.go }}
      - name: One shard of the nightly tier
        run: .ci/run nightly ${{ matrix.shard }}
        env:
          GAUNTLET_JOBS: 4
