"""Keeps Gauntlet to its own keys and leases on a cluster that it did not start.

`terms` says what a user allows, and `guard` decides on each request. `channel` puts the guard where requests
leave. `claim` takes a prefix for one run and gives it back. It uses `room` to stay below the quota, `marker`
to be found after a kill, and `cleanup` to remove keys and leases.
"""
