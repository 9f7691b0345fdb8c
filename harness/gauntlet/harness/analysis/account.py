"""What became of each fault that the user asked for, by name, in an episode or in a schedule file."""

from __future__ import annotations

from collections.abc import Sequence

from gauntlet.harness.records.schema import FaultOutcome, FaultRecord, RequestedFault
from msgspec.structs import replace


def account(requests: Sequence[RequestedFault], faults: Sequence[FaultRecord]) -> list[RequestedFault]:
    """Returns the requests with their outcomes. A fault that had several turns gets its best one."""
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
