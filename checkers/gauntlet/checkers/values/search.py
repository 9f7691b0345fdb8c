"""Decides whether a run is linearizable by what clients wrote and read, and when. porcupine-py searches.

Each key is searched alone first. Then the keys that transactions, lists and range deletes link are searched
together (`groups`), which shows whether those operations were atomic.

Judged are:
- the keys and values that linearizable gets and lists return, also in streams and transactions, and the keys
  that they lack, as far as limit, order and filters allow;
- a `prev_kv` that was asked for, and its lack if the store ever returns one;
- the branch that a transaction took, as far as it compares one key's value, or its create or mod revision
  with 0;
- that an acknowledged put or delete took effect once, a failed one never, and an indeterminate one at most
  once, at any time after its call.

Not judged are:
- revisions, versions, `count`, `deleted`, `more`, lease IDs, the order of a list, errors and watches;
- serializable reads, reads of a past revision, and other comparisons, which may have either result;
- when a lease ends: a value that was put with one may vanish at any time;
- keys that others may write (`scope`): those outside `Run.own_prefix`, those of locks and elections, and on a
  store other than etcd those that no request puts;
- what a key held before the history, unless the store is known to have been empty;
- what an operation read if it began before its epoch. Its writes count as indeterminate;
- that an indeterminate transaction took only one of its branches, and that it was atomic, unless a read
  observed a value that it alone wrote.

The search is sound. Within its budget it is complete for what it judges, except that the search of linked
keys may use an indeterminate write, an expiry or a first value once in each stretch of a key (`groups`).

The budget counts configurations, and grows with the history. No clock is read.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.words import text
from gauntlet.checkers.run import Run, error_of
from gauntlet.checkers.values import translation, wording
from gauntlet.checkers.values.actions import ABSENT, INHERITED, Action, Part, by_key
from gauntlet.checkers.values.groups import linked_parts, stretches_of_key
from gauntlet.checkers.values.merging import judge_linked
from gauntlet.checkers.values.orders import Searcher
from gauntlet.checkers.values.repeats import drop_repeats
from gauntlet.checkers.values.scope import Scope, requests_in
from gauntlet.checkers.values.shrinking import shrink
from gauntlet.checkers.values.unrequested import unrequested
from porcupine import Operation, Outcome, Verdict
from porcupine.gc_paused import gc_paused

EXPLAINED: Final = 5  # parts without an order
RESERVE: Final = 40_000  # configurations for the hard parts of any history
RESERVE_PER_ACTION: Final = 10
DELETIONS: Final = 500_000  # of single keys, which the range deletes of any history may stand for
DELETIONS_PER_OPERATION: Final = 20


@dataclass(frozen=True, slots=True)
class Contradiction:
    """A few `operations` of the history, sorted by call time, that are not linearizable on these `keys`.

    `wrong` is the operation whose response cannot be placed. `sentence` explains why, without a full stop.
    """

    keys: tuple[bytes, ...]
    operations: tuple[Operation, ...]
    wrong: Operation
    label: str
    sentence: str


@dataclass(frozen=True, slots=True)
class Searched:
    """The result of the search. The values are linearizable if there are no `failed_keys` and it is not
    `undecided`."""

    operations: int
    """How many operations of the history were judged."""
    reads: int
    """The number of judged operations that returned something that the search checked."""
    keys: int
    left_out: Mapping[str, int]
    """The number of operations that were not judged, by the reason for leaving them out."""
    contradictions: Sequence[Contradiction]
    """A few of the linearizability violations found, with their explanations, the clearest first."""
    failed_keys: frozenset[bytes]
    """All keys of those parts of the history that are not linearizable."""
    undecided: str
    """Why the search gave up on some part, or "". Contradictions in other parts still count."""


def search(run: Run, distrusted: Collection[int] = ()) -> Searched:
    """Searches for an order of the run's reads and writes.

    `distrusted` are the IDs of operations whose outcome is taken for unknown, whatever their response says.
    """
    if run.undecoded:
        return _not_searched(run, "the history lacks traffic that could not be decoded")
    with gc_paused():
        scope = Scope(run)
        if scope.deletions() > DELETIONS + DELETIONS_PER_OPERATION * len(run.history):
            return _not_searched(run, "the range deletes cover too many keys")
        history = _translate(run, scope, frozenset(distrusted))
        drop_repeats(history.actions, scope)
        actions = history.actions + unrequested(history.actions, history.effective, scope)
        first = ABSENT if scope.began_empty else INHERITED
        searcher = Searcher(first, RESERVE + RESERVE_PER_ACTION * len(actions))
        of_key = by_key(actions)
        parts = _unordered(actions, of_key, searcher)
        failed = parts[Verdict.INVALID]
        explained = [_explain(part, of_key, run, Searcher(first, RESERVE)) for part in failed[:EXPLAINED]]
    found = sorted([*history.impossible[:EXPLAINED], *explained], key=_clearest)
    return Searched(
        len(run.history) - history.left_out.total(),
        history.reads,
        len(scope.keys),
        dict(history.left_out.most_common()),
        tuple({contradiction.wrong: contradiction for contradiction in reversed(found)}.values())[::-1],
        frozenset().union(*(part.keys for part in failed), *(wrong.keys for wrong in history.impossible)),
        _why_undecided(parts[Verdict.UNKNOWN]),
    )


def _not_searched(run: Run, why: str) -> Searched:
    return Searched(0, 0, 0, {"operations that were not searched": len(run.history)}, (), frozenset(), why)


@dataclass(slots=True)
class _Translated:
    """A history translated into the actions that the linearizability search takes.

    `effective` are the operations that may have taken effect. `reads` counts the operations that observed
    keys.
    """

    actions: list[Action] = field(default_factory=list)
    effective: list[Operation] = field(default_factory=list)
    impossible: list[Contradiction] = field(default_factory=list)
    left_out: Counter[str] = field(default_factory=Counter)
    reads: int = 0


def _translate(run: Run, scope: Scope, distrusted: Collection[int]) -> _Translated:
    history = _Translated()
    for operation in run.history:
        if why := _why_irrelevant(operation, run, operation.id in distrusted):
            history.left_out[why] += 1
            continue
        history.effective.append(operation)
        is_trusted = (
            operation.is_ok
            and operation.id not in distrusted
            and not (run.continued and operation.call_time_ns < run.begin_ns)
            and translation.shows_its_way(operation.call, operation.response)
        )
        try:
            actions = [translation.acknowledged(operation, scope)] if is_trusted else []
        except translation.ImpossibleResponse as error:
            _, label, sentence, _ = wording.of_impossible(operation, error)
            history.impossible.append(Contradiction((error.key,), (operation,), operation, label, sentence))
            history.actions += translation.indeterminate(operation, scope, compares=False)
            history.reads += 1
            continue
        if not is_trusted:
            actions = translation.indeterminate(operation, scope, compares=operation.id not in distrusted)
        if any(action.observes or action.writes for action in actions):
            history.actions += actions
            history.reads += int(is_trusted and actions[0].observes)
        else:
            history.left_out[_why_empty(operation, is_trusted)] += 1
    return history


def _why_irrelevant(operation: Operation, run: Run, is_distrusted: bool) -> str:
    """Returns why the linearizability check can leave the operation out, such as "serializable reads", or "".

    It can if the operation neither changed nor showed a value in this history. With `is_distrusted`, its
    outcome counts as unknown, whatever its response says.
    """
    call = operation.call
    if not isinstance(call, c.REQUESTS):
        return "calls that neither read nor write keys"
    if c.is_serializable(call):
        return "serializable reads"
    if is_distrusted:
        return ""
    lacks_space = error_of(operation).get("message") == c.NO_SPACE_MESSAGE  # also said after the write
    has_failed = operation.outcome is Outcome.FAILED and not lacks_space
    if has_failed or isinstance(operation.response, c.Refused):
        return "requests that failed"
    if run.continued and operation.is_ok and (operation.return_time_ns or 0) < run.begin_ns:
        return "operations of an earlier epoch"
    return ""


def _why_empty(operation: Operation, is_trusted: bool) -> str:
    if not is_trusted and not c.writes(c.call_of(operation)):
        return "reads with an unknown outcome"
    ranges = [request for request in requests_in(operation.call) if isinstance(request, c.Range)]
    if any(request.revision > 0 for request in ranges):
        return "reads of a past revision"
    if any(request.count_only for request in ranges):
        return "reads of a count"
    return "operations on no key that is judged"


def _unordered(
    actions: Sequence[Action], of_key: Mapping[bytes, Sequence[Action]], searcher: Searcher
) -> dict[Verdict, list[Part]]:
    """Searches the history, and returns its non-linearizable parts and its undecided parts, by verdict."""
    parts: dict[Verdict, list[Part]] = {Verdict.INVALID: [], Verdict.UNKNOWN: []}
    for key, own in of_key.items():
        if any(action.returned is not None and action.observes for action in own):
            verdict, part = _judge_key(key, own, searcher)
            if verdict is not Verdict.VALID:
                parts[verdict].append(part)
    if done := {part.keys[0] for found in parts.values() for part in found}:
        actions = [action.on(key for key in action.touched() if key not in done) for action in actions]
    for linked in linked_parts(actions, searcher.first):
        verdict, part = judge_linked(linked, searcher)
        if verdict is not Verdict.VALID:
            parts[verdict].append(part)
    return parts


def _judge_key(key: bytes, actions: Sequence[Action], searcher: Searcher) -> tuple[Verdict, Part]:
    """Returns the linearizability verdict on one key, and a cheaply found subset of actions that shows it.

    A short non-linearizable stretch of the key's history is easier to explain, and decides a key that is too
    hard as a whole.
    """
    verdict = searcher.verdict([key], actions)
    if verdict is not Verdict.VALID:
        for stretch in stretches_of_key(key, [action.on([key]) for action in actions], searcher.first):
            if searcher.verdict(*stretch) is Verdict.INVALID:
                return Verdict.INVALID, stretch
    return verdict, Part([key], actions)


def _explain(
    part: Part, of_key: Mapping[bytes, Sequence[Action]], run: Run, searcher: Searcher
) -> Contradiction:
    core = shrink(part, searcher)
    wrong, label, sentence, mentioned = wording.of_core(core, of_key, run.history)
    involved = [action.operation for action in (*core.observers, *core.writers) if action.operation]
    operations = sorted({wrong, *mentioned, *involved}, key=lambda other: (other.call_time_ns, other.id))
    return Contradiction(tuple(core.keys), tuple(operations), wrong, label, sentence)


def _clearest(contradiction: Contradiction) -> tuple[int, int, int]:
    rank = wording.LABELS.index(contradiction.label)
    return rank, len(contradiction.operations), contradiction.wrong.call_time_ns


def _why_undecided(parts: Sequence[Part]) -> str:
    if not parts:
        return ""
    keys = sorted({key for part in parts for key in part.keys})
    others = f" and {len(keys) - 1} more" if len(keys) > 1 else ""
    return f"the operations on the key {text(keys[0])}{others} have too many possible orders"
