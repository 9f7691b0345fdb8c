"""Runs real etcd as a member of a simulated cluster.

The Go side of this is in the harness's targets/instrumented_etcd.
"""
