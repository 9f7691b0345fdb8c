"""Notices verdicts that are not valid, and that a test never looks at.

While the pytest plugin keeps a `Ledger` open, each such result is handed out behind a proxy that records
whether its verdict was read. Printing the result, its report or its explanation does not count.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar, cast

T = TypeVar("T")

_VERDICTS: Final = frozenset(
    {"verdict", "exit_code", "record", "checks"}  # of a run, as attributes or in its `results`
    | {"counting", "new", "found", "undecided", "failed", "proves_little"}  # of a campaign
)
_CHECKS: Final = ("check", "assert_valid")


@dataclass(slots=True)
class Entry:
    """`summary`: the verdict, and where to look."""

    summary: str
    seen: bool = False


@dataclass(slots=True)
class Ledger:
    """Of one attempt at a test."""

    entries: list[Entry] = field(default_factory=list)

    @contextmanager
    def open(self) -> Iterator[None]:
        _open.append(self)
        try:
            yield
        finally:
            _open.pop()


_open: list[Ledger] = []


def watched(result: T, summary: str) -> T:
    """A result that is not valid, for the test that is running; itself where there is none."""
    if not _open:
        return result
    _open[-1].entries.append(entry := Entry(summary))
    fields = {"__dataclass_fields__": getattr(result, "__dataclass_fields__", {})}  # for dataclasses.replace
    return cast(T, type(type(result).__name__, (_Watched,), fields)(result, entry))


def unwatched(result: T) -> T:
    """The result itself, for Gauntlet's own use."""
    return (
        cast(T, object.__getattribute__(result, "_result")) if issubclass(type(result), _Watched) else result
    )


class _Watched:
    def __init__(self, result: Any, entry: Entry) -> None:
        self._result, self._entry = result, entry
        self._results = _Results(getattr(result, "results", {}), entry)

    def __getattribute__(self, name: str) -> Any:
        result, entry = (object.__getattribute__(self, each) for each in ("_result", "_entry"))
        value = getattr(result, name)
        entry.seen |= name in _VERDICTS

        def check() -> None:
            entry.seen = True
            value()

        if name == "results":
            return object.__getattribute__(self, "_results")
        return check if name in _CHECKS else value

    def __eq__(self, other: object) -> bool:
        return bool(unwatched(self).__eq__(unwatched(other)) is True)

    def __iter__(self) -> Iterator[Any]:
        yield from self.found.values()

    def __repr__(self) -> str:
        return str(self.__repr__())


class _Results(dict[str, Any]):
    def __init__(self, results: dict[str, Any], entry: Entry) -> None:
        super().__init__(results)
        self._entry = entry

    def __getitem__(self, name: str) -> Any:
        self._entry.seen |= name in _VERDICTS
        return super().__getitem__(name)

    def get(self, name: str, default: Any = None, /) -> Any:
        return self[name] if name in self else default  # noqa: SIM401 - dict.get would skip __getitem__
