"""Ready-made pytest suites for the CI of projects that build or operate etcd or an etcd-compatible store.

    pytest --pyargs gauntlet.workloads.suites --gauntlet-target etcd:/path/to/etcd --gauntlet-suite standard

Runs are kept in gauntlet-runs, with a page that links their reports.
See "Suites and CI jobs" in the manual.
"""
