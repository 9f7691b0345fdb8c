"""Confines Gauntlet to its own keys and leases on a cluster that it did not start.

A run's `Terms` say what the user allows, and `request_allow_list` permits or blocks each request.
`guarded_channel` applies the guard to outgoing requests. `claim` reserves a key prefix for one run and
releases it. It uses `write_budget` to stay below the quota, `run_marker` so that the run can be found after a
kill, and `cleanup` to remove keys and leases.
"""
