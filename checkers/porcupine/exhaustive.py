"""A brute-force linearizability check, which independently confirms that a small history fails.

It uses no layers, no intervals and nothing else that the main search knows about a model. Starting from the
initial state, it collects every configuration that can be reached by placing one more operation, until all
operations that returned are placed.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any

from porcupine.footprint import Footprint
from porcupine.history import Operation
from porcupine.model import Model, OneOf, Rejected

LIMIT = 50_000  # configurations
MEMORY = 128 << 20  # bytes of states


def has_order(operations: Sequence[Operation], model: Model[Any], limit: int = LIMIT) -> bool | None:
    """Returns whether the model accepts any order that real time allows, or None if there are too many."""
    ends: list[tuple[int, int]] = []
    called: list[tuple[int, Operation]] = []
    needed = 0
    for number, operation in enumerate(operations):
        if operation.is_ok or operation.is_unknown:
            called.append((1 << number, operation))
        if operation.is_ok and operation.return_time_ns is not None:
            ends.append((1 << number, operation.return_time_ns))
            needed |= 1 << number
    start: tuple[int, Hashable] = (0, model.init())
    reached, work, footprint = {start}, [start], Footprint()
    while work:
        placed, state = work.pop()
        if placed & needed == needed:
            return True
        until = min(end for bit, end in ends if not placed & bit)
        for bit, operation in called:
            if placed & bit or operation.call_time_ns > until:
                continue
            answer = model.step(state, operation)
            if isinstance(answer, Rejected):
                continue
            for after in answer.states if isinstance(answer, OneOf) else (answer,):
                following = (placed | bit, after)
                if following not in reached:
                    footprint.add(after, state)
                    reached.add(following)
                    work.append(following)
        if len(reached) > limit or footprint.bytes > MEMORY:
            return None
    return False
