"""What etcd promises to those who hold a lock, and what they only assume."""

from gauntlet.checkers import legacy

__getattr__ = legacy.exports(__name__)
