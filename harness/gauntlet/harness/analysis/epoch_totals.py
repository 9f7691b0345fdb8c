"""Combines a check's details from all epochs of a long run into totals with the same fields."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from statistics import fmean
from typing import Any, Final

from gauntlet.checkers.guarantees import KNOWN

MOST: Final = 1000  # entries of a list or a table
_STATES: Final = ("invalid", KNOWN, "not proven", "valid", "not exercised")  # the gravest first
_Combine = Callable[[Sequence[Any]], Any]

_BY_NAME: Final[Mapping[str, _Combine]] = {
    "first_revision": min,
    "ok_per_second": lambda values: round(fmean(values), 1),
    **dict.fromkeys(("last_revision", "drift", "bounds_ns", "latency_ms", "p99_ms"), max),
    **dict.fromkeys(("longest_outage_seconds", "longest_outage_resolution_seconds"), max),
    **dict.fromkeys(("peak_memory_bytes", "peak_bytes", "search_bytes"), max),
}
"""The function, such as `max`, that combines a field's values from several epochs where a sum makes no sense,
by field name. It also applies to the numbers nested in that field.
"""


def added_up(details: Sequence[Mapping[str, Any]], numbers: _Combine | None = None) -> dict[str, Any]:
    """Merges a check's statistics from the parts (epochs) of a long run into one dictionary.

    Counts are added, lists are concatenated, and booleans must all be true. For other values, the last wins.
    `numbers` is a function, such as `max`, that combines numbers instead of the sum.
    """
    if all(each.get("state") in _STATES for each in details):  # of a guarantee
        details = sorted(details, key=lambda each: -_STATES.index(each["state"]))
    total = {}
    for name in [*dict.fromkeys(name for each in details for name in each)][:MOST]:
        values = [each[name] for each in details if each.get(name) is not None]
        total[name] = _combined(values, numbers or _BY_NAME.get(name))
    if "share" in total:  # of availability
        total["share"] = total["ok"] / total["operations"] if total["operations"] else None
    return total


def _combined(values: Sequence[Any], numbers: _Combine | None) -> Any:
    kinds = set(map(type, values))
    if kinds == {dict}:
        return added_up(values, numbers)
    if kinds == {list}:
        return [item for each in values for item in each][:MOST]
    if kinds == {bool}:
        return all(values)
    if values and kinds <= {int, float}:
        return numbers(values) if numbers else round(sum(values), 3)
    return values[-1] if values else None
