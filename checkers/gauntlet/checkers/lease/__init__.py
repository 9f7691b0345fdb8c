"""What etcd promises about leases, and whether it kept to it."""

from gauntlet.checkers import aliases

__getattr__ = aliases.exports(__name__)
