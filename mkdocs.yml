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
  - pymdownx.highlight
  - pymdownx.superfences
  - toc: { permalink: true, toc_depth: 3 }

plugins:
  - search

nav:
  - Start:
      - index.md

  - How-to:
      - Suites and CI jobs: ci.md
      - Hunt for bugs: hunt.md
      - Use the simulated cluster: simulation.md
      - Recover a member: recovery.md

  - Reference:
      - Targets: targets.md
      - Faults: faults.md
      - Guarantees: guarantees.md
      - Transaction checks: transactions.md
      - API coverage: coverage.md
      - Conformance: conformance.md
      - Flags: flags.md
      - Metrics: metrics.md
      - Data files: utl.md

  - Explanation:
      - Architecture: architecture.md
      - Upstream's tests on the node: upstream-tests.md
      - Speed of the node: performance.md
      - Speed of the checkers: checkers-benchmark.md

  - Findings: findings.md
