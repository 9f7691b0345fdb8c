"""Reads a history of format 1 into the operations that `gauntlet.checkers.history` gives for format 2.

A line has ``id, client, member, op, key, args, call_ns, return_ns, outcome, response, error``. Its `op` is a
register operation (`register`), a call on keys or leases (`calls`), or one of the tables below. Any other
becomes a call that no model knows. A response field that was not recorded becomes None, which agrees with
anything.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping
from dataclasses import replace
from typing import Any, Final

from gauntlet.checkers.compat.format1 import calls, register
from gauntlet.checkers.etcd.calls import Other
from porcupine.history import History, HistoryError, Operation
from porcupine.jsonl import Record, frozen, operation_of

# kind of object -> op -> (the field of its argument, the field of its result)
_OBJECTS: Final[Mapping[str, Mapping[str, tuple[str | None, str | None]]]] = {
    "set": {
        "add": ("element", None),
        "read": (None, "elements"),
        "remove": ("element", "present"),
        "contains": ("element", "present"),
    },
    "counter": {"add": ("amount", "value"), "read": (None, "value")},
    "queue": {"enqueue": ("element", None), "dequeue": (None, "element"), "drain": (None, "elements")},
}
# op -> (the fields of its arguments, those of its result), in the order of `lock.records`
_RECIPES: Final = {
    "lock": (("lease",), ("revision", "key", "create_revision")),
    "campaign": (("lease", "value"), ("revision", "key", "create_revision")),
    "unlock": (("key",), ("revision",)),
    "proclaim": (("key", "create_revision", "value"), ("revision",)),
    "resign": (("key", "create_revision"), ("revision",)),
}
_ELECTION_READS: Final = {"leader": "Election/Leader", "observe": "Election/Observe"}


def operations_of(records: Iterable[tuple[int, Record]]) -> tuple[list[Operation], list[Operation]]:
    """Converts numbered records to (calls on etcd, operations on objects such as sets and locks), each sorted
    by call time. Raises HistoryError with the line number of a malformed record.
    """
    envelopes: list[Operation] = []
    converted: list[Operation] = []
    counters: set[Hashable] = set()
    for number, record in records:
        try:
            envelopes.append(operation_of(record, lambda line: (line["op"], None)))
            converted.append(_converted(envelopes[-1], record, counters))
        except KeyError as error:
            raise HistoryError(f"the field {error.args[0]!r} is missing", number) from error
        except (AttributeError, TypeError, ValueError) as error:
            raise HistoryError(str(error), number) from error
    # History validates and numbers the envelopes; it cannot hold `Other`, which is not hashable.
    by_tags = {id(envelope.tags): each for envelope, each in zip(envelopes, converted, strict=True)}
    history: list[Operation] = []
    objects: list[Operation] = []
    for envelope in History(envelopes):
        operation = by_tags[id(envelope.tags)]
        operation.id = envelope.id
        (objects if "object" in operation.tags else history).append(operation)
    return history, objects


def _converted(envelope: Operation, record: Record, counters: set[Hashable]) -> Operation:
    """Returns `envelope` with its call and response decoded from `record`.

    `counters` collects the keys that are known to hold a counter, because an unanswered read does not show
    what kind of object it reads.
    """
    op, key, args = record["op"], record.get("key"), record.get("args") or {}
    response = (record.get("response") or {}) if envelope.is_ok else {}
    if not (isinstance(op, str) and isinstance(args, Mapping) and isinstance(response, Mapping)):
        raise ValueError("op must be a string, and args and response objects")

    def operation(call: Any, answer: Any, **tags: Any) -> Operation:
        answer = answer if envelope.is_ok else None
        return replace(envelope, call=call, response=answer, tags={**envelope.tags, **tags})

    if recorded := register.decode(record):
        call = register.etcd_call(recorded[0], envelope)
        answer = register.etcd_answer(recorded[0], recorded[1] or register.Answer())
        return calls.refused(operation(call, answer, **{register.TAG: recorded}))
    if op == "txn" and "txn" in args:
        return operation((op, frozen(args["txn"])), frozen(response), object="txn")
    if op in calls.OPS:
        call = calls.decode_call(record)
        return calls.refused(operation(call, calls.decode_answer(call, response) if envelope.is_ok else None))
    if op in _RECIPES:
        asked, told = _RECIPES[op]
        name = key if isinstance(key, str) else calls.decode_bytes("key", key)
        held = _values(response, told) if envelope.is_ok else None
        return operation((op, *_values(args, asked)), held, object="recipe", key=name)
    if op in _ELECTION_READS:
        seen = {**response, "header": {"revision": response.get("revision")}}
        return operation(Other(_ELECTION_READS[op], {**args, "name": key}), seen)
    kind = next((kind for kind, ops in _OBJECTS.items() if op in ops), None)
    if kind is None:
        return operation(Other(op, {**args, "key": key}), response)
    key = frozen(key)
    of_a_set = "element" in args or "elements" in response
    if op in _OBJECTS["counter"] and not of_a_set and ("amount" in args or response or key in counters):
        kind = "counter"
        counters.add(key)
    argument, result = _OBJECTS[kind][op]
    arguments = () if argument is None else (frozen(args.get(argument)),)
    return operation((op, *arguments), frozen(response.get(result)), object=kind, key=key)


def _values(fields: Record, names: Iterable[str]) -> tuple[Any, ...]:
    fields = {"lease": 0, "value": "", **fields}
    return tuple(
        calls.decode_bytes(name, fields[name]) if name in ("key", "value") else fields.get(name)
        for name in names
    )
