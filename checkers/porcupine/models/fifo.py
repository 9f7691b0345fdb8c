"""Linearizes a FIFO queue's history without a search, in O(n log n), if no element is enqueued twice.

Each element has an interval in which it is enqueued and one in which it is dequeued. From the end of the
first to the beginning of the second it is *certainly there*.

1. Dequeues of unknown outcome are assigned to the elements that no dequeue returned, the earliest to the one
   that was certainly there first. No other choice leaves the elements certainly there for less time.
2. A dequeue that found nothing needs a moment at which no element is certainly there. These moments cut the
   history into stretches, and each element goes into the first one in which it can come out.
3. In a stretch, the next element is the one that must go in first, or the one that must come out first. If
   neither can be next, one of them has overtaken the other.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate
from math import inf
from operator import attrgetter, itemgetter

from porcupine.history import Operation, Outcome
from porcupine.model import Shortcut


@dataclass(slots=True, eq=False)
class _Element:
    enqueue: Operation
    dequeue: Operation | None = None
    in_by: float = inf
    out_from: float = inf
    out_by: float = inf

    def comes_out(self, dequeue: Operation) -> None:
        self.dequeue = dequeue
        self.out_from = max(dequeue.call_time_ns, self.enqueue.call_time_ns)
        self.out_by = _end(dequeue)
        self.in_by = min(self.in_by, self.out_by)


class _NoOrderError(Exception):
    def __init__(self, *suspects: Operation | _Element) -> None:
        self.suspects = suspects


def solve(operations: Sequence[Operation]) -> Shortcut | None:
    """Returns a linearization of a FIFO queue's history, or operations that have none, without a search.

    Returns None if an element is enqueued twice, or if an operation is not a queue's.
    """
    elements: dict[Hashable, _Element] = {}
    dequeues: list[Operation] = []
    for operation in operations:
        match operation.call:
            case _ if operation.outcome is Outcome.FAILED:
                continue
            case ("enqueue", value) if value is not None and value not in elements:
                elements[value] = _Element(operation, in_by=_end(operation))
            case ("dequeue",):
                dequeues.append(operation)
            case _:
                return None
    lost: list[_Element] = []
    try:
        _hand_out(elements, [each for each in dequeues if each.is_ok and each.response is not None])
        there = sorted((each for each in elements.values() if each.in_by < inf), key=attrgetter("in_by"))
        lost = [each for each in there if each.dequeue is None]
        unknown = sorted((each for each in dequeues if each.is_unknown), key=attrgetter("call_time_ns"))
        for element, dequeue in zip(lost, unknown, strict=False):
            element.comes_out(dequeue)
        return Shortcut(_order(there, [each for each in dequeues if each.is_ok and each.response is None]))
    except _NoOrderError as error:
        # Without the lost elements before it, a lost one could have had their dequeue.
        last = max((at for at, each in enumerate(lost) if each in error.suspects), default=0)
        suspects = [*error.suspects, *lost[:last]]
        return Shortcut(suspects=[each.enqueue if isinstance(each, _Element) else each for each in suspects])


def _end(operation: Operation) -> float:
    return operation.return_time_ns if operation.is_ok and operation.return_time_ns is not None else inf


def _hand_out(elements: dict[Hashable, _Element], dequeues: Sequence[Operation]) -> None:
    for dequeue in dequeues:
        element = elements.get(dequeue.response)
        if element is None or element.dequeue is not None or _end(dequeue) < element.enqueue.call_time_ns:
            raise _NoOrderError(dequeue)
        element.comes_out(dequeue)


def _order(elements: Sequence[_Element], empty: Sequence[Operation]) -> list[Operation]:
    """Returns a linearization of a FIFO queue's history. Raises `_NoOrderError` if there is none.

    It has the enqueues and dequeues of `elements`, and the dequeues in `empty`, which found nothing.
    `elements` must be sorted by the latest time at which each can have been enqueued (`in_by`).
    """
    cuts = sorted(_empty_moments(elements, empty), key=itemgetter(0))
    stretches: list[list[_Element]] = [[] for _ in range(len(cuts) + 1)]
    for element in elements:
        stretches[bisect_left(cuts, element.out_from, key=itemgetter(0))].append(element)
    order = _timed(stretches[0])
    for (_, dequeue), stretch in zip(cuts, stretches[1:], strict=True):
        order += [dequeue, *_timed(stretch)]
    return order


def _empty_moments(
    elements: Sequence[_Element], empty: Sequence[Operation]
) -> Iterator[tuple[float, Operation]]:
    """Yields (time, dequeue) for each dequeue that found nothing: its first moment when the queue may be
    empty.

    Raises `_NoOrderError` if some element was certainly in the queue at every moment of such a dequeue.
    """
    in_by = [each.in_by for each in elements]
    stays_longest = list(accumulate(elements, _later_out))

    def there_at(moment: float) -> _Element | None:
        count = bisect_left(in_by, moment)
        return stays_longest[count - 1] if count and stays_longest[count - 1].out_from > moment else None

    def chain(moment: float, until: float) -> Iterator[_Element]:
        while moment <= until and (element := there_at(moment)):
            yield element
            moment = element.out_from

    moment = -inf
    for dequeue in sorted(empty, key=attrgetter("call_time_ns")):
        moment = max(moment, dequeue.call_time_ns)
        for element in chain(moment, _end(dequeue)):
            moment = element.out_from
        if moment > _end(dequeue):
            raise _NoOrderError(dequeue, *chain(dequeue.call_time_ns, _end(dequeue)))
        yield moment, dequeue


def _later_out(one: _Element, other: _Element) -> _Element:
    return other if other.out_from > one.out_from else one


def _timed(stretch: Sequence[_Element]) -> list[Operation]:
    """Returns a linearization of the enqueues and dequeues of the queue elements in `stretch`.

    A stretch is the part of a history between two dequeues that found the queue empty. Each operation is
    placed as early as possible. Elements behind one that is never dequeued are not dequeued either.
    """
    goes_in: list[tuple[float, Operation]] = []
    comes_out: list[tuple[float, Operation]] = []
    put = taken = -inf
    for element in _in_turn(stretch):
        put, taken = max(put, element.enqueue.call_time_ns), max(taken, element.out_from)
        goes_in.append((put, element.enqueue))
        if element.dequeue is not None and taken < inf:
            comes_out.append((taken, element.dequeue))
    return [operation for _, operation in sorted(goes_in + comes_out, key=itemgetter(0))]


def _in_turn(stretch: Sequence[_Element]) -> Iterator[_Element]:
    going_in = list(reversed(stretch))
    coming_out = sorted(stretch, key=attrgetter("out_by"), reverse=True)
    placed: set[_Element] = set()
    for _ in stretch:
        for waiting in (going_in, coming_out):
            while waiting[-1] in placed:
                waiting.pop()
        first_in, first_out = going_in[-1], coming_out[-1]
        if first_in.out_from <= first_out.out_by:
            element = first_in
        elif first_out.enqueue.call_time_ns <= first_in.in_by:
            element = first_out
        else:
            raise _NoOrderError(first_in, first_out)
        placed.add(element)
        yield element
