"""What etcd promises, and whether a history kept to it."""

from gauntlet.checkers import legacy
from gauntlet.checkers.check import Check
from gauntlet.checkers.guarantees import Finding, Tally
from gauntlet.checkers.history import Run
from gauntlet.checkers.verdict import CheckResult

__all__ = ["Check", "CheckResult", "Finding", "Run", "Tally"]
__getattr__ = legacy.exports(__name__)
