"""Tracks whether the RPCs that each workload needs (`Workload.needs`) have succeeded in its own steps."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Mapping
from typing import Any, Final

from gauntlet.harness.records.schema import ANY_CALL
from gauntlet.workloads.recipes import RECIPE

_OF_RECIPES: Final = {"lock": "Lock/Lock", "campaign": "Election/Campaign"}
_SHOWN_BY: Final = {"Watch/Watch": "events", "Lease/LeaseKeepAlive": "TTL"}  # the field of a success
_IN_TXNS: Final = {
    "response_put": "KV/Put",
    "response_range": "KV/Range",
    "response_delete_range": "KV/DeleteRange",
}


class Evidence:
    """Tracks which of the RPCs that each workload needs have not succeeded yet.

    `only` has the RPCs that clients may send, or is empty for all. Other RPCs are not required.
    """

    def __init__(self, only: frozenset[str]) -> None:
        self._only = only
        self._lacking: dict[str, dict[str, None]] = {}  # by workload
        self._workload_of: dict[Hashable, str] = {}  # by client

    def expect(self, client: Hashable, workload: str) -> None:
        self._workload_of[client] = workload

    def require(self, workload: str, needs: Iterable[str]) -> None:
        allowed = (rpc for rpc in needs if not self._only or rpc in self._only)
        self._lacking.setdefault(workload, {ANY_CALL: None}).update(dict.fromkeys(allowed))

    def note(self, line: Mapping[str, Any]) -> None:
        """Marks the RPCs that succeeded in this line of the history. It is called for every line."""
        if (lacking := self._lacking.get(self._workload_of.get(line["client"], ""))) and "setup" not in line:
            for rpc in _succeeded(line):
                lacking.pop(rpc, None)
                if rpc != "Auth/Authenticate":  # which the client does by itself
                    lacking.pop(ANY_CALL, None)

    @property
    def missing(self) -> list[tuple[str, str]]:
        """The (workload, RPC) pairs for which a needed RPC has not succeeded yet."""
        return [
            (workload, rpc)
            for workload, lacking in self._lacking.items()
            for rpc in ([ANY_CALL] if ANY_CALL in lacking else lacking)
        ]


def _succeeded(line: Mapping[str, Any]) -> Iterator[str]:
    if "rpc" not in line:
        if line["outcome"] == "ok" and line["object"] == RECIPE and line["call"][0] in _OF_RECIPES:
            yield _OF_RECIPES[line["call"][0]]
    elif (response := line.get("response")) is not None:
        shown_by = _SHOWN_BY.get(line["rpc"])
        yield line["rpc"] if shown_by is None or shown_by in response else ANY_CALL
        yield from _inside(response)


def _inside(response: Mapping[str, Any]) -> Iterator[str]:
    for inner in response.get("responses", ()):
        yield from (_IN_TXNS[kind] for kind in inner if kind in _IN_TXNS)
        yield from _inside(inner.get("response_txn", {}))
