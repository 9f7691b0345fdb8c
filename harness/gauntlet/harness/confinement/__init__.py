"""Keeps Gauntlet to its own keys and leases on a cluster that it did not start.

`terms` says what a user allows, and `guard` decides on each request. `channel` puts the guard where requests
leave. `claim` takes a prefix for one run and gives it back, and `cleanup` removes what is below one.
"""
