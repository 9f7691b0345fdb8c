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
          python-version: "3.13"
      - run: pip install -e '.[dev]'
      - run: gauntlet tools install etcd@3.7.4
        env:
          GAUNTLET_MIRROR: https://github.com
      - name: The tests that Linux runs on an imitation of macOS
        run: pytest tests/harness/platforms/test_macos.py tests/tools/test_without_linux.py
  nightly:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        part: [mutants, simulation, harness, node, checkers, alone, clients, packages]
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/set-up
        with:
          tier: nightly
      - name: One part of the nightly tier
        run: .ci/run nightly ${{ matrix.part }}
        env:
          GAUNTLET_JOBS: 4
