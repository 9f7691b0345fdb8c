# The documentation site: `mkdocs serve` shows it, `tox -e docs` builds it as CI does.
site_name: Gauntlet
site_description: Conformance and chaos tests for etcd and etcd-compatible stores
copyright: Apache-2.0
strict: true
use_directory_urls: false  # so that a built site also opens from the disk

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  favicon: assets/icon.svg
  font: false  # nothing is fetched from other hosts
  icon:
    logo: material/check-network-outline
  features:
    - content.code.copy
    - navigation.footer
    - navigation.sections
    - navigation.tabs
    - search.highlight
    - toc.follow
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: { icon: material/weather-night, name: Switch to dark mode }
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: { icon: material/weather-sunny, name: Switch to light mode }

markdown_extensions:
  - admonition
  - attr_list
  - md_in_html
  - pymdownx.betterem: { smart_enable: all }  # an asterisk after a word is a footnote mark
  - pymdownx.highlight
  - pymdownx.superfences
  - toc: { permalink: true, toc_depth: 3 }

extra_css:
  - assets/site.css

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [api, checkers, harness, simulation, workloads]
          options:
            docstring_style: null
            filters: ["!^_"]
            members_order: source
            merge_init_into_class: true
            show_attribute_values: false
            show_if_no_docstring: true
            show_root_heading: true
            show_signature_annotations: true
            show_source: false

hooks:
  - scripts/site_reference.py
  - scripts/site_links.py

nav:
  - Start:
      - Overview: index.md
      - Tutorial: tutorial.md
      - reference/installation.md
      - how-to/read-a-report.md
      - What a verdict means: explanation/verdicts.md

  - Test:
      - how-to/test-a-cluster-in-ci.md
      - Suites and CI jobs: ci.md
      - how-to/validate-a-running-cluster.md
      - how-to/test-a-service.md
      - how-to/test-your-store.md
      - how-to/test-an-etcd-patch.md
      - Check a saved history: histories.md
      - how-to/benchmark-two-versions.md

  - Search:
      - Hunt for bugs: hunt.md
      - Episodes: episodes.md
      - Use the simulated cluster: simulation.md
      - Simulate real etcd: simulated-etcd.md
      - how-to/soak-a-cluster.md

  - Extend:
      - how-to/write-a-workload.md
      - how-to/write-a-fault.md
      - how-to/write-a-check.md
      - Python API:
          - reference/python/index.md
          - reference/python/testing.md
          - reference/python/simulation.md
          - reference/python/workloads.md
          - reference/python/faults.md
          - reference/python/checks.md
          - reference/python/porcupine.md

  - Reference:
      - Command line: reference/cli.md
      - Runs and settings: reference/runs.md
      - Targets: targets.md
      - Workloads: reference/workloads.md
      - Faults: faults.md
      - Checks: reference/checks.md
      - Guarantees: guarantees.md
      - Transaction checks: transactions.md
      - Applications: reference/applications.md
      - Recording an application: reference/recording.md
      - Conformance: conformance.md
      - pytest plugin: reference/pytest.md

  - Evidence:
      - Findings: findings.md
      - API coverage: coverage.md
      - Stores compared: matrix.md
      - Benchmarks: benchmarks.md
      - Speed of the checkers: checkers-benchmark.md
      - Speed of the node: performance.md
      - Upstream's tests on the node: upstream-tests.md

  - The node:
      - how-to/run-the-node.md
      - How the node works: explanation/node.md
      - Flags: flags.md
      - Metrics: metrics.md
      - Use the etcd client: ctl.md
      - Client commands: reference/ctl.md
      - Data files: utl.md
      - Browse a cluster: ui.md
      - Proxies: proxies.md
      - The v2 API: v2.md
      - Recover a member: recovery.md

  - Project:
      - Architecture: architecture.md
      - upgrading.md
      - CHANGELOG.md
      - CONTRIBUTING.md
      - SECURITY.md
