"""Checks the history of a set with removals, by tracking when each element was certainly present or absent.

    ["add", element]
    ["remove", element]      answered by whether it was there, or by nothing
    ["contains", element]    answered by true or false
    ["read"]                 answered by a list of all elements

Rules, for each element by itself:
1. An element is certainly *there* from the return of an add that was answered, or of an answer that shows it,
   if no remove can be ordered after that operation: each one that was called by then had returned before the
   add (or the query) was called. It stays so until the next remove is called, one of unknown outcome
   included.
2. It is certainly *gone* from the return of a remove, or of an answer that shows that it is not there, if no
   add can be ordered after that operation, until the next add is called; and before the first add is called.
3. An answer called while the element was there, and returned before the next remove was called, shows it. One
   called while it was gone, and returned before the next add was called, does not.

No order of the operations can explain a reported violation. The rules miss contradictions in which several
answers would need one concurrent add or remove to have happened at different moments, and those between
elements. The linearizability search in `judge_objects` decides these, in histories that are not too large.

The sets of all that is there or gone are kept as a whole, so that a read of all is compared with them at
once.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from itertools import islice
from operator import itemgetter
from typing import Any, Final

from gauntlet.checkers.codes import Code
from gauntlet.checkers.objects import Op, Report, failed_writes, say
from porcupine.history import Operation

ADD, REMOVE, CONTAINS, READ = "add", "remove", "contains", "read"
MOST_SUSPECTS: Final = 1000  # elements of one read


def check_removals(ops: Sequence[Op], report: Report) -> None:
    """Checks the history of one set with removals, and adds the violations to `report`.

    `ops` must be sorted by call time, and the response of each read must be a frozenset.
    """
    events: list[tuple[float, bool, int]] = []
    for number, op in enumerate(ops):
        if op.ok or (op.unknown and op.name in (ADD, REMOVE)):
            events.append((op.call, False, number))
        if op.ok:
            events.append((op.end, True, number))
    events.sort(key=itemgetter(0, 1))  # equal times are concurrent: calls come first
    sweep = _Sweep(
        report, {op.argument for op in ops if op.name == ADD and not op.failed}, failed_writes(ops, ADD)
    )
    for _, ended, number in events:
        if ended:
            sweep.ended(ops[number], number)
        else:
            sweep.called(ops[number], number)
    counted = [op.name for op in ops if op.ok]
    report.details = {"answered": {name: counted.count(name) for name in (ADD, REMOVE, CONTAINS, READ)}}
    report.details |= {"there": len(sweep.there.sure), "gone": len(sweep.gone.sure)}


class _Side:
    """The set elements that are certainly present (or, in a second instance, certainly absent) at the current
    time.

    `holder` maps each element to the operation that established this. `ends` maps it to the latest end of the
    operations called so far that could reverse it. `suspects` maps it to the pending operations whose
    responses contradict it.
    """

    __slots__ = ("ends", "holder", "sure", "suspects")

    def __init__(self) -> None:
        self.sure: set[Hashable] = set()
        self.holder: dict[Hashable, Op] = {}
        self.ends: dict[Hashable, float] = {}
        self.suspects: dict[Hashable, set[int]] = {}

    def hold(self, op: Op, elements: Iterable[Hashable]) -> None:
        for element in elements:
            if self.ends.get(element, -1) < op.call:
                self.sure.add(element)
                self.holder[element] = op

    def shake(self, op: Op, element: Hashable) -> None:
        """Records that it is no longer certain whether `element` is in the set, because `op` may add or
        remove it.

        `op` has just been called. Pending operations are no longer suspected of being wrong about the
        element.
        """
        self.sure.discard(element)
        self.suspects.pop(element, None)
        self.ends[element] = max(op.end, self.ends.get(element, -1))

    def suspect(self, number: int, elements: Iterable[Hashable]) -> list[Hashable]:
        found = list(islice(elements, MOST_SUSPECTS))
        for element in found:
            self.suspects.setdefault(element, set()).add(number)
        return found

    def convicted(self, number: int, elements: Iterable[Hashable]) -> list[Hashable]:
        found = []
        for element in elements:
            running = self.suspects.get(element, set())
            if number in running:
                running.remove(number)
                found.append(element)
        return found


class _Sweep:
    def __init__(self, report: Report, ever: set[Hashable], failed: dict[Hashable, Op]) -> None:
        self.report = report
        self.ever = ever  # elements of adds that may have happened
        self.failed = failed
        self.there, self.gone = _Side(), _Side()
        self.added: set[Hashable] = set()  # an add was called
        self.suspected: dict[int, tuple[list[Hashable], list[Hashable]]] = {}

    def called(self, op: Op, number: int) -> None:
        """Handles the start of a set operation, in a pass over the history in order of time.

        If its response lacks an element that is certainly present, or shows one that is certainly absent, it
        becomes a suspect, filed under `number`. A concurrent add or remove may still explain the response.
        """
        if op.name == READ:
            missing: Iterable[Hashable] = self.there.sure - op.answer
            extra: Iterable[Hashable] = self.gone.sure & op.answer
        else:
            told, own = _told(op), {op.argument}
            missing = own & self.there.sure if told is False else ()
            extra = own & self.gone.sure if told is True else ()
        if op.name == ADD:
            self.added.add(op.argument)
            self.gone.shake(op, op.argument)
        elif op.name == REMOVE:
            self.there.shake(op, op.argument)
        if missing or extra:
            self.suspected[number] = self.there.suspect(number, missing), self.gone.suspect(number, extra)

    def ended(self, op: Op, number: int) -> None:
        missing, extra = self.suspected.pop(number, ((), ()))
        for element in self.there.convicted(number, missing):
            self._missed(op, element)
        for element in self.gone.convicted(number, extra):
            self._came_back(op, element)
        if op.name == READ:
            self._never_added(op, op.answer - self.added)
            self.there.hold(op, (op.answer - self.there.sure) & self.added)
            self.gone.hold(op, self.added - op.answer - self.gone.sure)
            return
        told, own = _told(op), (op.argument,)
        if told is True and op.argument not in self.added:
            self._never_added(op, own)
        if op.name == ADD or (op.name == CONTAINS and told is True):
            self.there.hold(op, own)
        elif op.name == REMOVE or told is False:
            self.gone.hold(op, own)

    def _never_added(self, op: Op, elements: Iterable[Hashable]) -> None:
        for element in elements:
            if (add := self.failed.get(element)) and add is not op and add.call <= op.end:
                self._failed_add_seen(op.operation, element, add.operation)
                continue
            label = Code.READ_FROM_FUTURE if element in self.ever else Code.ELEMENT_NEVER_ADDED
            self._add(label, f"shows {element!r}, which no client had tried to add", None, op.operation)

    def _failed_add_seen(self, reader: Operation, element: Hashable, add: Operation) -> None:
        text = f"{say(reader)} shows {element!r}, but {say(add)} had failed."
        self.report.add(Code.FAILED_ADD_SEEN, lambda: text, add, reader)

    def _missed(self, op: Op, element: Hashable) -> None:
        before = self.there.holder[element]
        label = Code.LOST_WRITE if before.name == ADD else Code.STALE_READ
        why = f"does not show {element!r}, and no client had tried to remove it since"
        self._add(label, why, before.operation, op.operation)

    def _came_back(self, op: Op, element: Hashable) -> None:
        why = f"shows {element!r}, and no client had tried to add it since"
        self._add(Code.REMOVED_ELEMENT_SEEN, why, self.gone.holder[element].operation, op.operation)

    def _add(self, label: str, why: str, before: Operation | None, after: Operation) -> None:
        def text() -> str:
            if before is None:
                return f"{say(after)} {why}."
            return f"{say(before)} had returned; {say(after)}, called after that, {why}."

        self.report.add(label, text, *([before] if before is not None else []), after)


def _told(op: Op) -> bool | None:
    """Returns whether the response says that the element was in the set (for a remove, just before it), or
    None if the response does not say.
    """
    answer: Any = op.answer
    return answer if isinstance(answer, bool) and op.name != ADD and op.ok else None
