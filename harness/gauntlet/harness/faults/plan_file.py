"""Plans that somebody writes by hand, for --plan FILE.toml.

[[phase]]
quiet = 2                    # seconds before its faults; 1 where it is not said

[[phase.fault]]
name = "latency"
seconds = 4
start = 0.5                  # seconds into the phase; 0 where it is not said
members = ["leader"]         # this and the rest as `gauntlet faults --json` has it; drawn where not said
latency_ms = 100

[[phase.fault]]
name = "stop"                # any name, for commands of one's own (command.py)
do = "ssh {host} systemctl stop etcd"
undo = "ssh {host} systemctl start etcd"
"""

from __future__ import annotations

import tomllib
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from random import Random
from typing import Any

from gauntlet.harness.errors import unknown
from gauntlet.harness.faults.command import Command
from gauntlet.harness.faults.fault import LEADER, Fault
from gauntlet.harness.faults.plan import FaultPlan, Phase, PlannedFault
from gauntlet.harness.faults.registry import FaultSpecError, parse_faults

QUIET = 1.0  # seconds
_WHEN = ("name", "seconds", "start")


def read_plan(path: Path, members: Sequence[str], seed: str, capabilities: Iterable[str]) -> FaultPlan:
    """FaultSpecError, in a line, for a file that is none, and for a fault that cannot be done there."""
    try:
        content = tomllib.loads(path.read_text(encoding="utf-8"))
    except OSError as error:
        raise FaultSpecError(f"cannot read {path}: {error.strerror}") from error
    except ValueError as error:
        raise FaultSpecError(f"{path}: {error}") from error
    try:
        phases = _tables(content, "phase", ("phase",))
        if not phases:
            raise FaultSpecError("there is no [[phase]] in it")
        random, allowed, count = Random(f"{seed}:faults"), list(capabilities), 0
        planned = []
        for phase in phases:
            faults = []
            for table in _tables(phase, "fault", ("quiet", "fault")):
                count += 1
                faults.append(_fault(f"f{count}", table, members, allowed, random))
            planned.append(Phase(_seconds(phase, "quiet", QUIET), tuple(faults)))
    except FaultSpecError as error:
        raise FaultSpecError(f"{path}: {error}") from error
    return FaultPlan((*planned, Phase(QUIET)))


def _fault(
    id: str, table: Mapping[str, Any], members: Sequence[str], allowed: list[str], random: Random
) -> PlannedFault:
    if not isinstance(table.get("name"), str):
        raise FaultSpecError("a fault has no name")
    own = table.keys() & {"do", "undo"}
    if own and not (table.get("do") and table.get("undo")):
        raise FaultSpecError(f"{table['name']} needs both commands, do and undo")
    kinds = [Command.called(table["name"])] if own else parse_faults(table["name"])
    if len(kinds) != 1:
        raise FaultSpecError(f"{table['name']} is not one fault")
    kind = kinds[0]
    refusal = kind.refusal(allowed, members)
    if refusal is not None:
        raise FaultSpecError(refusal)
    drawn = kind.draw(random, members)
    given = {name: value for name, value in table.items() if name not in _WHEN}
    for name, value in given.items():
        _check(kind, name, value, drawn, members)
    start = _seconds(table, "start", 0.0)
    return PlannedFault(id, kind, start, start + _seconds(table, "seconds", kind.seconds[0]), drawn | given)


def _check(
    kind: type[Fault], name: str, value: Any, drawn: Mapping[str, Any], members: Sequence[str]
) -> None:
    if name not in drawn:
        raise FaultSpecError(unknown(f"value of {kind.name()}", name, [*_WHEN, *drawn]))
    alike = isinstance(value, int | float) and isinstance(drawn[name], int | float)
    if not alike and type(value) is not type(drawn[name]):
        raise FaultSpecError(f"{name} of {kind.name()} is {value!r}, not like {drawn[name]!r}")
    if name == "members":
        strangers = [each for each in value if each not in (*members, LEADER)]
        if strangers or not value or len({*value}) < len(value):
            raise FaultSpecError(f"members of {kind.name()} are {value}, not some of {[*members, LEADER]}")


def _tables(table: Mapping[str, Any], name: str, known: Sequence[str]) -> list[Mapping[str, Any]]:
    for given in table:
        if given not in known:
            raise FaultSpecError(unknown("word", given, known))
    found = table.get(name, [])
    if not isinstance(found, list) or not all(isinstance(each, dict) for each in found):
        raise FaultSpecError(f"write [[{name}]], with two brackets, for each {name}")
    return found


def _seconds(table: Mapping[str, Any], name: str, otherwise: float) -> float:
    value = table.get(name, otherwise)
    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 <= value < 86_400:
        raise FaultSpecError(f"{name} is {value!r}, not a number of seconds")
    return float(value)
