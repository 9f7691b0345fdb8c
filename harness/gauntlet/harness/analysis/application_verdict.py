"""The verdict on a run with a user's application, in three parts: the store, the application's use of the
store, and the application's exit code.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from typing import Final

from gauntlet.checkers.properties import APPLICATION as APPLICATION
from gauntlet.checkers.verdict import CheckResult, overall
from gauntlet.harness.application.process import restart_advice
from gauntlet.harness.faults.kinds.long_application_outages import OUTAGES
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.schema import Ending, Exit, FaultRecord, Part, Parts
from porcupine.search import Verdict

COMMAND_FAILED: Final = 4  # the exit code where nothing else is invalid


def parts(checks: Sequence[CheckResult], required: Container[str], exits: Sequence[Exit]) -> Parts:
    of_store = [each for each in checks if each.name != APPLICATION]
    store = Part(overall(of_store, required), "no guarantee was violated")
    if store.verdict is not Verdict.VALID:
        counted = (each for each in of_store if each.exercised or each.name in required)
        store.summary = f"see {', '.join(each.name for each in counted if each.verdict is store.verdict)}"
    use = next(each for each in checks if each.name == APPLICATION)
    return Parts(store, Part(use.verdict, use.summary), _command(exits))


def _command(exits: Sequence[Exit]) -> Part | None:
    """Returns the verdict on how the application's processes exited, or None if there are no exits.

    Only a process that exits by itself can fail, because programs exit with all kinds of codes on SIGTERM.
    """
    if failed := [each for each in exits if each.failed]:
        return Part(Verdict.INVALID, "; ".join(map(str, failed)))
    ends = [str(each) for each in exits if each.ending is not Ending.KILLED]
    return Part(Verdict.VALID, "; ".join(ends)) if exits else None


def exit_hints(plan: Plan, exits: Sequence[Exit], faults: Sequence[FaultRecord]) -> Iterator[str]:
    """Yields advice about the first application process that failed, unless it failed before any fault."""
    failed = [end for end in exits if end.failed and end.process in plan.copy_names]
    if not failed:
        return
    end = min(failed, key=lambda end: end.at_ns)
    before = [fault for fault in faults if fault.start_ns <= end.at_ns and not fault.evidence.refused]
    if not before:
        return
    name = max(before, key=lambda fault: fault.start_ns).name
    yield f"{end.process} exited after {name} began. {restart_advice(plan.redacted().application)}"
    if name in (kind.name() for kind in OUTAGES) and not plan.phases:
        yield f"If it need not survive so long an outage, add {name} to --left-out"
