"""Checks a history for linearizability by its values alone, ignoring every revision in the responses.

This is independent evidence. If the values can be explained and the revisions cannot, the cluster reports
false revisions; if the values cannot be explained either, it stored wrong data.

1. Header, create and mod revisions and versions are dropped from the responses, and filters and sort orders
   by them are not judged.
2. A compare of a mod_revision stands for a compare with the value that was seen at that revision, where
   exactly one was seen and it was written once; 0 stands for an absent key. Any other compare of revisions
   may hold or not: its txn takes the branch that its response reports, or either one without a response.
3. Reads of past revisions and compactions are left out, and serializable reads too: without revisions nothing
   says what they should have seen.
4. Keys that are never touched by one operation together are checked separately (union of the keys of txns,
   ranges and leases).
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from gauntlet.checkers.compat.model import Etcd, unordered, with_expiries
from gauntlet.checkers.compat.start import pairs
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.calls import shown_revision
from gauntlet.checkers.etcd.requests import puts
from gauntlet.checkers.model.state import Snapshots, State
from porcupine.checking import check
from porcupine.history import Operation
from porcupine.model import Model, OneOf, Rejected
from porcupine.search import Budget, Clock, Verdict

_UNKNOWN = (c.COMPACTED, c.FUTURE_REVISION)


def check_values(
    operations: Sequence[Operation], *, clock: Clock | None = None, seconds: float | None = None
) -> Verdict:
    """Returns whether the history is linearizable when revisions are ignored. The verdict is unknown if the
    search exhausts its budget.
    """
    kept = [
        replace(operation, response=_stripped(operation.response))
        for operation in operations
        if not unordered(operation) and not _of_the_past(operation)
    ]
    budget = Budget(50_000 + 4 * len(kept), seconds if clock is not None else None)
    model = Values(stands_for(operations), hints(operations))
    history = with_expiries(kept)
    return check(history, model, budget=budget, clock=clock, explained=False, first_failure=True).verdict


def _of_the_past(operation: Operation) -> bool:
    call = operation.call
    if isinstance(call, c.Compact) or operation.response in _UNKNOWN:
        return True
    return _asks_past(call)


def _asks_past(call: Any) -> bool:
    if isinstance(call, c.Range):
        return call.revision != 0
    return isinstance(call, c.Txn) and any(map(_asks_past, (*call.success, *call.failure)))


def _stripped(answer: Any) -> Any:
    """Returns a copy of the response with all revisions and versions set to None."""
    match answer:
        case c.KV():
            return answer._replace(create_revision=None, mod_revision=None, version=None)
        case c.RangeAnswer():
            kvs = None if answer.kvs is None else tuple(map(_stripped, answer.kvs))
            return answer._replace(revision=None, kvs=kvs)
        case c.PutAnswer():
            return c.PutAnswer(None, None if answer.prev_kv is None else _stripped(answer.prev_kv))
        case c.DeleteAnswer():
            gone = None if answer.prev_kvs is None else tuple(map(_stripped, answer.prev_kvs))
            return c.DeleteAnswer(None, answer.deleted, gone)
        case c.TxnAnswer():
            inner = None if answer.answers is None else tuple(map(_stripped, answer.answers))
            return c.TxnAnswer(None, answer.succeeded, inner)
        case c.GrantAnswer() | c.RevokeAnswer():
            return answer._replace(revision=None)
    return answer


def stands_for(operations: Sequence[Operation]) -> dict[tuple[bytes, int], bytes]:
    """Maps (key, mod_revision) to the key's value then, so that a txn's compare of the revision can be
    checked as a compare of the value.

    An entry exists only if exactly one value was seen at that revision, and that value was written at most
    once.
    """
    seen: dict[tuple[bytes, int], set[bytes]] = {}
    written: dict[tuple[bytes, bytes], int] = {}
    for operation in operations:
        for put in puts(c.call_of(operation)):
            written[put.key, put.value] = written.get((put.key, put.value), 0) + 1
        if not operation.is_ok:
            continue
        for kv in pairs(c.call_of(operation), c.answer_of(operation)):
            if kv.value is not None and kv.mod_revision:
                seen.setdefault((kv.key, kv.mod_revision), set()).add(kv.value)
        for key, revision, value in _own(operation):
            seen.setdefault((key, revision), set()).add(value)
    return {
        at: next(iter(values))
        for at, values in seen.items()
        if len(values) == 1 and written.get((at[0], next(iter(values))), 0) <= 1
    }


def _own(operation: Operation) -> list[tuple[bytes, int, bytes]]:
    """Returns (key, revision, value) for each put that an acknowledged put or txn performed."""
    call, answer = operation.call, operation.response
    if isinstance(call, c.Put) and isinstance(answer, c.PutAnswer) and not call.ignore_value:
        return [(call.key, answer.revision or 0, call.value)]
    if isinstance(call, c.Txn) and isinstance(answer, c.TxnAnswer):
        branch = call.success if answer.succeeded else call.failure
        mine = (each for each in branch if isinstance(each, c.Put) and not each.ignore_value)
        return [(put.key, answer.revision or 0, put.value) for put in mine]
    return []


def hints(operations: Sequence[Operation]) -> dict[int, int]:
    """Maps each operation's ID to the revision in its response. The search uses this only to choose what to
    try first.
    """
    found = {}
    for operation in operations:
        if operation.is_ok:
            revision = shown_revision(c.call_of(operation), c.answer_of(operation))
            if revision is not None:
                found[operation.id] = revision
    return found


class Values(Model[State]):
    """A model of the whole store that ignores revisions. Its state keeps every key-value pair at revision
    1.
    """

    name = "etcd-values"

    def __init__(
        self,
        stands: Mapping[tuple[bytes, int], bytes] | None = None,
        hints: Mapping[int, int] | None = None,
    ) -> None:
        self.stands = stands or {}
        self.hints = hints or {}
        self._steps = Etcd()

    def init(self) -> State:
        return State(Snapshots.of(1, ()))

    def step(self, state: State, operation: Operation) -> State | Rejected | OneOf[State]:
        call: Any = operation.call
        if not isinstance(call, c.Txn):
            return self._one(state, operation, call)
        answer = operation.response
        taken = answer.succeeded if isinstance(answer, c.TxnAnswer) and operation.is_ok else None
        outcomes = self._branches(state, call, taken)
        found: list[State] = []
        rejected: Rejected | None = None
        for each in outcomes:
            following = self._one(state, operation, each)
            if isinstance(following, Rejected):
                rejected = following
            else:
                found.append(following)
        if found:
            return found[0] if len(found) == 1 else OneOf[Any](found)
        return rejected or Rejected("its compares contradict the branch that it took")

    def _one(self, state: State, operation: Operation, call: Any) -> State | Rejected:
        if isinstance(call, c.Range) and _by_revision(call):
            return state
        following = self._steps.step(state, replace(operation, call=call))
        return following if isinstance(following, Rejected) else _flat(following)

    def _branches(self, state: State, txn: c.Txn, taken: bool | None) -> list[c.Txn]:
        """Returns the variants of the txn to try, with its compares of revisions translated to compares of
        values or removed.

        If a compare cannot be translated, the variant follows the branch that the response reports (`taken`).
        Without a response, there is a variant for each branch.
        """
        compares: list[c.Compare] = []
        open_ended = False
        for compare in txn.compare:
            if compare.target not in ("version", "create", "mod"):
                compares.append(compare)
                continue
            known = self._translated(compare)
            if known is None:
                open_ended = True
            else:
                compares.append(known)
        inner = [txn._replace(compare=tuple(compares))]
        if open_ended:
            # Compares that nothing is known of may fail: then it takes the other branch.
            inner.append(c.Txn((_NEVER,), txn.success, txn.failure))
        if taken is None or not open_ended:
            return inner
        return [inner[0]] if taken else [inner[1]]

    def _translated(self, compare: c.Compare) -> c.Compare | None:
        if compare.end or compare.result not in ("=", "!="):
            return None
        if compare.value == 0:
            return compare  # an absent key, in this store as in theirs
        if compare.target != "mod" or compare.result != "=":
            return None
        value = self.stands.get((compare.key, int(compare.value)))
        return None if value is None else c.Compare(compare.key, "value", "=", value)

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        return partition(operations)

    def is_read(self, operation: Operation) -> bool:
        return self._steps.is_read(operation)

    def hint(self, operation: Operation) -> int | None:
        return self.hints.get(operation.id)

    def describe(self, operation: Operation) -> str:
        return self._steps.describe(operation)


_NEVER = c.Compare(b"\x00", "lease", "<", 0)


def _flat(state: State) -> State:
    """Returns the state with all revisions and versions reset to 1, so that equal contents give equal
    states.
    """
    if state.revision == 1:
        return state
    kvs = state.keys.range(b"", c.FROM_KEY, state.revision)
    flat = (kv._replace(create_revision=1, mod_revision=1, version=1) for kv in kvs)
    return state._replace(keys=Snapshots.of(1, flat), revision=1)


def _by_revision(call: c.Range) -> bool:
    filtered = call.min_mod_revision or call.max_mod_revision
    filtered = filtered or call.min_create_revision or call.max_create_revision
    return bool(filtered) or call.sort_target in ("version", "create", "mod")


def partition(operations: Sequence[Operation]) -> dict[Hashable, Sequence[Operation]]:
    """Splits the operations into groups that share no key or lease, directly or transitively. If any
    operation covers a range of keys, all form one group.
    """
    parent: dict[Hashable, Hashable] = {}

    def find(item: Hashable) -> Hashable:
        while parent.setdefault(item, item) != item:
            parent[item] = parent[parent[item]]
            item = parent[item]
        return item

    names: list[list[Hashable]] = []
    for operation in operations:
        mine = _names(operation)
        names.append(mine)
        for name in mine[1:]:
            parent[find(name)] = find(mine[0])
    if any(not mine or None in mine for mine in names):
        return {"all": list(operations)}
    parts: dict[Hashable, list[Operation]] = {}
    for operation, mine in zip(operations, names, strict=True):
        parts.setdefault(find(mine[0]), []).append(operation)
    return dict(parts.items())


def _names(operation: Operation) -> list[Hashable]:
    """Returns the keys and leases that the operation touches. A range of keys appears in the list as None."""
    call: Any = operation.call
    found: list[Hashable] = []
    work: list[Any] = [call]
    while work:
        each = work.pop()
        if isinstance(each, c.Txn):
            work += [*each.compare, *each.success, *each.failure]
        elif isinstance(each, (c.Grant, c.Revoke, c.Expire)):
            answer = operation.response
            found.append(("lease", answer.id if isinstance(answer, c.GrantAnswer) else each.id))
        else:
            found.append(None if getattr(each, "end", b"") else each.key)
            if isinstance(each, c.Put) and each.lease:
                found.append(("lease", each.lease))
    return found
