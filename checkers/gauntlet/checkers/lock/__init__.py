"""Checks the guarantees of etcd's locks, and remarks on behavior that users often assume but etcd does not
guarantee.
"""

from gauntlet.checkers import aliases

__getattr__ = aliases.exports(__name__)
