"""Reads the hand-written fault schedules that --plan FILE.toml takes. For example:

[[phase]]
quiet = 2                    # seconds before its faults; default: 1

[[phase.fault]]
name = "latency"
seconds = 4
start = 0.5                  # seconds into the phase; default: 0
members = ["leader"]         # this and other parameters as in `gauntlet faults --json`; default: random
latency_ms = 100

[[phase.fault]]
name = "stop"                # any name, for commands of one's own (faults/command.py)
do = "ssh {host} systemctl stop etcd"
undo = "ssh {host} systemctl start etcd"     # none, if the member comes back by itself
effects = ["restart"]        # all effects that the commands can have; default: any
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any

from gauntlet.harness.errors import unknown
from gauntlet.harness.faults.fault import as_meant
from gauntlet.harness.faults.planning.plan_generator import FaultPlan, Phase, PlannedFault
from gauntlet.harness.faults.planning.resolve_requested_fault import request
from gauntlet.harness.faults.registry import FaultSpecError
from gauntlet.harness.settings.pyproject_table import command_from, read_toml, seconds
from gauntlet.harness.targets.capabilities import Capabilities

QUIET = 1.0  # seconds
_WHEN = ("name", "seconds", "start")


def read_plan(path: Path, members: Sequence[str], seed: str, capabilities: Iterable[str]) -> FaultPlan:
    """Reads a fault schedule from a TOML file.

    Raises FaultSpecError with a one-line message if the file is unreadable or invalid, or names a fault that
    this cluster does not support.
    """
    try:
        content = read_toml(path)
    except OSError as error:
        raise FaultSpecError(f"cannot read {path}: {error.strerror}") from error
    except ValueError as error:
        raise FaultSpecError(f"{path}: {error}") from error
    try:
        phases = _tables(content, "phase", ("phase",))
        if not phases:
            raise FaultSpecError("there is no [[phase]] in it")
        random, allowed, count = Random(f"{seed}:faults"), Capabilities.of(capabilities), 0
        planned = []
        for phase in phases:
            faults = []
            for table in _tables(phase, "fault", ("quiet", "fault")):
                count += 1
                for name in table.keys() & {"do", "undo", "proves"}:
                    if isinstance(table[name], str):
                        table[name] = command_from(path.parent, table[name])
                faults.append(_fault(f"f{count}", table, members, allowed, random))
            alone = [each.name for each in faults if as_meant(each.fault).alone]
            if len(faults) > 1 and alone:
                raise FaultSpecError(
                    f"{alone[0]} cannot overlap other faults: give it a [[phase]] of its own"
                )
            planned.append(Phase(_seconds(phase, "quiet", QUIET), tuple(faults)))
        if not count:
            raise FaultSpecError("there is no [[phase.fault]] in it")
    except FaultSpecError as error:
        raise FaultSpecError(f"{path}: {error}") from error
    return FaultPlan((*planned, Phase(QUIET)))


def _fault(
    id: str, table: Mapping[str, Any], members: Sequence[str], allowed: Capabilities, random: Random
) -> PlannedFault:
    if not isinstance(table.get("name"), str):
        raise FaultSpecError("a fault has no name")
    given = {name: value for name, value in table.items() if name not in _WHEN}
    asked = request(table["name"], given, members, allowed, random, _WHEN)
    return asked.planned(id, _seconds(table, "start", 0.0), _seconds(table, "seconds", asked.kind.seconds[0]))


def _tables(table: Mapping[str, Any], name: str, known: Sequence[str]) -> list[dict[str, Any]]:
    for given in table:
        if given not in known:
            raise FaultSpecError(unknown("word", given, known))
    found = table.get(name, [])
    if not isinstance(found, list) or not all(isinstance(each, dict) for each in found):
        raise FaultSpecError(f"write [[{name}]], with two brackets, for each {name}")
    return found


def _seconds(table: Mapping[str, Any], name: str, otherwise: float) -> float:
    value = table.get(name, otherwise)
    with suppress(ValueError):
        value = seconds(value) if isinstance(value, str) else value
    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 <= value < 86_400:
        raise FaultSpecError(f"{name} is {value!r}, not a number of seconds")
    return float(value)
