"""A run's diagnosis as a hunt needs it: as a symptom to group runs by, and with the faults that led to it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from gauntlet.checkers.explain.diagnosis import Diagnosis
from gauntlet.checkers.explain.last_fault import LOOK_BACK
from gauntlet.harness.hunt.symptoms import DAMAGE, Symptom
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import members_of

Line = Mapping[str, Any]


def symptom_of(diagnosis: Diagnosis, run: RunDirectory) -> Symptom | None:
    """Two bugs can do the same harm, so what the member was doing at its last fault is a part of the symptom.
    Returns None where the checks have a name for it already."""
    fault, hashes = diagnosis.last_fault, members_of(run).hashes
    if diagnosis.harm is None:
        return None
    if fault and fault.restarts:
        return Symptom(DAMAGE, f"a member {diagnosis.harm} after a crash", call=str(fault.activity or ""))
    return None if hashes and hashes.equal is False else Symptom(DAMAGE, f"a member {diagnosis.harm}")


def window(diagnosis: Diagnosis, run: RunDirectory, lines: Sequence[Line]) -> tuple[int, int]:
    """Returns the time that led to the first damage, in ns: from the episode of the last fault until the
    damage showed. lines: of the history."""
    members = members_of(run)
    end = max((line.get("return_ns") or line.get("at_ns") or 0 for line in lines), default=0)
    at_ns = diagnosis.at_ns or next((death.at_ns for death in members.died), end)
    cause = diagnosis.last_fault.start_ns if diagnosis.harm and diagnosis.last_fault else at_ns
    begun = [played.start_ns for played in members.episodes if played.start_ns <= cause]
    return begun[-1] if begun else min(cause, at_ns - LOOK_BACK), at_ns
