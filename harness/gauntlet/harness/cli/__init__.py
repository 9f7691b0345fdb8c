"""The command line."""

from gauntlet.harness.cli.root import call, main

__all__ = ["call", "main"]
