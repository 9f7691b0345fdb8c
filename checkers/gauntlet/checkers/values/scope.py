"""Determines which keys can be checked for linearizability by their values alone, without revisions, and what
is known of those keys before the search begins.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from typing import Any

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.run import Run, began_new


def requests_in(call: object) -> Iterator[c.Range | c.Put | c.Delete | c.Compare]:
    """Yields the request, or the comparisons and requests of a transaction in all its branches."""
    if isinstance(call, c.Txn):
        for part in (*call.compare, *call.success, *call.failure):
            yield from requests_in(part)
    elif isinstance(call, (c.Range, c.Put, c.Delete, c.Compare)):
        yield call


def bounds(key: bytes, end: bytes) -> tuple[bytes, bytes | None]:
    """Converts an etcd key range to an inclusive start and an exclusive end, which is None if unbounded."""
    if not end:
        return key, key + b"\0"
    return key, None if end == c.FROM_KEY else end


def between(keys: Sequence[bytes], start: bytes, end: bytes | None) -> Sequence[bytes]:
    """Returns those of the sorted keys that lie within the bounds."""
    return keys[bisect_left(keys, start) : len(keys) if end is None else bisect_left(keys, end)]


class Scope:
    """The keys of which the history has every write, apart from deletions by the end of a lease.

    `keys` are those that some request or response names, sorted. `began_empty` says that none of them existed
    before the history. `leased` are those that a request attaches to a lease. `returns_previous` has the
    kinds of response in which this store has returned a previous value: only in those does the lack of one
    show that the key was absent.
    """

    def __init__(self, run: Run) -> None:
        self.leased: set[bytes] = set()
        self.returns_previous: set[type] = set()
        self._named: set[bytes] = set()
        self._deleted: list[tuple[bytes, bytes | None]] = []
        written: set[bytes] = set()
        for operation in run.history:
            for request in requests_in(operation.call):
                if isinstance(request, c.Put):
                    written.add(request.key)
                    if request.lease:
                        self.leased.add(request.key)
                elif not request.end:
                    self._named.add(request.key)
                elif isinstance(request, c.Delete):
                    self._deleted.append(bounds(request.key, request.end))
            self._note(operation.response)
        is_open = _may_have_other_keys(run)
        is_restored = run.scenario is not None and run.scenario.has_a_restore
        self.began_empty = _began_empty(run) and not is_open and not is_restored
        names, service_keys = _of_services(run)
        self._judged = {
            key
            for key in (written if is_open else written | self._named)
            if key.startswith(run.own_prefix or b"")
            and key not in service_keys
            and not (b"/" in key and key.rpartition(b"/")[0] in names)
        }
        self.keys = sorted(self._judged)

    def __contains__(self, key: bytes) -> bool:
        return key in self._judged

    def deletions(self) -> int:
        """Returns how many known keys the history's range deletes cover, counting a key once for each delete.

        If there are too many, the linearizability search is skipped.
        """
        return sum(len(between(self.keys, start, end)) for start, end in self._deleted)

    def _note(self, response: object) -> None:
        if isinstance(response, c.RangeAnswer):
            self._named.update([pair.key for pair in response.kvs or ()])
        elif isinstance(response, c.TxnAnswer):
            for inner in response.answers or ():
                self._note(inner)
        elif isinstance(response, c.PutAnswer) and response.prev_kv is not None:
            self.returns_previous.add(c.PutAnswer)
        elif isinstance(response, c.DeleteAnswer) and response.prev_kvs:
            self.returns_previous.add(c.DeleteAnswer)
            self._named.update(pair.key for pair in response.prev_kvs)


def _began_empty(run: Run) -> bool:
    """Returns whether the store is known to have been empty when the history began.

    The cluster of a recorded run may have been written to by earlier runs or by a test. Such a run begins
    with a read of all keys, which shows whether it was empty.
    """
    if run.facts is None or not began_new(run):
        return began_new(run)
    requests = (operation for operation in run.history if isinstance(operation.call, c.REQUESTS))
    if (first := next(requests, None)) is None or first.call != c.Range(b"\0", c.FROM_KEY):
        return False
    return (
        isinstance(first.response, c.RangeAnswer)
        and first.response.kvs == ()
        and not any(
            c.writes(c.call_of(other)) and other.call_time_ns <= (first.return_time_ns or 0)
            for other in requests
        )
    )


def _may_have_other_keys(run: Run) -> bool:
    """Returns whether keys may change although no recorded request puts them.

    A store other than etcd may keep keys of its own, in a database that outlives its members. A history of
    format 1 has operations on sets, queues and the like without the requests that they were made of.
    """
    is_other_store = run.facts is not None and (run.facts.any_program or not run.facts.full_api)
    return is_other_store or any("op" in operation.tags for operation in run.objects)


def _of_services(run: Run) -> tuple[set[bytes], set[bytes]]:
    """Returns the lock and election names in the run, and the keys that clients passed to those services.

    etcd's lock and election services write below these names, and change these keys.
    """
    names: set[bytes] = set()
    keys: set[bytes] = set()
    for operation in run.history:
        call = operation.call
        if isinstance(call, c.Other) and call.rpc.startswith(("Lock/", "Election/")):
            request = call.request.get("leader", call.request)
            if "key" in request:
                keys.add(c.data(request["key"]))
            else:
                names.add(c.data(request.get("name", "")))
    for operation in run.objects:
        if operation.tags.get("object") == "recipe":  # format 1 has only these lines of the services
            name: Any = operation.tags.get("key", "")
            names.add(name if isinstance(name, bytes) else c.data(name))
    return names, keys
