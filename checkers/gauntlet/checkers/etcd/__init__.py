"""etcd's requests, responses and watches as plain values, and in words."""

from gauntlet.checkers import aliases

__getattr__ = aliases.exports(__name__)
