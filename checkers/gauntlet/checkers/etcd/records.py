"""Calls as lines of format 1, for programs for release 00ec67c."""

from gauntlet.checkers import aliases

__getattr__ = aliases.exports(__name__)
