"""`check`, the entry point: partitions a history, searches each part, and verifies or explains the outcome.

It has four strategies, and the first that applies decides: the native kernel checks the whole history; a few
operations of one part contradict each other; an executor searches the parts in parallel; or the parts are
checked in turn.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any, cast

from porcupine.exhaustive import has_order
from porcupine.explain import Explanation, explain
from porcupine.history import History, Operation
from porcupine.kernel import Kernel, choose
from porcupine.model import LastWriter, Model
from porcupine.page import draw
from porcupine.parallel import Executor, search_apart
from porcupine.problem import ALL, Reductions
from porcupine.search import Budget, Clock, SearchResult, Stats, Verdict
from porcupine.shrink import Shrinker, Shrunk
from porcupine.subclasses import as_meant
from porcupine.tighten import contradiction
from porcupine.verify import CertificateError, verify
from porcupine.words import in_words

EXPLAINED_PARTS = 3
SHRINK_SECONDS = 10.0
BRIEF = 2_000  # configurations before a shortcut is taken: a search also tells how far an order gets

_Parts = Mapping[Hashable, Sequence[Operation]]


@dataclass(slots=True)
class Part:
    """The verdict on one partition of a history.

    `order` is a linearization of the whole partition if it is valid, and otherwise of the longest prefix that
    the search could linearize.
    """

    key: Hashable
    verdict: Verdict
    order: list[Operation]
    found: SearchResult
    operations: list[Operation]
    model: Model[Any]
    shrunk: Shrunk | None = None
    explanation: Explanation | None = None


@dataclass(slots=True)
class Result:
    """The verdict on a history, and on each of its independently checked parts."""

    verdict: Verdict
    parts: list[Part]
    stats: Stats = field(default_factory=Stats)
    reason: str = ""
    """Why the verdict is unknown."""
    unjudged: list[Hashable] = field(default_factory=list)
    """The keys of parts that were left out because another one had failed (`first_failure`)."""
    kernel: str = "python"
    """The search kernel that was used: "python", or "native" with its version, or both."""
    model: Model[Any] = field(default_factory=Model)

    def __str__(self) -> str:
        """Returns the verdict in words, with its reason and the operations that contradict each other."""
        return in_words(self)

    def __bool__(self) -> bool:
        """Returns True only if the verdict is valid, so that `assert check(...)` can fail."""
        return self.verdict is Verdict.VALID

    def to_html(self, title: str = "") -> str:
        """Returns an HTML page with the operations, the order found, and the state after each step."""
        return draw(self, title)

    @property
    def explanation(self) -> Explanation | None:
        """The explanation of the first part that failed, or None if no part has one."""
        return next((part.explanation for part in self.parts if part.explanation is not None), None)

    @property
    def failed(self) -> list[Part]:
        """The parts whose verdict is invalid."""
        return [part for part in self.parts if part.verdict is Verdict.INVALID]


def check(
    history: History | Iterable[Operation],
    model: Model[Any],
    *,
    budget: Budget | None = None,
    clock: Clock | None = None,
    reductions: Reductions | None = None,
    explained: bool = True,
    first_failure: bool = False,
    witnesses: Mapping[Hashable, Sequence[Operation]] | None = None,
    kernel: str | None = None,
    executor: Executor | None = None,
) -> Result:
    """Checks whether a history is linearizable under a model, one partition at a time.

    `clock` returns seconds (`time.monotonic`); without one, budgets of seconds are refused and none is
    read. A valid part has been verified by `porcupine.verify`, against `Model.plain`; an invalid one is
    shrunk and explained, the first few of them at least. With `first_failure` the check stops at the first
    part that fails, as Go porcupine does; `Result.unjudged` names those it did not come to. When nothing is
    to be explained either, only the verdict counts: a contradiction that a few operations show by
    themselves is looked for first, and is enough.
    `witnesses` are orders that somebody suggests for parts by their keys: one that the verifier accepts
    saves the search. `kernel` is "python" or "native"; without it `porcupine.kernel.choose` decides.
    `executor` runs the partitions of the Python kernel side by side (`porcupine.parallel`): same verdicts
    and orders, but all are judged, each with the whole budget to itself. Raises HistoryError for a
    history that contradicts itself, KernelError for a kernel that is not there.
    """
    if isinstance(cast(object, model), type):
        raise TypeError(f"check takes a model, not its class: {cast(type, model).__name__}()")
    history = history if isinstance(history, History) else History(history)
    checking = _Checking(
        model,
        choose(kernel),
        reductions,
        budget or Budget(),
        clock,
        first_failure,
        verdict_only=first_failure and not explained,
        witnesses=witnesses or {},
    )
    if not _check_in_native_kernel(checking, history):
        parts = model.partition(list(history))
        if not _find_contradiction(checking, parts) and not _check_in_parallel(checking, parts, executor):
            _check_in_turn(checking, parts)
    result = checking.result
    result.verdict = worst(part.verdict for part in result.parts)
    if result.parts:
        result.kernel = result.stats.kernel
    if explained:
        for part in result.failed[:EXPLAINED_PARTS]:
            _shrink_and_explain(checking, part)
    return result


@dataclass(slots=True)
class _Checking:
    """The arguments of one call of `check`, and the result to which its strategies add their parts."""

    model: Model[Any]
    kernel: Kernel
    reductions: Reductions | None
    budget: Budget
    clock: Clock | None
    first_failure: bool
    verdict_only: bool
    witnesses: Mapping[Hashable, Sequence[Operation]]
    result: Result = field(init=False)
    _started: float = field(init=False)
    _part_models: dict[Hashable, Model[Any]] = field(init=False, default_factory=dict)

    def __post_init__(self) -> None:
        self.result = Result(Verdict.VALID, [], kernel=self.kernel.name, model=self.model)
        self._started = self.clock() if self.clock is not None else 0.0

    @property
    def only_searches(self) -> bool:
        """Whether a linearizability search is the only way to check the history's partitions.

        That is so if the caller suggested no order (witness) and the model has no faster algorithm of its
        own.
        """
        return not self.witnesses and not as_meant(self.model).has_shortcut

    def model_of(self, key: Hashable, operations: Sequence[Operation]) -> Model[Any]:
        """Returns the model for one part, which is made only once."""
        if key not in self._part_models:
            self._part_models[key] = self.model.for_part(operations)
        return self._part_models[key]

    def budget_left(self) -> Budget:
        """Returns how much search effort (configurations explored) and time is left for the remaining
        partitions.
        """
        left = self.budget
        if left.configurations is not None:
            spent = self.result.stats.configurations
            left = replace(left, configurations=max(1, left.configurations - spent))
        if left.seconds is not None and self.clock is not None:
            left = replace(left, seconds=max(0.0, left.seconds - (self.clock() - self._started)))
        return left

    def add(self, part: Part) -> None:
        self.result.parts.append(part)
        self.result.stats.add(part.found.stats)
        if part.verdict is Verdict.UNKNOWN and not self.result.reason:
            self.result.reason = part.found.reason

    def add_verified(self, key: Hashable, operations: Sequence[Operation], found: SearchResult) -> None:
        """Adds the outcome of a part's search. Raises CertificateError if the order found is wrong."""
        self.add(
            Part(key, found.verdict, found.order, found, list(operations), self.model_of(key, operations))
        )
        if found.verdict is Verdict.VALID:
            verify(operations, found.order, self.model.plain(operations))


def _check_in_native_kernel(checking: _Checking, history: History) -> bool:
    """Lets the native kernel partition, search and verify the whole history. Returns False if it cannot."""
    if not checking.only_searches:
        return False
    model = checking.model
    outcome = checking.kernel.check(
        history,
        model,
        checking.reductions,
        checking.budget,
        checking.clock,
        checking.first_failure,
        checking.verdict_only,
    )
    if outcome is None:
        return False
    parts, checking.result.unjudged = outcome
    for key, operations, found in parts:
        part_model = model if found.verdict is Verdict.VALID else model.for_part(operations)
        checking.add(Part(key, found.verdict, found.order, found, operations, part_model))
    return True


def _find_contradiction(checking: _Checking, parts: _Parts) -> bool:
    """Looks in every part for a few operations that contradict each other, before any part is searched.

    That is enough where only the verdict counts. Returns whether it has decided the history.
    """
    is_worthwhile = checking.verdict_only and len(parts) > 1 and checking.kernel.native is None
    if not is_worthwhile or not (checking.reductions or ALL).tighten:
        return False
    for key, operations in parts.items():
        model = checking.model_of(key, operations)
        core = contradiction(operations, model) if isinstance(model, LastWriter) else ()
        if core:
            stats = Stats(operations=len(operations))
            found = SearchResult(Verdict.INVALID, [], stats, frontier=core[-1], contradiction=core)
            checking.add(Part(key, Verdict.INVALID, [], found, list(operations), model))
            checking.result.unjudged = [other for other in parts if other != key]
            return True
    return False


def _check_in_parallel(checking: _Checking, parts: _Parts, executor: Executor | None) -> bool:
    """Searches all parts side by side with the Python kernel. Returns False if that does not apply."""
    if executor is None or checking.kernel.native is not None or len(parts) < 2 or not checking.only_searches:
        return False
    found = search_apart(
        executor, parts, checking.model, checking.reductions, checking.budget, checking.clock
    )
    for key, operations in parts.items():
        checking.add_verified(key, operations, found[key])
    return True


def _check_in_turn(checking: _Checking, parts: _Parts) -> None:
    """Checks the partitions of a history for linearizability, one after the other.

    For each it tries the order that the caller suggested, then the model's own faster algorithm, then a full
    search.
    """
    result = checking.result
    for key, operations in parts.items():
        budget = checking.budget_left() if result.parts else checking.budget
        model = checking.model_of(key, operations)
        found = _by_witness(operations, checking.model, checking.witnesses.get(key))
        if found is None and as_meant(checking.model).has_shortcut:
            found = _by_shortcut(checking, operations, budget)
            budget = checking.budget_left()
        if found is None:
            found = checking.kernel.search(operations, model, checking.reductions, budget, checking.clock)
        checking.add_verified(key, operations, found)
        if checking.first_failure and found.verdict is Verdict.INVALID:
            result.unjudged = list(parts)[len(result.parts) :]
            return


def _by_witness(
    operations: Sequence[Operation], model: Model[Any], order: Sequence[Operation] | None
) -> SearchResult | None:
    """Returns a valid result if an order was suggested and the verifier accepts it, and otherwise None."""
    if order is None:
        return None
    try:
        verify(operations, order, model.plain(operations))
    except CertificateError:
        return None
    return SearchResult(Verdict.VALID, list(order), Stats(operations=len(operations)))


def _by_shortcut(checking: _Checking, operations: Sequence[Operation], budget: Budget) -> SearchResult | None:
    """Tries to decide linearizability cheaply: by a brief search, then by the model's own algorithm (its
    shortcut).

    Returns None if only the full search can decide. The shortcut is not trusted: an order that it finds is
    verified, and the operations that it blames are searched.
    """
    model, kernel, reductions, clock = checking.model, checking.kernel, checking.reductions, checking.clock
    brief = replace(budget, configurations=min(BRIEF, budget.configurations or BRIEF))
    found = kernel.search(operations, model.for_part(operations), reductions, brief, clock)
    if found.verdict is not Verdict.UNKNOWN:
        return found
    shortcut = as_meant(model).shortcut(operations)
    if shortcut is None:
        return None
    if shortcut.order is not None:
        return _by_witness(operations, model, shortcut.order)
    suspects = tuple(shortcut.suspects)
    alone = kernel.search(suspects, model.for_part(suspects), reductions, budget, clock)
    if alone.verdict is not Verdict.INVALID:
        return None
    return SearchResult(Verdict.INVALID, [], found.stats, frontier=alone.frontier, contradiction=suspects)


def _shrink_and_explain(checking: _Checking, part: Part) -> None:
    """Shrinks a non-linearizable part to a small counterexample and explains it, storing the results in
    `part.shrunk` and `part.explanation`.
    """
    model, clock = checking.model, checking.clock
    seconds = SHRINK_SECONDS / EXPLAINED_PARTS if clock is not None else None
    with suppress(MemoryError):  # the verdict is certain without this
        if not part.found.contradiction and isinstance(part.model, LastWriter):
            part.found.contradiction = contradiction(part.operations, part.model)
        shrinker = Shrinker(
            part.operations, model, seconds=seconds, clock=clock, search=checking.kernel.search
        )
        part.shrunk = shrinker.shrink(part.found)
    part.explanation = explain(part.operations, part.model, part.found, part.shrunk, part.key)
    _name_enough(part.explanation, model)


def _name_enough(explanation: Explanation, model: Model[Any]) -> None:
    """Extends the operations that a failure's explanation cites, until they are not linearizable by
    themselves.

    They may be too few at first, because the model may have learned facts from other operations of the
    partition.
    """
    named, small = explanation.operations, explanation.shrunk
    if small and named != small and has_order(named, model.for_part(named)):
        both = sorted(dict.fromkeys((*named, *small)), key=lambda each: each.call_time_ns)
        explanation.operations = small if has_order(both, model.for_part(both)) else both


def worst(verdicts: Iterable[Verdict]) -> Verdict:
    """Returns the worst verdict: invalid outranks unknown, which outranks valid. Valid if there is none."""
    worst = Verdict.VALID
    for verdict in verdicts:
        if verdict is Verdict.INVALID:
            return verdict
        if verdict is Verdict.UNKNOWN:
            worst = verdict
    return worst
