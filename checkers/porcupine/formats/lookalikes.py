"""Keeps apart the values that differ in a history but are equal in Python: ``true`` and ``1``, ``false`` and
``0``, ``"a"`` and ``:a``. Where a history has both of a pair, the first is replaced by its EDN text."""

from __future__ import annotations

import json
from collections.abc import Hashable, Iterable, Sequence
from typing import Any

from porcupine.formats.edn import Keyword, Map
from porcupine.formats.independent import Exchange

Typed = set[tuple[type, Hashable]]
_STATUS = ("write", "cas", "add", "remove", "enqueue", "push")  # may complete with a boolean that is no data


def separate(exchanges: Sequence[Exchange]) -> None:
    found: Typed = set()
    values = [each.invocation.value for each in exchanges]
    values += [
        result
        for each in exchanges
        if (result := each.result) is not None and (type(result) is not bool or not _has_status(each))
    ]
    _collect(dict(zip(map(id, values), values, strict=True)).values(), found)  # readers share equal values
    twins: dict[type, type] = {bool: int, str: Keyword}
    clashing = {(kind, value) for kind, value in found if (twins.get(kind), value) in found}
    for each in exchanges if clashing else ():
        if each.completion is not None and not _has_status(each):
            each.completion = each.completion._replace(value=_replaced(each.completion.value, clashing))
        each.invocation = each.invocation._replace(value=_replaced(each.invocation.value, clashing))


def _has_status(exchange: Exchange) -> bool:
    return exchange.invocation.function in _STATUS and isinstance(exchange.result, bool)


def _collect(values: Iterable[Any], found: Typed) -> None:
    for value in values:
        kind = type(value)
        if kind is int and value > 1:
            continue
        if kind in (tuple, frozenset, Map):
            _collect(value.items() if kind is Map else value, found)
        elif kind in (int, bool, str, Keyword):
            found.add((kind, value))


def _replaced(value: Any, clashing: Typed) -> Any:
    kind = type(value)
    if kind in (tuple, frozenset, Map):
        return kind(_replaced(each, clashing) for each in (value.items() if kind is Map else value))
    return json.dumps(value) if (kind, value) in clashing else value
