"""What etcd promises to those who watch, and whether they got it."""

from gauntlet.checkers import legacy

__getattr__ = legacy.exports(__name__)
