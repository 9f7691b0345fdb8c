# The documentation site: `mkdocs serve` shows it, `tox -e docs` builds it as CI does.
site_name: Gauntlet
site_description: Conformance and chaos tests for etcd and etcd-compatible stores
copyright: Apache-2.0
strict: true
use_directory_urls: false  # so that a built site also opens from the disk

# The pages at the top, but for the index, only lead on from paths that released commits print.
not_in_nav: /*.md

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
  - scripts/site_links.py

nav:
  - Start:
      - Overview: index.md
      - Tutorial: start/tutorial.md
      - start/installation.md
      - start/read-a-result.md
      - What a verdict means: start/verdicts.md
      - Troubleshooting: start/troubleshooting.md

  - Test:
      - test/test-a-cluster-in-ci.md
      - test/write-a-scenario.md
      - test/validate-a-running-cluster.md
      - test/break-a-deployed-cluster.md
      - test/kubernetes.md
      - test/test-a-service.md
      - test/test-your-store.md
      - test/test-an-etcd-patch.md
      - Check a saved history: test/histories.md
      - test/benchmark-two-versions.md

  - Hunt:
      - Hunt for bugs: search/hunt.md
      - Episodes: search/episodes.md
      - Use the simulated cluster: search/simulation.md
      - Simulate real etcd: search/simulated-etcd.md
      - search/soak-a-cluster.md

  - Extend:
      - extend/write-a-workload.md
      - extend/write-a-fault.md
      - extend/write-a-check.md
      - extend/write-a-target.md

  - Reference:
      - Command line: reference/cli.md
      - Settings: reference/settings.md
      - Runs: reference/runs.md
      - Targets: reference/targets.md
      - reference/external-clusters.md
      - Member settings: reference/member-settings.md
      - Workloads: reference/workloads.md
      - Faults: reference/faults.md
      - reference/judging.md
      - Properties: reference/properties.md
      - Guarantees: reference/guarantees.md
      - The search by values: reference/values.md
      - Allowances: reference/allowances.md
      - The audit: reference/audit.md
      - Transaction checks: reference/transactions.md
      - Applications: reference/applications.md
      - Recording an application: reference/recording.md
      - Conformance: reference/conformance.md
      - reference/benchmarks.md
      - pytest plugin: reference/pytest.md
      - reference/suites.md
      - Glossary: reference/glossary.md
      - Python API:
          - reference/python/index.md
          - reference/python/testing.md
          - reference/python/scenarios.md
          - reference/python/simulation.md
          - reference/python/workloads.md
          - reference/python/faults.md
          - reference/python/checks.md
          - reference/python/porcupine.md

  - Evidence:
      - Findings: evidence/findings.md
      - evidence/reproducers.md
      - evidence/detection.md
      - evidence/speed.md
      - Stores compared: evidence/matrix.md

  - The node:
      - node/run-the-node.md
      - How the node works: node/internals.md
      - node/design.md
      - Flags: node/flags.md
      - Metrics: node/metrics.md
      - Use the etcd client: node/ctl.md
      - Client commands: node/ctl-commands.md
      - Data files: node/utl.md
      - Browse a cluster: node/ui.md
      - Proxies: node/proxies.md
      - The v2 API: node/v2.md
      - Recover a member: node/recovery.md

  - Project:
      - Architecture: project/architecture.md
      - project/upgrading.md
      - project/upgrading-older.md
      - CHANGELOG.md
      - CONTRIBUTING.md
      - SECURITY.md
