name: Set up
description: Installs Python and Go, and restores what earlier jobs have built with Go.
inputs:
  tier:
    description: Each tier has a cache of its own, because the nightly tier builds more programs.
    required: true
  go:
    description: Another version of Go than the usual one, such as stable.
    required: false
runs:
  using: composite
  steps:
    - uses: actions/setup-python@v6
      with:
        python-version-file: .python-version
    - uses: actions/setup-go@v6
      id: go
      with:
        go-version: ${{ inputs.go || '1.27' }}
        cache: false # its key is one go.sum, and etcd and Toxiproxy are not in any of ours
    - uses: actions/cache@v5
      with:
        path: |
          ~/.cache/gauntlet
          ~/.cache/go-build
          ~/go/pkg/mod
        key: >-
          ${{ inputs.tier }}-${{ runner.arch }}-${{ steps.go.outputs.go-version }}-${{
          hashFiles('.ci/run', '**/go.sum', 'harness/gauntlet/harness/tools/build_upstream_programs.py',
          'harness/gauntlet/harness/targets/instrumented_etcd/**') }}
