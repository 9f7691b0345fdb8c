# Runs the tests in chaos/ and one of Gauntlet's suites. The store is named in pyproject.toml.
name: etcd under faults
on:
  pull_request:
  workflow_dispatch:
  schedule:
    - cron: "0 3 * * *"
permissions:
  contents: read
jobs:
  gauntlet:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
          cache: pip
          cache-dependency-path: chaos/requirements.txt
      - name: Cache the programs that Gauntlet downloads or builds
        uses: actions/cache@v5
        with:
          path: ~/.cache/gauntlet
          # The key changes with the store, and with Gauntlet's version.
          key: gauntlet-${{ runner.os }}-${{ runner.arch }}-${{ hashFiles('pyproject.toml', 'chaos/requirements.txt', 'chaos/*.whl') }}
      - name: Install strace, for the disk faults
        run: command -v strace || { sudo apt-get update && sudo apt-get install -y strace; }
      - name: Install Gauntlet
        run: pip install -r chaos/requirements.txt
      # If the target is your own program or image, build it here.
      - name: Run the tests
        run: |
          if [ "$GITHUB_EVENT_NAME" = schedule ]; then suite=standard; else suite=smoke; fi
          # These tests mostly wait, so three run at a time. Remove -n if they share one cluster.
          pytest -c chaos/pytest.ini ./chaos -n 3 --junitxml chaos/runs/junit.xml || failed=yes
          pytest -c chaos/pytest.ini --pyargs gauntlet.workloads.suites \
            --gauntlet-suite "$suite" --junitxml chaos/runs/junit-suite.xml
          test -z "$failed"
      - name: Write the job summary
        if: ${{ !cancelled() }}
        run: |
          { echo '```text'; gauntlet runs chaos/runs; echo '```'; } >> "$GITHUB_STEP_SUMMARY"
      - name: Keep the reports
        if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: gauntlet-runs
          path: chaos/runs
