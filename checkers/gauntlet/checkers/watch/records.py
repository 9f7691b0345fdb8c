"""Re-exports watchers and their file functions, for programs that were written for release 00ec67c."""

from gauntlet.checkers import aliases

__getattr__ = aliases.exports(__name__)
