"""Tells whether the values of a Jepsen history are ``[key value]`` pairs (`jepsen.independent`).

A pair may also be an ordinary value, so the whole history decides. It has keys if every invocation carries
one. A read may instead be invoked with nil and return ``[key value]``. Other tools use a ``:key`` field.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from typing import Any

from porcupine.formats.jepsen_events import Event
from porcupine.history import HistoryError, Operation

READS = ("read", "get", "final-read")
_NO_ARGUMENT = (*READS, "dequeue", "drain", "pop", "acquire", "release")
MICRO_OPERATIONS = {"r": "r", "w": "w", "append": "append", "read": "r", "write": "w"}
MICRO_OPERATIONS |= {name.upper(): meant for name, meant in MICRO_OPERATIONS.items()}


@dataclass(slots=True)
class Exchange:
    """A Jepsen invocation, its ``:ok`` or ``:fail`` event if any, and the operation that is built from
    them.
    """

    operation: Operation
    invocation: Event
    completion: Event | None = None
    has_known_key: bool = True
    """Whether the operation's key comes from the history. It is False for a read that names no key in a
    history with keys; such a read is given an arbitrary key.
    """

    @property
    def ok(self) -> bool:
        return self.completion is not None and self.completion.kind == "ok"

    @property
    def result(self) -> Any:
        completion = self.completion
        return completion.value if completion is not None and completion.kind == "ok" else None


def is_pair(value: object) -> bool:
    return isinstance(value, tuple) and len(value) == 2


def is_transaction(value: object) -> bool:
    """Returns whether the value is a vector of micro-operations, such as ``[[:r k nil] [:w k 1]]``."""
    return isinstance(value, tuple) and all(
        isinstance(each, tuple) and len(each) in (2, 3) and each[0] in MICRO_OPERATIONS for each in value
    )


def key_of(event: Event) -> Hashable:
    """Returns the event's key if its value can be read as ``[key value]``, else None."""
    if not is_pair(event.value):
        return None
    key, value = event.value
    if isinstance(key, tuple) and is_transaction(event.value):
        return None
    if (event.function == "cas" and not is_pair(value)) or (
        event.function == "txn" and not is_transaction(value)
    ):
        return None
    found: Hashable = key
    return found


def split_keys(exchanges: Sequence[Exchange]) -> None:
    """Splits the ``[key value]`` values of a multi-key Jepsen history in place, so that each event has its
    key in `Event.key` and only the value as its value. Afterwards all invocations have a key, or none has.
    """
    if any(each.invocation.key is not None for each in exchanges):
        if lacking := next((each.invocation for each in exchanges if each.invocation.key is None), None):
            raise HistoryError(f":{lacking.function} has no :key, but other operations do", lacking.line)
        return
    _nest_flat_swaps(exchanges)
    first = next((key for each in exchanges if (key := key_of(each.invocation)) is not None), None)
    if first is None or _is_set_of_pairs(exchanges) or _is_register_of_pairs(exchanges):
        return
    keys = [_key(each, first) for each in exchanges]
    if None in keys:
        if keyed := next((each.invocation for each in exchanges if _must_be_keyed(each.invocation)), None):
            lacking = exchanges[keys.index(None)].invocation
            reason = f":{lacking.function} has no key, but line {keyed.line} has [key value]"
            raise HistoryError(reason, lacking.line)
        return
    for each, key in zip(exchanges, keys, strict=True):
        if each.completion is not None and is_pair(value := each.completion.value):
            if value[0] == key:
                each.completion = _on_key(each.completion, key, value[1])
            elif each.ok:
                reason = f"the operation was invoked on key {key!r} and completes on key {value[0]!r}"
                raise HistoryError(reason, each.completion.line)
        value = each.invocation.value
        each.has_known_key = value is not None or (each.completion or each.invocation).key is not None
        each.invocation = _on_key(each.invocation, key, value and value[1])


def _on_key(event: Event, key: Hashable, value: object) -> Event:
    """Returns the event with this key and value, several times as fast as `Event._replace`."""
    line, process, kind, function, _, _, error = event
    return tuple.__new__(Event, (line, process, kind, function, value, key, error))


def _nest_flat_swaps(exchanges: Sequence[Exchange]) -> None:
    """Rewrites each ``cas [key old new]`` to ``cas [key [old new]]``, in place."""

    def nested(event: Event) -> Event:
        flat = isinstance(value := event.value, tuple) and len(value) == 3
        return event._replace(value=(value[0], value[1:])) if flat else event

    for each in (each for each in exchanges if each.invocation.function == "cas"):
        each.invocation, each.completion = (
            nested(each.invocation),
            each.completion and nested(each.completion),
        )


def _key(exchange: Exchange, any_key: Hashable) -> Hashable:
    if exchange.invocation.value is not None or exchange.invocation.function not in READS:
        return key_of(exchange.invocation)
    if not exchange.ok:
        match exchange.completion:
            case Event(value=(key, None)) if key is not None:
                named: Hashable = key
                return named
        return any_key  # a read without a result constrains no key
    result = exchange.result
    return result[0] if is_pair(result) and not isinstance(result[0], tuple) else None


def _must_be_keyed(event: Event) -> bool:
    key = key_of(event)
    if key is None:
        return False
    if event.function == "cas":
        return not isinstance(key, tuple)
    return event.function in _NO_ARGUMENT and event.value[1] is None


def _is_register_of_pairs(exchanges: Sequence[Exchange]) -> bool:
    """Returns whether the history is of one register whose values are pairs, and so has no keys.

    ``cas [[1 2] [3 4]]`` swaps two pairs, unless the other operations have vectors as keys too.
    """
    if any(_must_be_keyed(each.invocation) for each in exchanges):
        return False
    vector_keys = {
        (each.invocation.function, isinstance(key_of(each.invocation), tuple)) for each in exchanges
    }
    return {("cas", True), ("write", False)} <= vector_keys and ("write", True) not in vector_keys


def _is_set_of_pairs(exchanges: Sequence[Exchange]) -> bool:
    """Returns whether the history is of one set whose elements are pairs, and so has no keys.

    That is so if it has adds, and every read returns a collection without a key.
    """
    results = [each.result for each in exchanges if each.ok and each.invocation.function in READS]
    return (
        bool(results)
        and all(isinstance(each, tuple | frozenset) and not is_pair(each) for each in results)
        and any(each.invocation.function == "add" for each in exchanges)
    )
