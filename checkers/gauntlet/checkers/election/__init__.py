"""Checks the guarantees of etcd's election API for candidates, leaders and observers."""

from gauntlet.checkers import aliases

__getattr__ = aliases.exports(__name__)
