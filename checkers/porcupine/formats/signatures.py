"""Lists the operations of each built-in model, to infer a history's model and to reject a wrong one."""

from __future__ import annotations

import reprlib
from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Any, Final

from porcupine.formats.events import TIMES
from porcupine.formats.independent import READS, is_pair, is_transaction
from porcupine.history import HistoryError, Operation
from porcupine.models.keyed import On

_REGISTER: Final = {"read": 0, "write": 1}
ARGUMENTS: Final = {
    "register": _REGISTER,
    **dict.fromkeys(("cas-register", "versioned-register"), _REGISTER | {"cas": 2}),
    **{name: {"txn": 1} for name in ("txn", "multi-register")},
    **{name: {"get": 1, "put": 2, "append": 2} for name in ("kv", "kv-whole")},
    "counter": {"add": 1, "get": 0, "read": 0},
    "set": {"add": 1, "remove": 1, "contains": 1, "read": 0},
    "queue": {"enqueue": 1, "dequeue": 0, "drain": 0},
    **{name: {"push": 1, "pop": 0} for name in ("stack", "priority-queue")},
    **{name: {"acquire": 0, "release": 0} for name in ("mutex", "fenced-mutex")},
    "bank": {"transfer": 1, "read": 0},
}
"""The number of arguments that each operation takes, by model name and then by operation name."""


def _is_collection(value: object) -> bool:
    return isinstance(value, tuple | frozenset)


def _is_map(value: Any) -> bool:
    return isinstance(value, tuple) and all(map(is_pair, value))


_RESPONSES: Final[dict[tuple[str, str], Callable[[Any], bool]]] = {
    ("counter", "add"): lambda value: value is None or type(value) is int,
    ("counter", "get"): lambda value: type(value) is int,
    ("counter", "read"): lambda value: type(value) is int,
    ("cas-register", "cas"): lambda value: value in (True, False, None),
    ("set", "read"): _is_collection,
    ("queue", "drain"): _is_collection,
    ("bank", "read"): _is_map,
    ("multi-register", "txn"): lambda value: _is_map(value) and is_transaction(dict(value).get("txn")),
}


def micros_of(fields: Any) -> list[tuple[str, Hashable, Hashable]]:
    """Returns the well-formed micro-operations under the name "txn" in a tuple of (name, value) pairs."""
    txn: Any = dict(fields).get("txn") if _is_map(fields) else None
    return [each for each in txn if len(each) == 3] if is_transaction(txn) else []


def require_fit(operations: Sequence[Operation], model: str) -> None:
    """Raises HistoryError for the first operation that does not fit the model, even if no search reaches
    it.
    """
    arguments = ARGUMENTS[model]
    responses = {function: fits for (name, function), fits in _RESPONSES.items() if name == model}
    transactions = operations if model == "txn" else ()
    lists = {key for each in transactions for f, key, _ in micros_of((each.call,)) if f == "append"}
    for each in operations:
        call: Any = each.call.call if isinstance(each.call, On) else each.call
        if not (isinstance(call, tuple) and call and arguments.get(call[0]) == len(call) - 1):
            reason = f"{reprlib.repr(call)} is no operation of a {model}, which has {', '.join(arguments)}"
        elif (fits := responses.get(call[0])) and each.is_ok and not fits(each.response):
            reason = f"{call[0]} of a {model} cannot return {reprlib.repr(each.response)}"
        elif lists and any(
            f == "r" and key in lists and not isinstance(value, tuple | None)
            for f, key, value in micros_of(each.response)
        ):
            reason = "a key that is appended to is read as something other than a list"
        else:
            continue
        if each.tags.get(TIMES) == "line":
            raise HistoryError(reason, each.call_time_ns)
        raise HistoryError(f"operation {each.id}: {reason}")


def infer(operations: Iterable[tuple[str, object]]) -> str:
    """Returns the name of the built-in model that fits these (function, response or None) pairs.

    Raises HistoryError unless exactly one model fits.
    """
    seen = {("read" if function in READS else function, type(response)) for function, response in operations}
    functions = {function for function, _ in seen}
    others = functions - {"read"}
    read = {kind for function, kind in seen if function == "read"} - {type(None)}
    unfit = {"versioned-register", "multi-register", "kv-whole"}  # variants of another model
    if "cas" not in others:
        unfit.add("cas-register")
    if ("acquire", int) not in seen:
        unfit.add("fenced-mutex")
    if read - {int}:
        unfit.add("counter")
    if read - {tuple, frozenset}:
        unfit.add("set")
    if not others and read and all(issubclass(kind, dict) for kind in read):
        return "bank"
    fitting = [
        model
        for model, known in ARGUMENTS.items()
        if model not in unfit and functions <= {"read" if name in READS else name for name in known}
    ]
    if len(fitting) == 1:
        return fitting[0]
    fit = " and ".join(fitting) or "no built-in model"
    raise HistoryError(f"its operations ({', '.join(sorted(functions))[:200]}) fit {fit}: give --model")
