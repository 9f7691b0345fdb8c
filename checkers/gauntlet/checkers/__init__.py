"""The checks that decide whether a recorded history satisfies etcd's guarantees.

`gauntlet.checkers.history` decodes a history into the `Run` that every check gets. `apply` in registry.py
runs every check, whether built in or a user's. It supplies the known bugs, enforces the time budget, and
turns an exception into an unknown verdict of that check alone.

Checks can run in any order. What several of them need, such as `known_store`, is a function of the run that
the decorator `once` caches. The harness's own checks, which also need logs or hashes, get those through
`Checker.given`.
"""

from typing import TYPE_CHECKING

from gauntlet.checkers import aliases

if TYPE_CHECKING:  # loaded on first use: a list of faults needs only `environment.effects`
    from gauntlet.checkers.check import Check
    from gauntlet.checkers.guarantees import Finding, Tally
    from gauntlet.checkers.run import Run
    from gauntlet.checkers.verdict import CheckResult

__all__ = ["Check", "CheckResult", "Finding", "Run", "Tally"]
__getattr__ = aliases.exports(__name__)
