"""A compatibility module that keeps `Run` and `load` importable from where release 00ec67c had them."""

from gauntlet.checkers import aliases

__getattr__ = aliases.exports(__name__)
