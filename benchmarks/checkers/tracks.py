"""The histories of the benchmark that are simulated from a seed."""

from __future__ import annotations

import heapq
import random

from porcupine import History, Operation, Outcome


def simulate(seed: int, count: int, *, clients: int = 10, values: int = 5, unknown: float = 0.01) -> History:
    """A correct compare-and-swap register: every operation takes effect at one moment after its call.

    Operations of unknown outcome are writes and swaps; three in ten never happen, and some happen long after
    their client has gone.
    """
    rng = random.Random(f"{seed}:register")
    register: object = None
    operations: list[Operation] = []
    events: list[tuple[int, int, bool, int]] = []  # (time, tie, takes effect, operation or client)
    ties = iter(range(10 * count + 10 * clients))
    for client in range(clients):
        heapq.heappush(events, (rng.randint(0, 1000), next(ties), False, client))
    names = clients
    while events:
        now, _, effect, subject = heapq.heappop(events)
        if effect:
            register = _take_effect(operations[subject], register)
            continue
        if len(operations) == count:
            continue
        lost = rng.random() < unknown
        value = rng.randrange(values)
        guess = rng.randrange(values)
        name = rng.choices(("read", "write", "cas"), (0, 6, 4) if lost else (5, 2, 3))[0]
        call = {"read": ("read",), "write": ("write", value), "cas": ("cas", guess, value)}[name]
        took = 1 + int(rng.expovariate(1 / 1000))
        outcome = Outcome.UNKNOWN if lost else Outcome.OK
        operation = Operation(
            subject, call, now, None if lost else now + took, outcome, None, len(operations)
        )
        operations.append(operation)
        at = now + (rng.choice((took // 2, 20 * took, 200 * took)) if lost else rng.randint(0, took))
        if not lost or rng.random() < 0.7:
            heapq.heappush(events, (at, next(ties), True, operation.id))
        if lost:
            subject, names = names, names + 1
        heapq.heappush(events, (now + took + rng.randint(0, 100), next(ties), False, subject))
    return History(operations)


def _take_effect(operation: Operation, register: object) -> object:
    assert isinstance(operation.call, tuple)
    match operation.call:
        case ("write", value):
            return value
        case ("cas", expected, value):
            if operation.is_ok:
                operation.response = register == expected
            return value if register == expected else register
    operation.response = register
    return register
