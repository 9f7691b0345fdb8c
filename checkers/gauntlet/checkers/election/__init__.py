"""What etcd promises to those who campaign, lead and observe."""

from gauntlet.checkers import legacy

__getattr__ = legacy.exports(__name__)
