"""Checks etcd's guarantees about leases."""

from gauntlet.checkers import aliases

__getattr__ = aliases.exports(__name__)
