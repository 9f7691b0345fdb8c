"""Queues of distinct elements are decided however many operations overlap."""

from __future__ import annotations

from collections import Counter, deque
from dataclasses import replace
from random import Random

import pytest
from gauntlet.checkers.history import Run
from gauntlet.checkers.objects.queue import check_queues
from porcupine import Budget, History, Operation, Outcome, Verdict, check
from porcupine.exhaustive import has_order
from porcupine.models import Queue
from porcupine.verify import verify


def served(draw: Random, count: int, slack: int, unknown: float) -> list[Operation]:
    """What a correct queue did, one operation a tick, called and returned up to `slack` ticks away."""
    queue: deque[int] = deque()
    operations = []
    for tick in range(count):
        outcome = Outcome.UNKNOWN if draw.random() < unknown else Outcome.OK
        happens, puts = outcome is Outcome.OK or draw.random() < 0.5, draw.random() < 0.5
        taken = queue.popleft() if happens and queue and not puts else None
        if happens and puts:
            queue.append(tick)
        call = ("enqueue", tick) if puts else ("dequeue",)
        times = tick - draw.randint(0, slack), tick + draw.randint(0, slack)
        operations.append(Operation(tick, call, *times, outcome, taken if outcome is Outcome.OK else None))
    return operations


def altered(draw: Random, operations: list[Operation]) -> list[Operation]:
    at = draw.randrange(len(operations))
    one, shift = operations[at], draw.randint(-8, 8)
    if one.call == ("dequeue",) and one.is_ok and draw.random() < 0.5:
        one = replace(one, response=draw.choice([None, *range(len(operations))]))
    elif draw.random() < 0.3:
        one = replace(one, outcome=Outcome.FAILED, response=None)
    else:
        one = replace(
            one, call_time_ns=one.call_time_ns + shift, return_time_ns=(one.return_time_ns or 0) + shift
        )
    return [*operations[:at], one, *operations[at + 1 :]]


@pytest.mark.parametrize("histories", [900, pytest.param(3000, marks=pytest.mark.nightly)])
def test_the_shortcut_agrees_with_trying_every_order(histories: int) -> None:
    seen: Counter[bool | None] = Counter()
    for seed in range(histories):
        draw = Random(seed)
        operations = served(draw, draw.randint(2, 10), draw.randint(0, 3), draw.choice([0, 0.2, 0.5]))
        operations = altered(draw, altered(draw, operations))
        found, truth = Queue().shortcut(operations), has_order(operations, Queue())
        assert found is not None
        assert (found.order is not None) is truth, f"seed {seed}"
        if found.order is not None:
            verify(operations, found.order, Queue())
        else:
            assert has_order(found.suspects, Queue()) is False, f"seed {seed}"
        seen[truth] += 1
    assert min(seen[True], seen[False]) > histories / 6


@pytest.mark.parametrize("unknown", [0, 0.05])
def test_fifty_concurrent_clients_need_no_search(unknown: float) -> None:
    operations = served(Random(1), 5000, 50, unknown)
    assert check(operations, Queue(), budget=Budget(configurations=5000)).verdict is Verdict.VALID


def test_an_element_that_overtook_another_is_named_in_a_crowd() -> None:
    operations = served(Random(2), 5000, 50, 0.02)
    late = [
        Operation("a", ("enqueue", "first"), 6000, 6001),
        Operation("a", ("enqueue", "second"), 6002, 6003),
        Operation("a", ("dequeue",), 6004, 6005, response="second"),
        Operation("a", ("dequeue",), 6006, 6007, response="first"),
    ]
    emptied = [Operation(("drain", n), ("dequeue",), 5500, 5501, Outcome.UNKNOWN) for n in range(200)]
    result = check([*operations, *emptied, *late], Queue(), budget=Budget(configurations=5000))
    assert result.verdict is Verdict.INVALID
    assert result.explanation is not None
    assert [each.call for each in result.explanation.operations] == [each.call for each in late]
    assert "second" in result.to_html()


def test_a_long_run_is_asked_whether_one_unanswered_dequeue_can_have_taken_two() -> None:
    """The rules of the check `queue` miss the order of an element that is enqueued twice."""
    calls = [("enqueue", -1), ("enqueue", -2), ("dequeue",), ("enqueue", -3), ("dequeue",), ("enqueue", -3)]
    end = [Operation(("end", n), call, 7000 + 2 * n, 7001 + 2 * n) for n, call in enumerate(calls)]
    end[2].outcome, end[4].response = Outcome.UNKNOWN, -3
    before = [Operation(n, ("dequeue",), n, n + 50) for n in range(6000)]
    result = check_queues(Run(objects=History([*before, *end])))
    assert result.verdict is Verdict.INVALID
    assert result.explanation is not None
    assert result.details["labels"] == {"no order": 1}
    assert len(result.explanation["operations"]) == 5


def test_an_element_that_goes_in_twice_is_left_to_the_search() -> None:
    twice = [Operation(n, ("enqueue", 1), n, n) for n in range(2)]
    assert Queue().shortcut(twice) is None
