"""What etcd promises about leases, and whether it kept to it."""

from gauntlet.checkers import legacy

__getattr__ = legacy.exports(__name__)
