"""Shrinks a non-linearizable history to a small one that still fails, without inventing a failure.

Leaving operations out must never turn a good history into a bad one. These steps cannot:

1. Reads, and anything else that never changes the state, may go freely.
2. Everything called after a moment T may go, if what was running at T is then taken as unknown (a prefix of a
   linearizable history is linearizable).
3. For models whose state is what the last write left, a write may go together with every operation that may
   have seen it (`porcupine.dependence`).
4. An operation may be replaced by one that leaves the same behind and is accepted in more states
   (`LastWriter.weaker`): a compare-and-swap that succeeded by a plain write.
5. An element of a set or of a queue may go with everything that was done to it, and out of the responses that
   show it; so may an amount that was added to a counter before anybody read it (`Model.without`).

Every step is checked again by the search. The result is judged once more by `porcupine.exhaustive`, which
shares nothing with the search; where there are too many orders for that, by the search in Python without its
reductions, or else with them. `Shrunk.confirmed` says by which.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any

from porcupine.dependence import Dependence
from porcupine.exhaustive import MEMORY, has_order
from porcupine.history import Operation, Outcome
from porcupine.model import NOTHING, LastWriter, Model
from porcupine.problem import Reductions
from porcupine.search import Budget, Clock, SearchResult, Verdict, search

UNREDUCED = Reductions(no_effect=False, interchangeable=False, pool=False, tighten=False, tokens=False)


@dataclass(slots=True)
class Shrunk:
    """A small non-linearizable history that shrinking produced.

    `operations` are as recorded. `checked` are the same operations or weaker forms of them, and are what
    fails the check. `found` is the result of that failed search.
    """

    operations: list[Operation]
    checked: list[Operation]
    found: SearchResult
    checks: int
    recorded: dict[int, Operation]
    """The original of each operation that shrinking replaced by a simpler one, such as a compare-and-swap by
    a plain write. It is keyed by the replacement's id().
    """
    confirmed: str = ""
    """The method that confirmed that the shrunk history fails.

    It is ``every order tried``, ``search without reductions`` or ``search``.
    """


class Shrinker:
    def __init__(
        self,
        operations: Sequence[Operation],
        model: Model[Any],
        checks: int = 300,
        seconds: float | None = None,
        clock: Clock | None = None,
        search: Callable[..., SearchResult] = search,
    ) -> None:
        self.model = model
        self.search = search
        self.operations = [operation for operation in operations if operation.outcome is not Outcome.FAILED]
        self.checks_left = checks
        self.checks = 0
        self._as_recorded = False  # must what is left fail with its recorded responses too?
        self.clock = clock
        self.deadline = clock() + seconds if clock is not None and seconds is not None else None
        self.recorded: dict[int, Operation] = {}
        self._copies: list[Operation] = []  # keeps their ids from being used again

    def shrink(self, found: SearchResult) -> Shrunk | None:
        """Shrinks the history on which the search `found` no linearization.

        Returns None if no smaller failing history could be confirmed within the limits.
        """
        kept = self._minimise(self._core(found) or self._prefix(found))
        if self._agree_as_recorded(kept):
            self._as_recorded = True
            kept = self._minimise(self._prefix(found))
        model = self.model.for_part(kept)
        budget = Budget(configurations=50_000, memory_bytes=MEMORY)
        again = self.search(kept, model, Reductions(tighten=False), budget)
        if again.verdict is Verdict.UNKNOWN:
            again = self.search(kept, model, Reductions(), budget)
        if again.verdict is not Verdict.INVALID:
            return None
        confirmed = "every order tried"
        tried = has_order(kept, model)
        if tried is None:
            unreduced = search(kept, model, UNREDUCED, budget).verdict
            tried = unreduced is Verdict.VALID
            confirmed = "search without reductions" if unreduced is Verdict.INVALID else "search"
        if tried:
            return None
        operations = [self.recorded.get(id(operation), operation) for operation in kept]
        return Shrunk(operations, kept, again, self.checks, self.recorded, confirmed)

    def _agree_as_recorded(self, operations: Sequence[Operation]) -> bool:
        """Returns whether `operations` have altered responses, and are linearizable with the recorded ones.

        Shrinking alters responses, and the altered ones may fail where the recorded ones do not.
        """
        recorded = [self.recorded.get(id(each), each) for each in operations]
        anew = any(
            new.is_ok and new.response != old.response for new, old in zip(operations, recorded, strict=True)
        )
        return (
            anew
            and not isinstance(self.model, LastWriter)
            and bool(has_order(recorded, self.model.for_part(recorded), 2_000))
        )

    def _fails(self, operations: Sequence[Operation]) -> bool:
        if self._as_recorded and self._agree_as_recorded(operations):
            return False
        self.checks += 1
        self.checks_left -= 1
        budget = Budget(configurations=20_000 + 4 * len(operations), memory_bytes=MEMORY)
        if self.clock is not None and self.deadline is not None:
            budget = replace(budget, seconds=max(0.1, self.deadline - self.clock()))
        model = self.model.for_part(operations)  # it may only know what these operations show
        return self.search(operations, model, budget=budget, clock=self.clock).verdict is Verdict.INVALID

    def _may_go_on(self) -> bool:
        if self.deadline is not None and self.clock is not None and self.clock() >= self.deadline:
            return False
        return self.checks_left > 0

    def _core(self, found: SearchResult) -> list[Operation] | None:
        """Returns a few operations from which to start shrinking a non-linearizable history, or None if the
        failed search `found` points to none.

        They are the operations that a model's own quick check suspects, or those that directly contradict
        each other together with the writes that they may have seen.
        """
        model = self.model.for_part(self.operations)
        if not found.contradiction:
            return None
        if not isinstance(model, LastWriter):
            return [each for each in found.contradiction if each.outcome is not Outcome.FAILED]
        dependence = Dependence(self.operations, model)
        core: dict[int, Operation] = {}
        work = list(found.contradiction)
        while work:
            operation = work.pop()
            if id(operation) in core:
                continue
            weaker = self._weaker(operation, model)
            core[id(operation)] = weaker
            if weaker is operation:
                work.extend(dependence.sources(operation))
        kept = [core[id(operation)] for operation in self.operations if id(operation) in core]
        return kept if self._fails(kept) else None

    def _weaker(self, operation: Operation, model: LastWriter[Any]) -> Operation:
        if not operation.is_ok or model.writes(operation) is NOTHING or model.reads(operation) is NOTHING:
            return operation
        weaker = model.weaker(operation)
        return operation if weaker is None else self._standing_for(weaker, operation)

    def _standing_for(self, weaker: Operation, operation: Operation) -> Operation:
        self.recorded[id(weaker)] = operation
        self._copies.append(weaker)
        return weaker

    def _prefix(self, found: SearchResult) -> list[Operation]:
        """Shrinks a non-linearizable history by cutting off its end. Returns the shortest prefix tried that
        still fails, or else the whole history.

        The first try ends where the failed search `found` got stuck. A longer prefix may be needed, because
        the search may have used later reads to narrow down when operations took effect.
        """
        if found.frontier is None or found.frontier.return_time_ns is None:
            return list(self.operations)
        calls = sorted(operation.call_time_ns for operation in self.operations)
        end = found.frontier.return_time_ns
        size = sum(1 for call in calls if call <= end)
        extra = 16
        while self._may_go_on():
            kept = self._until(end)
            if self._fails(kept):
                return kept
            if size + extra >= len(calls):
                break
            end = max(end, calls[size + extra])
            extra *= 4
        return list(self.operations)

    def _until(self, end: int) -> list[Operation]:
        kept = []
        for operation in self.operations:
            if operation.call_time_ns > end:
                continue
            running = operation.return_time_ns is None or operation.return_time_ns > end
            if operation.is_ok and running:
                if self.model.is_read(operation):
                    continue
                weaker = replace(operation, outcome=Outcome.UNKNOWN, response=None)
                operation = self._standing_for(weaker, operation)
            kept.append(operation)
        return kept

    def _minimise(self, kept: list[Operation]) -> list[Operation]:
        """Returns a smaller subset of `kept` that still fails, by delta debugging (Zeller and Hildebrandt
        2002).
        """
        granularity = 2
        while len(kept) > 1 and self._may_go_on():
            size = max(1, len(kept) // granularity)
            smaller: list[Operation] | None = None
            for start in range(0, len(kept), size):
                if not self._may_go_on():
                    break
                candidate = self._without(kept, kept[start : start + size])
                if candidate and len(candidate) < len(kept) and self._fails(candidate):
                    smaller = candidate
                    break
            if smaller is not None:
                kept = smaller
                granularity = max(2, granularity - 1)
            elif size == 1:
                break
            else:
                granularity = min(len(kept), granularity * 2)
        return kept

    def _without(self, kept: Sequence[Operation], chunk: Iterable[Operation]) -> list[Operation] | None:
        """Returns `kept` without `chunk` and the operations that depend on it, or None if nothing can be
        removed.
        """
        model = self.model.for_part(kept)
        if not isinstance(model, LastWriter):
            staying = model.without(kept, list(chunk))
            if staying is not None:
                return [
                    old if new is old else self._standing_for(new, self.recorded.get(id(old), old))
                    for old, new in staying
                ]
            reads = {id(operation) for operation in chunk if model.is_read(operation)}
            return [operation for operation in kept if id(operation) not in reads] if reads else None
        dependence = Dependence(kept, model)
        gone: set[int] = set()
        work = list(chunk)
        while work:
            operation = work.pop()
            if id(operation) not in gone:
                gone.add(id(operation))
                work.extend(dependence.dependents(operation))
        return [operation for operation in kept if id(operation) not in gone]


def writers_by_token(
    operations: Iterable[Operation], model: LastWriter[Any]
) -> dict[Hashable, list[Operation]]:
    """Returns, for each token (written value), the operations that may have written it, in the given
    order.
    """
    writers: dict[Hashable, list[Operation]] = {}
    for operation in operations:
        token = model.writes(operation)
        if token is not NOTHING and operation.outcome is not Outcome.FAILED:
            writers.setdefault(token, []).append(operation)
    return writers
