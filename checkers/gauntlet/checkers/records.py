"""`Run` and `load` of release 00ec67c."""

from gauntlet.checkers import aliases

__getattr__ = aliases.exports(__name__)
