"""Turns a request and its response into actions, by etcd's API documentation.

1. All comparisons of a transaction, nested ones too, see the store before it. Its requests run in order, and
   each sees what the earlier ones wrote.
2. A comparison of one key's value, or of its create or mod revision with 0, is a condition. Any other may
   have had either result.
3. A list shows that the keys which it lacks are absent, unless it has a filter. If it is as long as its
   limit, it shows that only up to its last key, and only if it is sorted by key.
4. A put that keeps the value or the lease needs its key to exist.
5. An indeterminate request is one optional action for each way through its branches.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.values.actions import ABSENT, PRESENT, Action, Clause, Condition, Gap, Value
from gauntlet.checkers.values.scope import Scope, between, bounds, requests_in
from porcupine import Operation

MOST_WAYS: Final = 32  # through an indeterminate transaction; with more, its writes are optional one by one

Way = tuple[tuple[c.Txn, bool] | c.Put | c.Delete, ...]
"""One path through a request's branches: its puts and deletes, and each transaction on the path paired with
whether its comparisons held.
"""


class ImpossibleResponse(Exception):
    """Raised for a response that is wrong regardless of what the store held.

    `written` is the value that the transaction itself had left in the key, or None if the request did not ask
    for the key.
    """

    def __init__(self, key: bytes, observed: Value, written: Value | None) -> None:
        super().__init__(key, observed, written)
        self.key, self.observed, self.written = key, observed, written


def shows_its_way(request: object, response: object) -> bool:
    """Returns whether the response says which branch each transaction in the request took."""
    if not isinstance(request, c.Txn):
        return True
    if not isinstance(response, c.TxnAnswer) or response.succeeded is None:
        return False
    return all(shows_its_way(*pair) for pair in _branch(request, response))


def acknowledged(operation: Operation, scope: Scope) -> Action:
    """Translates an acknowledged operation into a step for the linearizability search: what it read, required
    and wrote.

    `scope` has the keys whose writes are all in the history. The response must show which branch each
    transaction took. Raises ImpossibleResponse if it is wrong whatever the store held.
    """
    builder = _Builder(Action(operation, operation.call_time_ns, operation.return_time_ns), scope)
    builder.run(operation.call, operation.response)
    return builder.action


def indeterminate(operation: Operation, scope: Scope, compares: bool = True) -> list[Action]:
    """Translates an operation of unknown outcome into steps (actions) for the linearizability search.

    Each may or may not have happened, and together they cover all its possible writes. `scope` has the keys
    whose writes are all in the history. If `compares` is False, a transaction may have taken either branch
    regardless of what the store held.
    """
    writes = [request for request in requests_in(operation.call) if isinstance(request, (c.Put, c.Delete))]
    if not writes:
        return []
    ways = list(islice(_ways([operation.call]), MOST_WAYS + 1)) if len(writes) <= MOST_WAYS else []
    if not 0 < len(ways) <= MOST_WAYS:
        ways = [(write,) for write in writes]
    actions = []
    for way in ways:
        builder = _Builder(Action(operation, operation.call_time_ns, None), scope)
        for part in way:
            if isinstance(part, (c.Put, c.Delete)):
                builder.run(part, None)
            elif compares:
                builder.compare(*part)
        if builder.action.writes:
            actions.append(builder.action)
    return actions


def _ways(requests: Sequence[object]) -> Iterator[Way]:
    writing = [request for request in requests if isinstance(request, c.REQUESTS) and c.writes(request)]
    if not writing:
        yield ()
        return
    first, *rest = writing
    if isinstance(first, c.Txn):
        for held in (True, False) if first.compare else (True,):
            for way in _ways([*(first.success if held else first.failure), *rest]):
                yield ((first, held), *way)
    elif isinstance(first, (c.Put, c.Delete)):
        for way in _ways(rest):
            yield (first, *way)


def _branch(txn: c.Txn, response: c.TxnAnswer) -> Iterator[tuple[c.Request, object]]:
    """Yields the requests that ran, with their responses, or with None if those do not match them."""
    requests = txn.success if response.succeeded else txn.failure
    if response.answers is not None and len(response.answers) == len(requests):
        return zip(requests, response.answers, strict=True)
    return ((request, None) for request in requests)


class _Builder:
    """Walks through a request and its response, and records in `action` what they require and write."""

    def __init__(self, action: Action, scope: Scope) -> None:
        self.action, self._scope = action, scope

    def run(self, request: object, response: object) -> None:
        if isinstance(request, c.Range):
            if isinstance(response, c.RangeAnswer):
                self._range(request, response)
        elif isinstance(request, c.Put):
            self._put(request, response)
        elif isinstance(request, c.Delete):
            self._delete(request, response)
        elif isinstance(request, c.Txn) and isinstance(response, c.TxnAnswer):
            self.compare(request, bool(response.succeeded))
            for inner, inner_response in _branch(request, response):
                self.run(inner, inner_response)

    def compare(self, txn: c.Txn, held: bool) -> None:
        """Records that all comparisons of the transaction held or, if not `held`, that at least one
        failed.
        """
        conditions = [self._condition(compare, held) for compare in txn.compare]
        known = tuple(condition for condition in conditions if condition is not None)
        if held:
            for condition in known:
                self._require((condition,))
        elif known and len(known) == len(conditions):
            self._require(known)

    def _condition(self, compare: c.Compare, held: bool) -> Condition | None:
        if compare.end or compare.key not in self._scope or compare.result not in c.COMPARE_RESULTS:
            return None
        if compare.target == "value" and isinstance(compare.value, bytes):
            return Condition(compare.key, compare.result, compare.value, held)
        if compare.target in ("create", "mod") and compare.value == 0 and compare.result != "<":
            return Condition(compare.key, "=", ABSENT, held == (compare.result == "="))
        return None

    def _require(self, clause: Clause) -> None:
        key, relation, operand, expected = clause[0]
        if len(clause) == 1 and relation == "=" and (expected or operand is ABSENT):
            self._read_before(key, operand if expected else PRESENT)
        else:
            self.action.clauses += (clause,)

    def _read_before(self, key: bytes, observed: Value) -> None:
        """Records that `key` had the value `observed` before the operation."""
        reads = self.action.reads
        earlier = reads.setdefault(key, observed)
        if earlier == observed:
            return
        if earlier is PRESENT:
            earlier, observed, reads[key] = observed, earlier, observed
        if observed is not PRESENT:
            self.action.clauses += ((Condition(key, "=", observed),),)
        elif earlier is ABSENT:
            self.action.clauses += ((Condition(key, "=", ABSENT, False),),)

    def _read(self, key: bytes, observed: Value) -> None:
        """Records that `key` had the value `observed` at this point within the operation.

        Raises ImpossibleResponse if that contradicts the operation's own earlier write.
        """
        written = self.action.writes.get(key)
        if written is None:
            if key in self._scope:
                self._read_before(key, observed)
        elif written != observed and (observed is not PRESENT or written is ABSENT):
            raise ImpossibleResponse(key, observed, written)

    def _read_pairs(self, key: bytes, end: bytes, pairs: Sequence[c.KV], has_values: bool = True) -> None:
        start, stop = bounds(key, end)
        for pair in pairs:
            observed = pair.value if has_values and pair.value is not None else PRESENT
            if pair.key < start or (stop is not None and pair.key >= stop):
                raise ImpossibleResponse(pair.key, observed, None)
            self._read(pair.key, observed)

    def _read_no_others(self, start: bytes, stop: bytes | None, pairs: Sequence[c.KV]) -> None:
        """Records that no keys other than those of `pairs` existed in the range at this point of the
        operation.
        """
        if stop == start + b"\0":
            if not pairs:
                self._read(start, ABSENT)
            return
        returned = {pair.key for pair in pairs}
        for key in between(sorted(self.action.writes.keys() - returned), start, stop):
            self._read(key, ABSENT)
        self.action.gaps += (Gap(start, stop, frozenset(returned.union(self.action.writes))),)

    def _range(self, request: c.Range, response: c.RangeAnswer) -> None:
        pairs = response.kvs
        if pairs is None or request.revision > 0 or request.count_only:
            return
        self._read_pairs(request.key, request.end, pairs, not request.keys_only)
        if request.filters:
            return
        start, stop = bounds(request.key, request.end)
        if 0 < request.limit <= len(pairs):
            if request.sort_target != "key" or request.sort_order not in c.SORT_ORDERS:
                return
            if request.sort_order == "descend":
                start = pairs[-1].key
            else:
                stop = pairs[-1].key
        self._read_no_others(start, stop, pairs)

    def _put(self, request: c.Put, response: object) -> None:
        if request.prev_kv and isinstance(response, c.PutAnswer):
            if response.prev_kv is not None:
                self._read_pairs(request.key, b"", [response.prev_kv])
            elif c.PutAnswer in self._scope.returns_previous:
                self._read(request.key, ABSENT)
        if request.key not in self._scope:
            return
        if request.ignore_value or request.ignore_lease:
            self._read_before(request.key, PRESENT)
        if not request.ignore_value:
            self.action.writes[request.key] = request.value

    def _delete(self, request: c.Delete, response: object) -> None:
        start, stop = bounds(request.key, request.end)
        if request.prev_kv and isinstance(response, c.DeleteAnswer) and response.prev_kvs is not None:
            self._read_pairs(request.key, request.end, response.prev_kvs)
            if c.DeleteAnswer in self._scope.returns_previous:
                self._read_no_others(start, stop, response.prev_kvs)
        self.action.writes.update(dict.fromkeys(between(self._scope.keys, start, stop), ABSENT))
