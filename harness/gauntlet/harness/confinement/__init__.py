"""Confines Gauntlet to its own keys and leases on a cluster that it did not start.

A run's `Terms` say what the user allows, and `request_allow_list` permits or blocks each request.
`guarded_channel` applies the guard to outgoing requests. `claim` reserves a key prefix for one run and
releases it. It uses `storage_quota_budget` to stay below the quota, `run_marker_key` so that the run can be
found after a kill, and `delete_keys_and_leases` to remove keys and leases.
"""
