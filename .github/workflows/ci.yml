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
