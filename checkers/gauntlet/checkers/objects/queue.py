"""Checks a FIFO queue's history in one pass, like Jepsen's total-queue but also for order. O(n log n).

    ["enqueue", element]
    ["dequeue"]             answered by the element, null when the queue was empty
    ["drain"]               dequeues until the queue is empty; answered by a list of the elements

Rules (Bouajjani, Emmi, Enea, Hamza, "On Reducing Linearizability to State Reachability", has 1, 2, 4, 5 as
the four ways in which a queue can be wrong):
1. A dequeued element was enqueued: its enqueue did not fail, and was called before the dequeue returned.
2. It is dequeued no more often than it was enqueued.
3. Lost: a queue that was found empty (or drained) holds nothing. Elements whose enqueue had returned before
   and that are never dequeued are more than the dequeues of unknown outcome could have taken.
4. Order: when one enqueue returned before another was called, and the second element's dequeue returned
   before the first's was called (or the first is never dequeued), FIFO order was violated. Elements that are
   never dequeued count once they are more than the dequeues of unknown outcome could have taken.
5. Empty: at every moment of a dequeue that found nothing, some element was certainly in the queue.

An enqueue of unknown outcome is settled first: what was dequeued was enqueued by then, and what never was
need not have been.

No order of the operations can explain a reported violation. The rules are exact where each element is
enqueued once, no dequeue is of unknown outcome, and there is no drain: then no report means linearizable.
They miss the order of elements that are enqueued more than once; which element a dequeue of unknown outcome
took (rules 3 to 5 assume the most lenient choice); that a drain took its elements one after the other.
Without drains what is missed is then left to porcupine's model (see `judge_objects`). With ``fifo=False``
rule 4 is left out: a bag. An element that is in the queue at the end is no loss.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field

from gauntlet.checkers.check import STRICT, checker
from gauntlet.checkers.codes import Code
from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.objects import NEVER, Op, Report, by_end, failed_writes, judge_objects, say
from gauntlet.checkers.run import Run
from gauntlet.checkers.verdict import CheckResult
from porcupine.models import Queue

NAME = "queue"
NAMES = ("enqueue", "dequeue", "drain")


@checker(NAME, "Elements leave in the order in which they came, each once, and none is lost.", STRICT)
def check_queues(run: Run, tally: Tally, fifo: bool = True) -> CheckResult:
    """Checks every queue of the run. With `fifo=False`, the order of the elements is not checked."""

    def model_of(ops: Sequence[Op]) -> Queue | None:
        return Queue() if fifo and not any(op.name == "drain" for op in ops) else None

    return judge_objects(NAME, run, tally, NAMES, lambda ops: check_queue(ops, fifo), model_of)


@dataclass(slots=True)
class _Element:
    """The operations on one queue element: the enqueues that may have taken effect (`added`) and the dequeues
    that returned it (`taken`).
    """

    added: list[Op] = field(default_factory=list)
    taken: list[Op] = field(default_factory=list)


@dataclass(slots=True)
class _History:
    elements: dict[Hashable, _Element] = field(default_factory=dict)
    failed: dict[Hashable, Op] = field(default_factory=dict)
    empty: list[Op] = field(default_factory=list)  # dequeues that found nothing, and drains
    unknown: list[float] = field(default_factory=list)  # calls of the dequeues of unknown outcome
    drains_unknown: bool = False


def check_queue(ops: Sequence[Op], fifo: bool = True) -> Report:
    """Checks the history of one queue. `ops` must be sorted by call time."""
    report = Report()
    history = _read(ops)
    for each in history.elements.values():
        _settle(each)
    for element, each in history.elements.items():
        _taken(report, history, element, each)
    lost = _never_taken(history)
    sure = not history.unknown and not history.drains_unknown
    if not history.drains_unknown:
        _lost(report, history, lost)
    single = [each for each in history.elements.values() if len(each.added) == 1 and len(each.taken) <= 1]
    if fifo:
        _order(report, single, sure)
        if history.unknown and not history.drains_unknown:
            _passed_over(report, history, single, lost)
    _empty(report, history, single, sure)
    report.exact = (
        fifo
        and all(len(each.added) <= 1 for each in history.elements.values())
        and not any(op.unknown or op.name == "drain" for op in ops)
    )
    report.details = {
        "enqueued": sum(1 for each in history.elements.values() for add in each.added if add.operation.is_ok),
        "dequeued": sum(len(each.taken) for each in history.elements.values()),
        "found_empty": len(history.empty),
        "never_dequeued": len(lost),
        "unknown_dequeues": len(history.unknown),
        "recovered": sum(
            1
            for each in history.elements.values()
            if each.taken and each.added and not any(add.operation.is_ok for add in each.added)
        ),
    }
    return report


def _read(ops: Sequence[Op]) -> _History:
    history = _History(failed=failed_writes(ops, "enqueue"))
    elements = history.elements
    for op in ops:
        ok, unknown = op.ok, op.unknown
        if op.name == "enqueue":
            if ok or unknown:
                _of(elements, op.argument).added.append(op)
        elif unknown:
            history.unknown.append(op.call)
            history.drains_unknown |= op.name == "drain"
        elif ok and op.name == "dequeue":
            if op.answer is None:
                history.empty.append(op)
            else:
                _of(elements, op.answer).taken.append(op)
        elif ok:
            for element in op.answer or ():
                _of(elements, element).taken.append(op)
            history.empty.append(op)
    return history


def _of(elements: dict[Hashable, _Element], element: Hashable) -> _Element:
    found = elements.get(element)
    if found is None:
        found = elements[element] = _Element([], [])
    return found


def _settle(each: _Element) -> None:
    """Resolves an element's only enqueue if its outcome is unknown: it counts as successful if the element
    was dequeued, and as failed otherwise.
    """
    if len(each.added) == 1 and each.added[0].unknown:
        add = each.added[0]
        add.unknown = False
        if each.taken:
            add.ok, add.end = True, min(op.end for op in each.taken)
        else:
            add.failed = True
            each.added.clear()


def _taken(report: Report, history: _History, element: Hashable, each: _Element) -> None:
    """Reports a dequeued element that had not been enqueued, or was dequeued more often than enqueued.

    `each` has the enqueues and dequeues of `element`.
    """
    if not each.taken:
        return
    first = min(each.taken, key=by_end) if len(each.taken) > 1 else each.taken[0]
    taken = first.operation
    if not each.added:
        failed = history.failed.get(element)
        if failed is not None:
            refused = failed.operation
            report.add(
                Code.FAILED_ENQUEUE_SEEN,
                lambda: f"{say(taken)} gave {element!r}, but {say(refused)} had failed.",
                refused,
                taken,
            )
        else:
            report.add(
                Code.ELEMENT_NEVER_ENQUEUED,
                lambda: f"{say(taken)} gave {element!r}, which was never enqueued.",
                taken,
            )
        return
    if first.end < each.added[0].call:
        added = each.added[0].operation
        report.add(
            Code.READ_FROM_FUTURE, lambda: f"{say(taken)} gave {element!r} before {say(added)}.", taken, added
        )
    if len(each.taken) > len(each.added):
        takers = [op.operation for op in each.taken]
        report.add(
            Code.DEQUEUED_TWICE,
            lambda: (
                f"{element!r} was enqueued {len(each.added)} times and dequeued {len(takers)} times: "
                + ", ".join(map(say, takers[:3]))
                + "."
            ),
            each.added[0].operation,
            *takers,
        )


def _never_taken(history: _History) -> list[Op]:
    """Returns the acknowledged enqueues whose elements were never dequeued, sorted by return time.

    If an element was enqueued more than once, the earliest enqueues count as the dequeued ones.
    """
    left: list[Op] = []
    for each in history.elements.values():
        added, taken = each.added, len(each.taken)
        if len(added) <= taken:
            continue
        answered = sorted((add for add in added if add.ok), key=by_end) if len(added) > 1 else added
        left.extend(add for add in answered[taken:] if add.ok)
    left.sort(key=by_end)
    return left


def _lost(report: Report, history: _History, lost: Sequence[Op]) -> None:
    """Reports elements that the queue lost: they were enqueued and never dequeued, yet it was later found
    empty.

    `lost` are the enqueues of never-dequeued elements. Each report cites the first dequeue that shows the
    loss.
    """
    ends = [op.end for op in lost]
    told = 0
    for empty in history.empty:
        before = bisect_left(ends, empty.call)
        excused = bisect_right(history.unknown, empty.end)
        if before - excused <= told:
            continue
        for add in lost[max(told, excused) : before]:
            _lose(report, add, empty, excused)
        told = before - excused


def _lose(report: Report, add: Op, empty: Op, excused: int) -> None:
    one, other = add.operation, empty.operation
    but = (
        f", not even by the {excused} dequeues of unknown outcome, which others account for"
        if excused
        else ""
    )
    report.add(
        Code.LOST_ELEMENT,
        lambda: (
            f"{say(one)} had returned; {say(other)} found the queue empty, and {add.argument!r} was never "
            f"dequeued{but}."
        ),
        one,
        other,
    )


def _order(report: Report, single: Sequence[_Element], sure: bool) -> None:
    """Reports FIFO violations: elements that were dequeued ahead of one that was certainly enqueued earlier.

    `single` are the elements enqueued once and dequeued at most once. `sure` says that no dequeue has an
    unknown outcome, so that elements which were never dequeued count too.

    Goes through the enqueues by call time, and tracks the latest dequeue call among the enqueues that had
    already returned.
    """
    ended = sorted(
        (each for each in single if each.added[0].end is not NEVER and (each.taken or sure)),
        key=lambda each: each.added[0].end,
    )
    position = 0
    latest: _Element | None = None
    for each in sorted(single, key=lambda each: each.added[0].call):
        if not each.taken:
            continue
        while position < len(ended) and ended[position].added[0].end < each.added[0].call:
            if latest is None or _taken_at(ended[position]) > _taken_at(latest):
                latest = ended[position]
            position += 1
        if latest is not None and each.taken[0].end < _taken_at(latest):
            _overtaken(report, latest, each)


def _passed_over(report: Report, history: _History, single: Sequence[_Element], lost: Sequence[Op]) -> None:
    """Reports a FIFO violation: the first element that was dequeued while earlier ones (`lost`) never were.

    There must be more of those than dequeues of unknown outcome could have taken. `single` are the elements
    enqueued once and dequeued at most once.
    """
    ends = [op.end for op in lost]
    for each in sorted((each for each in single if each.taken), key=_taken_at):
        before = bisect_left(ends, each.added[0].call)
        excused = bisect_right(history.unknown, each.taken[0].end)
        if before > excused:
            but = f", and {excused} dequeues of unknown outcome cannot have taken all {before} such elements"
            _overtaken(report, _Element([lost[excused]]), each, but if excused else "")
            return


def _taken_at(each: _Element) -> float:
    return each.taken[0].call if each.taken else NEVER


def _overtaken(report: Report, first: _Element, second: _Element, but: str = "") -> None:
    add, later, taken = first.added[0].operation, second.added[0].operation, second.taken[0].operation
    own = first.taken[0].operation if first.taken else None

    def text() -> str:
        end = f"{say(own)} was called only after that" if own is not None else "the first was never dequeued"
        return (
            f"{say(add)} had returned before {say(later)} was called, but {say(taken)} had returned; "
            f"{end}{but}."
        )

    report.add(Code.OUT_OF_ORDER, text, add, later, taken, *([own] if own is not None else []))


def _empty(report: Report, history: _History, single: Sequence[_Element], sure: bool) -> None:
    """Reports dequeues that found the queue empty although it certainly held an element the whole time.

    `single` are the elements enqueued once and dequeued at most once. `sure` says that no dequeue has an
    unknown outcome, so that elements which were never dequeued count too. The intervals in which each element
    was certainly in the queue are merged wherever they overlap.
    """
    spans = sorted(
        (
            (each.added[0].end, _taken_at(each), each)
            for each in single
            if each.added[0].end < _taken_at(each) and (each.taken or sure)
        ),
        key=lambda span: span[0],
    )
    starts: list[float] = []
    ends: list[float] = []
    members: list[list[_Element]] = []
    for start, end, each in spans:
        if ends and start < ends[-1]:
            ends[-1] = max(ends[-1], end)
            members[-1].append(each)
        else:
            starts.append(start)
            ends.append(end)
            members.append([each])
    for op in history.empty:
        if op.name == "drain":
            continue  # it found what it gave; what it left behind is rule 3
        at = bisect_left(starts, op.call) - 1
        if at >= 0 and op.end < ends[at]:
            _held(report, op, members[at])


def _held(report: Report, op: Op, there: Sequence[_Element]) -> None:
    """Reports a dequeue that wrongly found the queue empty, citing elements whose times in the queue together
    span the dequeue.
    """
    cover: list[_Element] = []
    for each in there:
        if cover and _taken_at(cover[-1]) > op.end:
            break
        start = each.added[0].end
        if cover and _taken_at(each) <= _taken_at(cover[-1]):
            continue
        while cover and start < (op.call if len(cover) == 1 else _taken_at(cover[-2])):
            cover.pop()  # this one does its part as well
        cover.append(each)
    operation = op.operation
    named = [each.added[0].operation for each in cover]
    report.add(
        Code.QUEUE_NOT_EMPTY,
        lambda: (
            f"{say(operation)} found nothing, but all the time something was there: "
            + ", ".join(map(say, named[:4]))
            + "."
        ),
        *named[:4],
        operation,
    )
