"""Determines the outcome of each fault that the user requested: by name, in an episode or in a schedule
file.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from gauntlet.checkers.verdict import CheckResult
from gauntlet.harness.faults.declaration import declaration_of
from gauntlet.harness.faults.registry import BUILT_IN
from gauntlet.harness.records.schema import FaultOutcome, FaultRecord, RequestedFault
from msgspec.structs import replace

_PURPOSES = {kind.name(): purpose for kind in BUILT_IN if (purpose := declaration_of(kind).exists_for)}


def needed_checks(faults: Iterable[FaultRecord]) -> set[str]:
    """Returns the names of the checks that these faults need, because a fault's only purpose is to test one
    of the check's guarantees.
    """
    return {_PURPOSES[fault.name][0] for fault in faults if fault.name in _PURPOSES}


def discount_unjudged(faults: Iterable[FaultRecord], checked: Mapping[str, CheckResult]) -> bool:
    """Marks a fault as having had no effect if it exists to test one guarantee, and the checks' results in
    `checked` show that this guarantee was never judged. Returns whether there was such a fault.
    """
    found = False
    for fault in faults:
        if fault.carried or fault.name not in _PURPOSES or not fault.evidence.took_effect:
            continue
        check, guarantee = _PURPOSES[fault.name]
        guarantees = checked[check].details.get("guarantees", {}) if check in checked else {}
        if not guarantees.get(guarantee, {}).get("judged"):
            fault.evidence.took_effect, found = False, True
            fault.evidence.proof = f"it exists for the guarantee {check}.{guarantee}, which was not judged"
    return found


def account(requests: Sequence[RequestedFault], faults: Sequence[FaultRecord]) -> list[RequestedFault]:
    """Returns the requested faults with their outcomes. A fault that was scheduled several times gets its
    best outcome.
    """
    own = [fault for fault in faults if not fault.unplanned]
    return [_with_outcome(request, own) for request in requests]


def _with_outcome(request: RequestedFault, faults: Sequence[FaultRecord]) -> RequestedFault:
    turns = [
        fault.evidence for fault in faults if fault.name == request.name and request.id in ("", fault.id)
    ]
    if not turns:
        return replace(request, outcome=FaultOutcome.NOT_REACHED, reason="the run ended before its turn")
    if any(turn.took_effect for turn in turns):
        return replace(request, outcome=FaultOutcome.TOOK_EFFECT)
    if injected := [turn for turn in turns if not turn.refused]:
        return replace(
            request, outcome=FaultOutcome.NO_EFFECT, reason=injected[-1].error or injected[-1].proof
        )
    return replace(request, outcome=FaultOutcome.REFUSED, reason=turns[-1].refused)
