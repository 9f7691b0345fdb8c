"""What etcd promises, and whether a history kept to it."""

from gauntlet.checkers import aliases
from gauntlet.checkers.check import Check
from gauntlet.checkers.guarantees import Finding, Tally
from gauntlet.checkers.run import Run
from gauntlet.checkers.verdict import CheckResult

__all__ = ["Check", "CheckResult", "Finding", "Run", "Tally"]
__getattr__ = aliases.exports(__name__)
