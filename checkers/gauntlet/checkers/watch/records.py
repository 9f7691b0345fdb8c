"""Watchers and their files, for programs for release 00ec67c."""

from gauntlet.checkers import aliases

__getattr__ = aliases.exports(__name__)
