"""Extracts lock and election operations from a history, for the lock checks.

`recipes` finds both the calls to etcd's services (v3lock, v3election) and the recipes that clients carry out
themselves. A key ``name/lease in hex`` stands for a holder; its create revision is the fencing token. The
lock service does not return the token. It is looked up in the store's contents if the store was watched, and
is otherwise unknown. Each message of an Observe stream is an `Observe` of its own, whose call and return time
are both the arrival.

A client that carries out the recipe itself records what its calls mean together, as operations on an object
of the kind "recipe" whose key is the name:

    ["lock", lease]                    -> [revision at which it saw that it holds, key, token]
    ["campaign", lease, value]         -> [revision, key, token]
    ["unlock", key], ["proclaim", key, token, value], ["resign", key, token]    -> [revision]

A write that is guarded by a lock is a txn whose compare is ``create(lock key) = token`` and whose success
branch holds puts.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from operator import attrgetter
from typing import Any, Final, NamedTuple, cast

from gauntlet.checkers.decoding.messages import kv_of
from gauntlet.checkers.etcd.calls import KV, Other, data
from gauntlet.checkers.run import Fields, Run
from gauntlet.checkers.timeline.store import Store
from porcupine.history import Operation


class Lock(NamedTuple):
    name: bytes
    lease: int


class Unlock(NamedTuple):
    name: bytes
    key: bytes


class Campaign(NamedTuple):
    name: bytes
    lease: int
    value: bytes


class Proclaim(NamedTuple):
    name: bytes
    key: bytes
    token: int | None
    value: bytes


class Resign(NamedTuple):
    name: bytes
    key: bytes
    token: int | None


class Leader(NamedTuple):
    name: bytes


class Observe(NamedTuple):
    name: bytes
    observer: str


class Held(NamedTuple):
    """The response to a successful lock or campaign request: the holder's key and fencing token."""

    revision: int | None
    key: bytes
    token: int | None


class Done(NamedTuple):
    revision: int | None


class Seen(NamedTuple):
    """The response to an election's Leader request, or one message of its Observe stream."""

    revision: int | None
    kv: KV


Recipe = Lock | Unlock | Campaign | Proclaim | Resign | Leader | Observe


def recipes(run: Run, store: Store | None = None) -> list[Operation]:
    """Returns the run's lock and election operations in the order of their calls, with requests and responses
    converted to this module's types.
    """
    found = [_composed(each) for each in run.objects if each.tags.get("object") == "recipe"]
    for operation in run.history:
        call = operation.call
        if isinstance(call, Other) and call.rpc in _CALLS:
            asked = _CALLS[call.rpc](call.request)
            answer = _answer(asked, operation.response, store) if operation.is_ok else None
            found.append(replace(operation, call=asked, response=answer))
    return sorted(found, key=attrgetter("call_time_ns"))


_COMPOSED: Final[Mapping[str, Callable[..., Recipe]]] = {
    each.__name__.lower(): each for each in (Lock, Unlock, Campaign, Proclaim, Resign)
}


def _composed(operation: Operation) -> Operation:
    """Converts an operation that a client recorded for its own lock or election recipe to this module's
    types. Raises ValueError if it is not a valid recipe operation.
    """

    def fields(values: Any) -> list[Any]:
        return [each.encode() if isinstance(each, str) else each for each in values]

    try:
        kind, *arguments = cast(Any, operation.call)
        call = _COMPOSED[kind](*fields((operation.tags["key"], *arguments)))
        answer = Held if isinstance(call, (Lock, Campaign)) else Done
        response = answer(*fields(operation.response)) if operation.is_ok else None
    except (KeyError, TypeError) as error:
        raise ValueError(
            f"operation {operation.id}: {operation.call!r} is no operation of a recipe"
        ) from error
    return replace(operation, call=call, response=response)


def _proclaim(request: Fields) -> Proclaim:
    leader = request.get("leader", {})
    name, key = data(leader.get("name", "")), data(leader.get("key", ""))
    return Proclaim(name, key, leader.get("rev"), data(request.get("value", "")))


def _resign(request: Fields) -> Resign:
    leader = request.get("leader", {})
    return Resign(data(leader.get("name", "")), data(leader.get("key", "")), leader.get("rev"))


def _unlock(request: Fields) -> Unlock:
    key = data(request.get("key", ""))
    return Unlock(key.rpartition(b"/")[0], key)


_CALLS: Final[Mapping[str, Callable[[Fields], Recipe]]] = {
    "Lock/Lock": lambda request: Lock(data(request.get("name", "")), request.get("lease", 0)),
    "Lock/Unlock": _unlock,
    "Election/Campaign": lambda request: Campaign(
        data(request.get("name", "")), request.get("lease", 0), data(request.get("value", ""))
    ),
    "Election/Proclaim": _proclaim,
    "Election/Resign": _resign,
    "Election/Leader": lambda request: Leader(data(request.get("name", ""))),
    "Election/Observe": lambda request: Observe(data(request.get("name", "")), str(request["observer"])),
}


def _answer(call: Recipe, response: Any, store: Store | None) -> Held | Done | Seen:
    revision = response.get("header", {}).get("revision")
    if isinstance(call, Lock):
        key = data(response.get("key", ""))
        there = None if store is None or revision is None else store.get(key, revision)
        return Held(revision, key, None if there is None else there.create_revision)
    if isinstance(call, Campaign):
        leader = response.get("leader", {})
        return Held(revision, data(leader.get("key", "")), leader.get("rev"))
    if isinstance(call, (Leader, Observe)):
        return Seen(revision, kv_of(response.get("kv", {})))
    return Done(revision)


def name_of(operation: Operation) -> bytes:
    """Returns the name of the lock or election that the operation acts on."""
    call: Any = operation.call
    name: bytes = call.name
    return name


def words(operation: Operation) -> str:
    """Describes a lock or election operation in one line: kind, client, member, times and result."""
    call: Any = operation.call
    kind = type(call).__name__.lower()
    name = repr(call.name.decode("utf-8", "replace")) if hasattr(call, "name") else ""
    answer: Any = operation.response
    if isinstance(answer, Held):
        said = f", granted with key {answer.key.decode('utf-8', 'replace')!r}"
        if answer.token is not None:
            said += f" created at {answer.token}"
    elif isinstance(answer, Seen):
        said = f", showed {answer.kv.key.decode('utf-8', 'replace')!r} created at {answer.kv.create_revision}"
    elif operation.is_ok and getattr(answer, "revision", None) is not None:
        said = f", returned at revision {answer.revision}"
    else:
        said = f", {operation.outcome.value}"
    member = operation.tags.get("member")
    where = f" on {member}" if member else ""
    begin, end = operation.call_time_ns, operation.return_time_ns
    until = "no response" if end is None else f"{end / 1e9:.3f} s"
    return f"{kind} {name} by client {operation.client}{where} ({begin / 1e9:.3f} s to {until}{said})"
