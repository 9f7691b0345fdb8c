"""Aliases for programs written for release 00ec67c, which read and write calls as history lines of format
1.
"""

from gauntlet.checkers import aliases

__getattr__ = aliases.exports(__name__)
