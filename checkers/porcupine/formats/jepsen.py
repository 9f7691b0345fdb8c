"""Translates the events of a Jepsen history into operations of the models in `porcupine.models`.

1. ``:ok`` took effect, ``:fail`` did not, and ``:info`` or no completion may have.
2. Two failures are responses, because their error names the state: a compare-and-swap with one of
   `COMPARISON_ERRORS`, and a dequeue or pop with one of `EMPTY_ERRORS`. What other errors state
   takes another call than the one invoked, which `porcupine.formats.failures` puts in afterwards.
3. Every client operation is translated, or the history is refused. Only the nemesis is skipped.
4. Operations on independent keys become `porcupine.models.keyed.On`.
"""

from __future__ import annotations

import reprlib
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Any

from porcupine.formats import lookalikes
from porcupine.formats.events import EVENTS, LINES, UNTIMED, called_again, never_called
from porcupine.formats.failures import error_name
from porcupine.formats.independent import (
    MICRO_OPERATIONS,
    READS,
    Exchange,
    is_pair,
    is_transaction,
    key_of,
    split_keys,
)
from porcupine.formats.jepsen_events import Event as Event
from porcupine.formats.jepsen_events import from_edn as from_edn
from porcupine.formats.jepsen_events import logged as logged
from porcupine.history import History, HistoryError, Operation, Outcome
from porcupine.models.keyed import On

COMPARISON_ERRORS = ("precondition-failed", "key-does-not-exist")
EMPTY_ERRORS = ("empty", "exhausted")
_OUTCOMES = {"ok": Outcome.OK, "fail": Outcome.FAILED, "info": Outcome.UNKNOWN}
_KINDS = frozenset(("invoke", *_OUTCOMES))
_OK, _FAILED, _UNKNOWN = _OUTCOMES.values()  # a member costs more to look up through its class

Call = Callable[[Event], Hashable]
"""A function that translates a Jepsen invocation into a model's call. It raises TypeError or ValueError for
an operation that the model does not have.
"""
End = Callable[[Event, Any], tuple[Outcome, Hashable]]
"""A function that translates a Jepsen completion other than ``:info`` into (outcome, response). Its second
argument is the call that is completed.
"""


def exchanges_of(events: Iterable[Event]) -> list[Exchange]:
    """Pairs invocations with their completions, and splits the keys off their values.

    Raises HistoryError with the number of a malformed line.
    """
    exchanges = _paired(events)
    split_keys(exchanges)
    lookalikes.separate(exchanges)
    return exchanges


def history_of(exchanges: Sequence[Exchange], model: str) -> History:
    """Translates paired Jepsen events into a history for the named model of `VOCABULARIES`.

    Raises HistoryError for an operation that the model does not have.
    """
    call, end = VOCABULARIES[model]
    if model != "txn" and exchanges and UNTIMED in exchanges[0].operation.tags:
        raise HistoryError(f"it has no invocations, and the model {model} needs their times")
    if call is register_call:
        if has_versions(exchanges):
            raise HistoryError("the values are [version value] pairs: use the model versioned-register")
        call = _one_register_call
    return keyed_history(exchanges, call, end)


def keyed_history(exchanges: Sequence[Exchange], call: Call, end: End) -> History:
    """Converts paired Jepsen events into a history that the linearizability checker can take.

    `call` translates each invocation, and `end` each completion. A call on one of several independent keys is
    tagged with that key, as `On(key, call)`, unless the call names its key itself.
    """
    _translate(exchanges, call, end)
    if call not in (map_call, _txn_call):
        for each in exchanges:
            if (key := each.invocation.key) is not None:
                each.operation.call = tuple.__new__(On, (key, each.operation.call))
    return History([each.operation for each in exchanges])


def read_events(events: Iterable[Event], call: Call, end: End) -> History:
    """Builds a history from events, translating invocations with `call` and completions with `end`.

    Both get the values as recorded, without keys split off. Raises HistoryError for a malformed line.
    """
    exchanges = _paired(events)
    _translate(exchanges, call, end)
    return History(each.operation for each in exchanges)


def has_versions(exchanges: Sequence[Exchange]) -> bool:
    """Returns whether the history is of the versioned registers of Jepsen's etcd test.

    Their operations are invoked with ``[nil value]``.
    """
    return bool(exchanges) and all(
        is_pair(value := each.invocation.value)
        and value[0] is None
        and (each.invocation.function != "cas" or is_pair(value[1]))
        for each in exchanges
    )


def _paired(events: Iterable[Event]) -> list[Exchange]:
    """Pairs each invocation with its completion. It works like `events.Pairing`, but in a single loop."""
    exchanges: list[Exchange] = []
    running: dict[Hashable, Exchange] = {}
    now, rest = 0, iter(events)
    for event in rest:
        line, process, kind, function, _, key, _ = event
        if kind not in _KINDS:
            event = event._replace(kind=kind.lower(), function=function.lower())  # the names of Java's enums
            if event.kind not in _KINDS:
                raise HistoryError(f"unknown kind of event :{kind}", line)
            kind, function = event.kind, event.function
        exchange = running.pop(process, None)
        if exchange is None and kind != "invoke":
            if kind == "info" and not str(process).isdecimal():
                continue  # a nemesis under another name
            if exchanges:
                raise never_called(process, line)
            return _without_invocations([event, *rest])
        now = line if line > now else now + 1
        if exchange is None:
            operation = Operation(
                process, None, now, None, _UNKNOWN, None, len(exchanges), LINES if now == line else EVENTS
            )
            running[process] = exchange = Exchange(operation, event)
            exchanges.append(exchange)
        elif kind == "invoke":
            alone = process == 0 and all(each.operation.client == 0 for each in exchanges)
            hint = ': events without a field "process" are all of process 0' if alone else ""
            raise called_again(process, line, hint)
        elif kind != "info":
            _, _, _, invoked, _, own_key, _ = exchange.invocation
            if function != invoked:
                raise HistoryError(f"process {process} invoked :{invoked}, not :{function}", line)
            if own_key is not None and own_key != key:
                if key is not None:
                    raise HistoryError(f"process {process} invoked on key {own_key!r}, not {key!r}", line)
                event = event._replace(key=own_key)
            exchange.completion, exchange.operation.return_time_ns = event, now
    return exchanges


def _has_transaction(event: Event) -> bool:
    value = event.value if key_of(event) is None else event.value[1]
    return event.function == "txn" or (bool(value) and is_transaction(value))


def _without_invocations(events: Sequence[Event]) -> list[Exchange]:
    """Builds operations from a transaction history that has only completions, as Elle accepts it.

    Raises HistoryError if the history has invocations after all, or is not of transactions.
    """
    first, invoked = events[0], any(each.kind.lower() == "invoke" for each in events)
    if invoked or not _has_transaction(first):
        hint = "" if invoked else ": the history has no invocations, which linearizability needs"
        raise never_called(first.process, first.line, hint)
    exchanges = []
    for event in (each for each in events if each.kind != "info" or _has_transaction(each)):
        invocation = event._replace(kind="INVOKE" if event.kind.isupper() else "invoke")
        exchanges += _paired((invocation, event))
    now = 0
    for number, each in enumerate(exchanges):
        operation, now = each.operation, max(now + 1, each.invocation.line)
        operation.id, operation.call_time_ns = number, now
        operation.return_time_ns = now if each.completion else None
        operation.tags = {**(LINES if now == each.invocation.line else EVENTS), UNTIMED: True}
    return exchanges


def _translate(exchanges: Iterable[Exchange], call: Call, end: End) -> None:
    for each in exchanges:
        operation, event = each.operation, each.invocation
        try:
            operation.call = asked = call(event)
            if each.completion is not None:
                event = each.completion
                outcome, response = end(event, asked)
                operation.outcome, operation.response = outcome, response if outcome is _OK else None
                if outcome is _UNKNOWN:
                    operation.return_time_ns = None
        except HistoryError:
            raise
        except (TypeError, ValueError) as error:
            raise HistoryError(str(error), event.line) from error


def _unknown(event: Event, what: str) -> ValueError:
    return ValueError(f"not an operation of {what}: :{event.function} {reprlib.repr(event.value)}")


def _one_register_call(event: Event) -> Hashable:
    if event.function in READS and not (event.value and is_transaction(event.value)):
        return ("read",)
    if event.function == "write":
        return ("write", event.value)
    if event.function == "cas" and is_pair(event.value):
        return ("cas", *event.value)
    raise _unknown(event, "a register")


def register_call(event: Event) -> Hashable:
    """Translates a register invocation into a model's call, for `read_events`.

    If the event's value can be ``[key value]``, the call is on that key's register.
    """
    key = key_of(event)
    if key is None:
        return _one_register_call(event)
    return On(key, _one_register_call(event._replace(value=event.value[1])))


def register_end(event: Event, call: Any) -> tuple[Outcome, Hashable]:
    value = event.value
    if isinstance(call, On):
        call, value = call.call, value[1] if is_pair(value) else value
    if event.kind == "ok":
        if call[0] == "read":
            return _OK, value
        asked = call[1:] if call[0] == "cas" else call[1]
        if value != asked and (asked is None or type(value) is type(asked)):  # another type is a status
            raise ValueError(f":{call[0]} of {reprlib.repr(asked)} completes with {reprlib.repr(value)}")
        return _OK, (value is not False) if call[0] == "cas" else None
    # A store may refuse to compare an absent key with nil, which says nothing against the comparison.
    compared = call[0] == "cas" and call[1] is not None and error_name(event.error) in COMPARISON_ERRORS
    return (_OK, False) if compared else (_FAILED, None)


def _versioned_call(event: Event) -> Hashable:
    if not is_pair(event.value):
        raise _unknown(event, "a versioned register")
    return _one_register_call(event._replace(value=event.value[1]))


def _versioned_end(event: Event, call: Any) -> tuple[Outcome, Hashable]:
    match event.kind, event.value:
        case "fail", _:
            return Outcome.FAILED, None
        case _, (int() | None as version, _):
            return Outcome.OK, event.value if call[0] == "read" else version
    raise _unknown(event, "a versioned register")


def map_call(event: Event) -> Hashable:
    key, value = str(event.key) if isinstance(event.key, int) else event.key, event.value
    if event.function == "get" and isinstance(key, str):
        return ("get", key)
    if event.function in ("put", "append") and isinstance(key, str) and isinstance(value, str):
        return (event.function, key, value)
    raise ValueError(f"not an operation of a map: :{event.function} :key {key!r} :value {value!r}")


def map_end(event: Event, call: Any) -> tuple[Outcome, Hashable]:
    if event.kind == "fail":
        return Outcome.FAILED, None
    return Outcome.OK, ("" if event.value is None else event.value) if call[0] == "get" else None


def counter_call(event: Event) -> Hashable:
    if event.function == "add" and type(event.value) is int:
        return ("add", event.value)
    if event.function in READS:
        return ("get",)
    raise _unknown(event, "a counter")


def _calls(what: str, with_value: Sequence[str], without: Sequence[str]) -> Call:
    def call(event: Event) -> Hashable:
        name = "read" if event.function in READS else event.function
        if name in with_value and event.value is not None:
            return (name, event.value)
        if name in without:
            return (name,)
        raise _unknown(event, what)

    return call


set_call = _calls("a set", ["add", "remove"], ["read"])
queue_call = _calls("a queue", ["enqueue"], ["dequeue", "drain"])
lock_call = _calls("a mutex", [], ["acquire", "release"])
object_call = _calls("a set, counter or queue", ["add", "remove", "enqueue"], ["read", "dequeue", "drain"])


def object_end(event: Event, call: Any) -> tuple[Outcome, Hashable]:
    name, value = call[0], event.value
    if event.kind == "fail":
        empty = any(error_name(each) in EMPTY_ERRORS for each in (event.error, value))
        return Outcome.OK if empty and name in ("dequeue", "pop") else Outcome.FAILED, None
    if name == "read" and isinstance(value, tuple) and len(elements := frozenset(value)) == len(value):
        return Outcome.OK, elements
    return Outcome.OK, value if name in ("read", "get", "dequeue", "drain", "pop") else None


def _set_end(event: Event, call: Any) -> tuple[Outcome, Hashable]:
    """Returns the outcome and response of a set operation. As in Clojure, nil counts as an empty
    collection.
    """
    return object_end(event._replace(value=()) if event.value is None else event, call)


def _token_end(event: Event, call: Any) -> tuple[Outcome, Hashable]:
    outcome, _ = object_end(event, call)
    return outcome, event.value if outcome is Outcome.OK and call == ("acquire",) else None


def _bank_end(event: Event, call: Any) -> tuple[Outcome, Hashable]:
    if event.kind == "fail" or call[0] != "read":
        return _OUTCOMES[event.kind], None
    if isinstance(event.value, dict):
        return Outcome.OK, tuple(event.value.items())
    if isinstance(event.value, tuple):
        return Outcome.OK, event.value if all(map(is_pair, event.value)) else tuple(enumerate(event.value))
    raise _unknown(event, "a bank")


def _micro_operations(event: Event) -> tuple[tuple[str, Hashable, Hashable], ...]:
    if not is_transaction(event.value):
        raise ValueError(
            f"a transaction is {reprlib.repr(event.value)} (:{event.function}), not a vector of"
            " the micro-operations :r, :w and :append"
        )
    return tuple(
        (MICRO_OPERATIONS[f], key if event.key is None else (event.key, key), value[0] if value else None)
        for f, key, *value in event.value
    )


def _txn_call(event: Event) -> Hashable:
    return ("txn", _micro_operations(event))


def _txn_end(event: Event, call: Any) -> tuple[Outcome, Hashable]:
    if event.kind == "fail":
        return Outcome.FAILED, None
    done = _micro_operations(event)
    asked, told = ([each[:2] if each[0] == "r" else each for each in micros] for micros in (call[1], done))
    if asked != told:
        raise ValueError("the transaction completes with other micro-operations than it was invoked with")
    return Outcome.OK, (("txn", done),)


VOCABULARIES: Mapping[str, tuple[Call, End]] = {
    "register": (register_call, register_end),
    "cas-register": (register_call, register_end),
    "versioned-register": (_versioned_call, _versioned_end),
    "multi-register": (_txn_call, _txn_end),
    "txn": (_txn_call, _txn_end),
    "kv": (map_call, map_end),
    "kv-whole": (map_call, map_end),
    "counter": (counter_call, object_end),
    "set": (set_call, _set_end),
    "queue": (queue_call, object_end),
    "stack": (_calls("a stack", ["push"], ["pop"]), object_end),
    "priority-queue": (_calls("a priority queue", ["push"], ["pop"]), object_end),
    "mutex": (lock_call, object_end),
    "fenced-mutex": (lock_call, _token_end),
    "bank": (_calls("a bank", ["transfer"], ["read"]), _bank_end),
}
"""Maps each model's name to the functions that translate Jepsen's invocations and completions for it."""
