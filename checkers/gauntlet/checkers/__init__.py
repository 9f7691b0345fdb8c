"""The checks that decide whether a recorded history satisfies etcd's guarantees."""

from typing import TYPE_CHECKING

from gauntlet.checkers import aliases

if TYPE_CHECKING:  # loaded on first use: a list of faults needs only `environment.effects`
    from gauntlet.checkers.check import Check
    from gauntlet.checkers.guarantees import Finding, Tally
    from gauntlet.checkers.run import Run
    from gauntlet.checkers.verdict import CheckResult

__all__ = ["Check", "CheckResult", "Finding", "Run", "Tally"]
__getattr__ = aliases.exports(__name__)
