"""Checks that watchers received what etcd's watch API guarantees."""

from gauntlet.checkers import aliases

__getattr__ = aliases.exports(__name__)
