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
effects = ["restart"]        # all that they can do; where it is not said, anything
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any

from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.errors import unknown
from gauntlet.harness.faults.administrator import HASTY
from gauntlet.harness.faults.command import Command
from gauntlet.harness.faults.fault import LEADER, Causes, Fault, as_meant
from gauntlet.harness.faults.haste import PROCEDURES
from gauntlet.harness.faults.legacy import for_cluster_of
from gauntlet.harness.faults.plan import FaultPlan, Phase, PlannedFault
from gauntlet.harness.faults.registry import FaultSpecError, parse_faults
from gauntlet.harness.faults.shell.faults import Cut, ShellFault, when_named
from gauntlet.harness.settings.config import command_from, read_toml, seconds
from gauntlet.harness.targets.capabilities import Capabilities

QUIET = 1.0  # seconds
DRAWS = 500
FEW = 8  # different words: more are no choice among some, but any text
EFFECTS = "effects"
_WHEN = ("name", "seconds", "start")


def read_plan(path: Path, members: Sequence[str], seed: str, capabilities: Iterable[str]) -> FaultPlan:
    """FaultSpecError, in a line, for a file that is none, and for a fault that cannot be done there."""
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
    kind = for_cluster_of(len(members), when_named(kind_of(table["name"], table), allowed))
    refusal = kind.refusal(allowed, members)
    if refusal is not None:
        raise FaultSpecError(refusal)
    given = {name: value for name, value in table.items() if name not in _WHEN}
    params = params_of(kind, given, members, random, _WHEN)
    start = _seconds(table, "start", 0.0)
    return PlannedFault(id, kind, start, start + _seconds(table, "seconds", kind.seconds[0]), params)


def kind_of(name: str, given: Mapping[str, Any]) -> type[Fault]:
    """Returns the one fault of this name, or a command fault if `do` and `undo` are given. FaultSpecError."""
    own = given.keys() & {"do", "undo"}
    if own and not (given.get("do") and given.get("undo")):
        raise FaultSpecError(f"{name} needs both commands, do and undo")
    kinds = [Command.called(name, _effects(name, given))] if own else parse_faults(name)
    if len(kinds) != 1:
        raise FaultSpecError(f"{name} is not one fault")
    return kinds[0]


def _effects(name: str, given: Mapping[str, Any]) -> Causes:
    """Returns the effects that a command fault declares, or None if it does not."""
    if (words := given.get(EFFECTS)) is None:
        return None
    known = [str(effect) for effect in Effect]
    if not (words and isinstance(words, list | tuple) and all(isinstance(word, str) for word in words)):
        raise FaultSpecError(f"{EFFECTS} of {name} is {words!r}, not a list of some of {', '.join(known)}")
    for word in words:
        if word not in known:
            raise FaultSpecError(unknown(f"effect of {name}", word, known))
    return tuple(map(Effect, words))


def params_of(
    kind: type[Fault],
    given: Mapping[str, Any],
    members: Sequence[str],
    random: Random,
    other_keys: Sequence[str] = (),
) -> dict[str, Any]:
    """Returns the given parameters of a fault, and draws the others.

    Raises FaultSpecError for a wrong one. `other_keys` are what else a misspelt name may have meant.
    """
    if issubclass(kind, Command):  # `kind_of` has read them
        given = {name: value for name, value in given.items() if name != EFFECTS}
        other_keys = [*other_keys, EFFECTS]
    drawn = kind.draw(random, members)
    usual = usual_values(kind, members)
    for name, value in given.items():
        if name not in usual:
            raise FaultSpecError(unknown(f"value of {kind.name()}", name, [*other_keys, *usual]))
        if wanted := _wanted(kind, name, value, usual[name], members):
            raise FaultSpecError(f"{name} of {kind.name()} is {value!r}, not {wanted}")
    if twice := _twice({**drawn, **given}, members):
        raise FaultSpecError(f"{kind.name()} would have {twice} in two places: say all of {', '.join(drawn)}")
    return drawn | dict(given)


def usual_values(kind: type[Fault], members: Sequence[str]) -> dict[str, list[Any]]:
    """What seeds draw for each parameter, found by drawing it."""
    random, usual = Random(kind.name()), defaultdict(list)
    for _ in range(DRAWS):
        for name, value in kind.draw(random, members).items():
            usual[name].append(value)
    if kind in PROCEDURES:
        usual[HASTY] = [False, True]
    return dict(usual)


def _wanted(kind: type[Fault], name: str, value: Any, usual: Sequence[Any], members: Sequence[str]) -> str:
    """What it should be; empty if it is. Numbers may be larger or smaller than any that are drawn."""
    example = usual[0]
    if isinstance(example, bool) and not isinstance(value, bool):
        return "true or false"
    if type(value) is not type(example) and (type(value), type(example)) != (int, float):
        return "a whole number" if (type(value), type(example)) == (float, int) else f"like {example!r}"
    if isinstance(value, bool):
        return ""
    if isinstance(value, list):
        return _of_members(kind, value, usual, members)
    if isinstance(value, str):  # one word that is always drawn stands in for any
        words = sorted(set(usual))
        return f"one of {', '.join(words)}" if 1 < len(words) <= FEW and value not in words else ""
    if name == "percent" and value > 100:
        return "at most 100"
    if isinstance(value, int | float) and not (abs(value) < 2**63 and (value > 0 or value >= min(usual))):
        return "a number above 0" if min(usual) > 0 else f"a number from {min(usual):g} on"
    return ""


def _of_members(kind: type[Fault], value: list[Any], usual: Sequence[Any], members: Sequence[str]) -> str:
    """The same for a list, or a list of lists."""
    seen = [name for each in usual for name in _flat(each)]
    if not all(name in (*members, LEADER) for name in seen):
        return ""
    names, possible = _flat(value), [*members, *[LEADER] * (LEADER in seen or isinstance(usual[0][0], str))]
    if not names or any(name not in possible or names.count(name) > 1 for name in names):
        return f"some of {possible}"
    if len(names) > len(members):
        return f"at most {len(members)} members"
    shapes = {_shape(each) for each in usual}
    at_will = issubclass(kind, Command | ShellFault) and not issubclass(kind, Cut)
    any_number = (len(shapes) > 1 or at_will) and not any(_shape(value))
    return "" if any_number or _shape(value) in shapes else f"like {usual[0]!r}"


def _twice(params: Mapping[str, Any], members: Sequence[str]) -> str | None:
    """A member that two parameters name, as when one was written and the other drawn."""
    names = _flat(_flat(list(params.values())))
    return next((name for name in members if names.count(name) > 1), None)


def _flat(names: list[Any]) -> list[Any]:
    return [name for each in names for name in (each if isinstance(each, list) else [each])]


def _shape(names: list[Any]) -> tuple[bool, ...]:
    return tuple(isinstance(each, list) and bool(each) for each in names)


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
