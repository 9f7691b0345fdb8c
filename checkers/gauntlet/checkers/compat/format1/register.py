"""The register operations of format 1 (get, put, delete, cas), and the etcd calls that they were sent as."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from gauntlet.checkers.etcd import calls as c
from porcupine.history import Operation
from porcupine.jsonl import Record

TAG = "register"  # of an operation that was recorded as one of these: its (Call, Answer)


class Call(NamedTuple):
    """A request of the register workload: a get, put, delete or compare-and-swap of one key."""

    op: str  # get, put, delete, cas
    key: str
    value: str | None = None  # of put and cas
    expected: int | None = None  # of cas: the mod_revision, 0 for an absent key


class Answer(NamedTuple):
    """etcd's response to a register operation. A field is None if the response does not include it."""

    revision: int | None = None  # of the header
    value: str | None = None
    mod_revision: int | None = None  # 0: the key is absent
    version: int | None = None
    create_revision: int | None = None
    deleted: int | None = None
    succeeded: bool | None = None


_INTEGERS = ("revision", "mod_revision", "version", "create_revision", "deleted")


def decode(record: Record) -> tuple[Call, Answer | None] | None:
    """Decodes a history line into a register operation's (call, response). Returns None for a line of another
    kind, and raises ValueError or KeyError for a malformed one.
    """
    op, key, args = record["op"], record.get("key"), record.get("args") or {}
    match op:
        case "get" | "delete":
            call = Call(op, _text("key", key))
        case "put" if args.keys() == {"value"} and isinstance(key, str) and isinstance(args["value"], str):
            call = Call(op, key, args["value"])
        case "cas":
            expected = _integer("expected", args["expected"])
            call = Call(op, _text("key", key), _text("value", args["value"]), expected)
        case _:
            return None
    return call, _answer(record.get("response"))


def _answer(response: object) -> Answer | None:
    if response is None:
        return None
    if not isinstance(response, Mapping):
        raise ValueError(f"response is {response!r}, not an object or null")
    numbers = {name: _integer(name, response[name]) for name in _INTEGERS if response.get(name) is not None}
    value, succeeded = response.get("value"), response.get("succeeded")
    if value is not None:
        _text("value", value)
    if succeeded is not None and not isinstance(succeeded, bool):
        raise ValueError(f"succeeded is {succeeded!r}, not a bool")
    return Answer(value=value, succeeded=succeeded, **numbers)


def _text(name: str, value: object) -> str:
    if not isinstance(value, str):
        raise ValueError(f"{name} is {value!r}, not a string")
    return value


def _integer(name: str, value: object) -> int:
    if not isinstance(value, int) or isinstance(value, bool):
        raise ValueError(f"{name} is {value!r}, not an integer")
    return value


def is_serializable(operation: Operation) -> bool:
    """Returns whether the operation is a serializable read, which may return any past state and is not
    constrained by real time.
    """
    args = operation.tags.get("args")
    return isinstance(args, Mapping) and bool(args.get("serializable"))


def answer_of(operation: Operation) -> Answer:
    """Returns the response of a register operation, or an empty `Answer` if it has none."""
    return operation.response if isinstance(operation.response, Answer) else Answer()


def etcd_call(call: Call, operation: Operation) -> c.Call:
    key, value = call.key.encode(), (call.value or "").encode()
    match call.op:
        case "get":
            return c.Range(key, serializable=is_serializable(operation))
        case "put":
            return c.Put(key, value)
        case "delete":
            return c.Delete(key)
    unchanged = c.Compare(key, "mod", "=", call.expected or 0)
    return c.Txn((unchanged,), (c.Put(key, value),), (c.Range(key),))


def etcd_answer(call: Call, answer: Answer) -> c.Answer:
    match call.op:
        case "get":
            return _seen(call, answer)
        case "put":
            return c.PutAnswer(answer.revision)
        case "delete":
            return c.DeleteAnswer(answer.revision, answer.deleted or 0)
    inner: c.Answer = c.PutAnswer(None) if answer.succeeded else _seen(call, answer)
    return c.TxnAnswer(answer.revision, bool(answer.succeeded), (inner,))


def _seen(call: Call, answer: Answer) -> c.RangeAnswer:
    if answer.mod_revision is None:
        return c.RangeAnswer(answer.revision, None)
    if answer.mod_revision == 0:
        return c.RangeAnswer(answer.revision, ())
    value = None if answer.value is None else answer.value.encode()
    kv = c.KV(call.key.encode(), value, answer.create_revision, answer.mod_revision, answer.version, None)
    return c.RangeAnswer(answer.revision, (kv,))
