"""What the error of a failed Jepsen operation states about its object.

A failed operation has no effect, but an error such as ``:key-does-not-exist`` is a response all the same. The
operation is then checked as a read that observed what the error states. Other errors, such as a timeout,
state nothing.
"""

from __future__ import annotations

import re
from collections.abc import Hashable, Sequence
from contextlib import suppress
from dataclasses import replace
from enum import Enum, auto
from functools import lru_cache
from typing import Any, Final

from porcupine.formats import edn
from porcupine.formats.independent import Exchange
from porcupine.history import FAILURE, Failure, History, Operation, Outcome
from porcupine.models.keyed import On


class Claim(Enum):
    """What an operation's error implies about the object's state, such as that the key is absent."""

    ABSENT = auto()
    PRESENT = auto()
    MISMATCH = auto()
    EMPTY = auto()
    HELD = auto()
    NOT_HOLDER = auto()


_NAMES: Final = {
    Claim.ABSENT: ("key-does-not-exist", "key-not-found", "no-such-key", "not-found"),
    Claim.PRESENT: ("key-already-exists", "key-exists", "already-exists"),
    Claim.MISMATCH: ("precondition-failed", "value-mismatch"),
    Claim.EMPTY: ("empty", "exhausted"),
    Claim.HELD: ("already-held",),
    Claim.NOT_HOLDER: ("not-held", "not-lock-owner"),
}
CLAIMS: Final = {name: claim for claim, names in _NAMES.items() for name in names}
_NAME: Final = re.compile(r":?(?:[\w.-]+/)?([\w -]+)")

Observation = tuple[Hashable, Hashable]
"""The (call, response) of a read that expresses what a failed operation's error reveals about the state."""


def error_name(error: object) -> str:
    """Returns the name of a Jepsen error, in lower case and with hyphens, or "" if it has none.

    The error may be ``:name``, ``[:name details]``, or a map such as ``{:type :name}``. Each form may also be
    text, as in a log.
    """
    if isinstance(error, tuple) and error:
        error = error[0]
    elif isinstance(error, dict):
        names = (error_name(error.get(field)) for field in ("name", "type", "text", "message"))
        return next((name for name in names if name in CLAIMS), "")
    return _name_in_text(error) if isinstance(error, str) else ""


@lru_cache(maxsize=1024)
def _name_in_text(text: str) -> str:
    if text.startswith("[:"):  # a log prints the details without quotes, so they may not be EDN
        text = re.split(r"[\s\]]", text[1:], maxsplit=1)[0]
    elif text.startswith(("{", '"')):
        with suppress(edn.EdnError):
            return error_name(edn.read(text))
    if text.lower().startswith(("key ", "no such key")):  # Other texts may speak of a file or a host.
        text = text.partition(": ")[0]
    match = _NAME.fullmatch(text)
    return re.sub("[_ ]", "-", match[1].lower()) if match else ""


def observe(history: History, exchanges: Sequence[Exchange], model: str) -> tuple[History, list[Operation]]:
    """Turns failed operations whose error reveals state, such as "key not found", into reads of that state.

    Returns the resulting history (the same object if nothing changed), and the failed operations whose error
    the model cannot express.
    """
    observed: dict[Operation, Operation] = {}
    unchecked = []
    for exchange in exchanges:
        completion = exchange.completion
        if completion is None or completion.kind != "fail":
            continue
        error = completion.error
        if error is None and completion.value != exchange.invocation.value:
            error = completion.value  # where early releases of Jepsen have it
        if error is None or (name := error_name(error)) not in CLAIMS:
            continue
        operation = exchange.operation
        key, call = operation.call if isinstance(operation.call, On) else (None, operation.call)
        observation = _observation(model, CLAIMS[name], call) if exchange.has_known_key else None
        if observation is None:
            unchecked.append(operation)
            continue
        read, response = observation
        observed[operation] = replace(
            operation,
            call=read if key is None else On(key, read),
            outcome=Outcome.OK,
            response=response,
            tags={**operation.tags, FAILURE: Failure(call, name)},
        )
    if observed:
        history = History(observed.get(operation, operation) for operation in history)
    return history, unchecked


def _observation(model: str, claim: Claim, call: Any) -> Observation | None:
    """Returns the (call, response) of a read that observes what `claim` states, or None if the model has
    none.
    """
    match model, claim, call:
        case "register" | "cas-register", Claim.ABSENT, _:
            return ("read",), None
        case "versioned-register", Claim.ABSENT, _:
            return ("read",), (None, None)
        case "register" | "cas-register" | "versioned-register", Claim.PRESENT, _:
            return ("exists",), True
        # A store may refuse to compare an absent key with nil, which says nothing against the comparison.
        case _, Claim.MISMATCH, ("cas", expected, _) if expected is not None:
            return call, False
        case "kv" | "kv-whole", Claim.ABSENT, (_, key, *_):
            return ("get", key), ""
        # Of several keys, the error does not say which one is absent.
        case _, Claim.ABSENT, ("txn", micros) if len({key for _, key, _ in micros}) == 1:
            read = ("txn", (("r", micros[0][1], None),))
            return read, (read,)
        case "counter", Claim.ABSENT, _:
            return ("get",), 0
        case "set", Claim.ABSENT, ("remove", element):
            return ("contains", element), False
        case "set", Claim.PRESENT, ("add", element):
            return ("contains", element), True
        # Only of a read does :exhausted speak of the elements; a write may have run out of room.
        case ("set", Claim.ABSENT, _) | ("set", Claim.EMPTY, ("read",)):
            return ("read",), frozenset()
        case ("queue", Claim.ABSENT, _) | (_, Claim.EMPTY, ("dequeue" | "drain",)):
            return ("dequeue",), None
        case ("stack" | "priority-queue", Claim.ABSENT, _) | (_, Claim.EMPTY, ("pop",)):
            return ("pop",), None
        case _, Claim.HELD | Claim.PRESENT, ("acquire",):
            return ("locked",), True
        case _, Claim.NOT_HOLDER | Claim.ABSENT, ("release",):
            return ("holds",), False
        case "bank", Claim.ABSENT, ("read",):
            return call, ()
    return None
