"""Maps check names to their implementations, for histories saved in Gauntlet's old file format (format 1)
where those need different ones. Of these names, only `etcd` is listed in the help.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any, Final

from gauntlet.checkers.compat.format1.linearizable import check_linearizable
from gauntlet.checkers.compat.format1.register import TAG
from gauntlet.checkers.compat.format1.revisions import check_revisions
from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.run import Run
from gauntlet.checkers.store.check import check_etcd
from gauntlet.checkers.verdict import CheckResult

ALIASES: Final = {"sets": "set", "counters": "counter", "queues": "queue"}
REGISTER_CHECKS: Final = {"linearizable": check_linearizable, "revisions": check_revisions}


def _store(run: Run, tally: Tally) -> CheckResult:
    if not (run.history and "op" in run.history[0].tags):
        return check_etcd.body(run, tally)
    from gauntlet.checkers.compat.format1.store import search_store  # large, and of no use to other histories

    return search_store(run)


check_store = replace(check_etcd, body=_store)


def as_registers(run: Run) -> Run | None:
    """Returns a copy of the run with its register operations in their recorded form (get, put, delete, cas),
    or None if the run has other calls.
    """
    if not all(TAG in each.tags for each in run.history):
        return None
    recorded = []
    for operation in run.history:
        pair: Any = operation.tags[TAG]
        recorded.append(replace(operation, call=pair[0], response=pair[1]))
    return replace(run, history=recorded)


def check_registers(name: str, run: Run, _tally: Tally) -> CheckResult:
    """Runs the register check `name` ("linearizable" or "revisions") on a history in the old file format.

    A history with calls other than register operations gets the whole-store check `etcd` instead, which
    implies both register checks.
    """
    registers = as_registers(run)
    return replace(check_store(run), name=name) if registers is None else REGISTER_CHECKS[name](registers)
