"""Advice for a service that exits when it loses its session, and leaves the rest to its supervisor."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from typing import Final

from gauntlet.harness.faults.outages import OUTAGES
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.schema import Exit, FaultRecord

LOOP: Final = ("sh", "-c", 'while :; do "$@"; sleep 1; done', "sh")


def restart_advice(command: Sequence[str]) -> str:
    return (
        "If it exits on purpose when it loses its session, restart it as a supervisor would:"
        f" -- {shlex.join([*LOOP, *command])}"
    )


def exit_hints(plan: Plan, exits: Sequence[Exit], faults: Sequence[FaultRecord]) -> Iterator[str]:
    """Yields advice on the first copy that failed, unless it did so before any fault."""
    failed = [end for end in exits if end.failed and end.process in plan.copy_names]
    if not failed:
        return
    end = min(failed, key=lambda end: end.at_ns)
    before = [fault for fault in faults if fault.start_ns <= end.at_ns and not fault.evidence.refused]
    if not before:
        return
    name = max(before, key=lambda fault: fault.start_ns).name
    yield f"{end.process} exited after {name} began. {restart_advice(plan.redacted().application)}"
    if name in (kind.name() for kind in OUTAGES) and not (plan.phases or name in plan.faults):
        yield f"If it need not survive so long an outage, add {name} to --left-out"
