"""What etcd promises to those who campaign, lead and observe."""

from gauntlet.checkers import aliases

__getattr__ = aliases.exports(__name__)
