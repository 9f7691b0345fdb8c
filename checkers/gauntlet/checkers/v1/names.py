"""Names of checks that are accepted and not listed."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, Final

from gauntlet.checkers.etcd.check import check_etcd
from gauntlet.checkers.history import Run
from gauntlet.checkers.v1.linearizable import check_linearizable
from gauntlet.checkers.v1.register import TAG
from gauntlet.checkers.v1.revisions import check_revisions
from gauntlet.checkers.verdict import CheckResult

ALIASES: Final = {"sets": "set", "counters": "counter", "queues": "queue"}
REGISTER_CHECKS: Final = {"linearizable": check_linearizable, "revisions": check_revisions}


def as_registers(run: Run) -> Run | None:
    """The run with its register operations as they were recorded; None if it has other calls."""
    if not all(TAG in each.tags for each in run.history):
        return None
    recorded = []
    for operation in run.history:
        pair: Any = operation.tags[TAG]
        recorded.append(replace(operation, call=pair[0], response=pair[1]))
    return replace(run, history=recorded)


def check_registers(name: str, run: Run) -> CheckResult:
    """One of `REGISTER_CHECKS`. A history with other calls gets the check `etcd`, which implies both."""
    registers = as_registers(run)
    return replace(check_etcd(run), name=name) if registers is None else REGISTER_CHECKS[name](registers)
