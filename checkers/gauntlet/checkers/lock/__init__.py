"""What etcd promises to those who hold a lock, and what they only assume."""

from gauntlet.checkers import aliases

__getattr__ = aliases.exports(__name__)
