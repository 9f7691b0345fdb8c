"""What etcd promises to those who watch, and whether they got it."""

from gauntlet.checkers import aliases

__getattr__ = aliases.exports(__name__)
