"""The table of faults that release 00ec67c exported, kept for compatibility.

`known_faults` returns the current table.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any

from gauntlet.harness.faults.fault import Fault, Refused
from gauntlet.harness.faults.kinds.first_release_faults import ALIASES, SMALL
from gauntlet.harness.faults.registry import BUILT_IN, FaultSpecError, parse_faults

__all__ = ["FAULTS", "GROUPS", "Fault", "FaultKind", "FaultSpecError", "Refused", "parse_faults"]


@dataclass(frozen=True, slots=True)
class FaultKind:
    """An entry of the legacy fault table. It describes the fault class `build` in plain fields.

    `name` and `about` are strings here, and not methods.
    """

    name: str
    kind: str
    needs: str
    about: str
    draw: Callable[[Random, Sequence[str]], dict[str, Any]]
    build: type[Fault]
    least_members: int
    seconds: tuple[float, float]

    def refusal(self, capabilities: Iterable[str], members: Sequence[str]) -> str | None:
        return self.build.refusal(capabilities, members)


def _view(of: type[Fault]) -> FaultKind:
    return FaultKind(of.name(), of.kind, of.needs, of.about(), of.draw, of, of.least_members, of.seconds)


_PEER = (
    *("cut", "mute", "isolate", "isolate-leader", "split"),
    *("ring", "bridge", "latency", "bandwidth", "reset"),
)
_CLIENT = ("client-cut", "client-mute", "client-latency", "client-bandwidth", "client-reset")
_PROCESS = ("comeback", "kill", "kill-all", "pause")
GROUPS: dict[str, tuple[str, ...]] = {
    "all": _PEER + _CLIENT + _PROCESS,
    "none": (),
    "network": _PEER + _CLIENT,
    "peer": _PEER,
    "client": _CLIENT,
    "process": _PROCESS,
}
_CLASSES = {each.name(): SMALL.get(each, each) for each in BUILT_IN} | ALIASES
FAULTS = {name: _view(_CLASSES[name]) for name in GROUPS["all"]}
