"""Validates a user's request for a fault, and resolves it to a fault class with all its parameters.

Schedules, episodes, scenarios, sequences and benchmarks all use this. A request is a name or a class, with
some of its parameters. Its `members` may be roles (faults/member_roles.py).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from random import Random
from typing import Any, NamedTuple

from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.errors import counted, unknown
from gauntlet.harness.faults.admin_client import HASTY
from gauntlet.harness.faults.command import Command
from gauntlet.harness.faults.declaration import is_built_in
from gauntlet.harness.faults.fault import Causes, Fault
from gauntlet.harness.faults.kinds.first_release_faults import for_cluster_of
from gauntlet.harness.faults.member_roles import FOLLOWER, LEADER, ROLES
from gauntlet.harness.faults.planning.hasty_procedures import PROCEDURES
from gauntlet.harness.faults.planning.plan_generator import PlannedFault
from gauntlet.harness.faults.registry import FaultSpecError, parse_faults
from gauntlet.harness.faults.shell.faults import Cut, ShellFault, by_shell
from gauntlet.harness.targets.base import COMMANDS

DRAWS = 500
FEW = 8  # different words: more are no choice among some, but any text
EFFECTS = "effects"


class FaultRequest(NamedTuple):
    """A fault that the cluster allows, with all of its parameters."""

    kind: type[Fault]
    params: dict[str, Any]

    def planned(self, id: str, start: float, seconds: float) -> PlannedFault:
        return PlannedFault(id, self.kind, start, start + seconds, self.params)


def request(
    fault: str | type[Fault],
    given: Mapping[str, Any],
    members: Sequence[str],
    capabilities: Collection[str],
    random: Random,
    other_keys: Sequence[str] = (),
) -> FaultRequest:
    """Validates a requested fault and its `given` parameters, and draws the others. Raises FaultSpecError.

    `other_keys` are further names to suggest for a misspelt parameter.
    """
    kind = allowed_kind(fault, given, members, capabilities)
    return FaultRequest(kind, params_of(kind, given, members, random, other_keys))


def allowed_kind(
    fault: str | type[Fault], given: Mapping[str, Any], members: Sequence[str], capabilities: Collection[str]
) -> type[Fault]:
    """Returns the class that implements the fault on a cluster with these members and capabilities.

    Raises FaultSpecError if the fault is invalid, or the cluster does not support it.
    """
    if isinstance(fault, str):
        fault = _kind_of(fault, given)
    elif not (isinstance(fault, type) and issubclass(fault, Fault)):
        raise FaultSpecError(f"a fault is a name or a subclass of Fault, not {fault!r}")
    kind = variant_of(fault, len(members), is_external=COMMANDS in capabilities)
    if (refusal := kind.refusal(capabilities, members)) is not None:
        raise FaultSpecError(refusal)
    return kind


def variant_of(kind: type[Fault], size: int, is_external: bool) -> type[Fault]:
    """Returns the class that implements a named fault on a cluster of `size` members, external or not."""
    return for_cluster_of(size, by_shell(kind) if is_external else kind)


def _kind_of(name: str, given: Mapping[str, Any]) -> type[Fault]:
    """Returns the fault class with this name, or one that runs the user's command if `do` is given.

    Raises FaultSpecError unless that identifies exactly one fault.
    """
    own = given.keys() & {"do", "undo"}
    if own and not given.get("do"):
        raise FaultSpecError(f"{name} needs the command do")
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
    """Returns all parameters of a fault: the given ones, and random values for the others.

    Raises FaultSpecError for a wrong parameter. `other_keys` are further names to suggest for a misspelt one.
    """
    if issubclass(kind, Command):  # `_kind_of` has read them
        given = {name: value for name, value in given.items() if name != EFFECTS}
        other_keys = [*other_keys, EFFECTS]
    drawn = kind.draw(random, members)
    if not given:
        return drawn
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
    """Returns the values that each parameter of the fault can take, sampled by calling `draw` many times."""
    random, usual = Random(kind.name()), defaultdict(list)
    for _ in range(DRAWS):
        for name, value in kind.draw(random, members).items():
            usual[name].append(value)
    if kind in PROCEDURES:
        usual[HASTY] = [False, True]
    return dict(usual)


def _wanted(kind: type[Fault], name: str, value: Any, usual: Sequence[Any], members: Sequence[str]) -> str:
    """Validates a parameter's value: returns "" if it is acceptable, or else describes what is expected.

    `usual` are randomly drawn values of the parameter. Numbers may be larger or smaller than any of those.
    """
    example = usual[0]
    if isinstance(example, bool) and not isinstance(value, bool):
        return "true or false"
    if type(value) is not type(example) and (type(value), type(example)) != (int, float):
        return "a whole number" if (type(value), type(example)) == (float, int) else f"like {example!r}"
    if isinstance(value, bool):
        return ""
    if isinstance(value, list):
        return _of_members(kind, name, value, usual, members)
    if isinstance(value, str):  # one word that is always drawn stands in for any
        words = sorted(set(usual))
        return f"one of {', '.join(words)}" if 1 < len(words) <= FEW and value not in words else ""
    if name == "percent" and value > 100:
        return "at most 100"
    if isinstance(value, int | float) and not (abs(value) < 2**63 and (value > 0 or value >= min(usual))):
        return "a number above 0" if min(usual) > 0 else f"a number from {min(usual):g} on"
    return ""


def _of_members(
    kind: type[Fault], name: str, value: list[Any], usual: Sequence[Any], members: Sequence[str]
) -> str:
    """Validates a list of members, or a list of such lists: returns "" or describes what is expected."""
    seen = [name for each in usual for name in _flat(each)]
    if not all(name in (*members, LEADER) for name in seen):
        return ""
    names, possible = _flat(value), list(members)
    if name == "members":
        possible += ROLES
    elif not is_built_in(kind) and (LEADER in seen or isinstance(usual[0][0], str)):
        possible.append(LEADER)  # which the user's class may resolve by itself
    is_repeated = any(names.count(member) > 1 for member in names if member != FOLLOWER)
    if not names or is_repeated or any(member not in possible for member in names):
        return f"some of {possible}"
    if len(names) > len(members):
        return f"at most {len(members)} members"
    if names.count(FOLLOWER) == len(members):
        return f"at most {counted(len(members) - 1, FOLLOWER)}"
    shapes = {_shape(each) for each in usual}
    at_will = issubclass(kind, Command | ShellFault) and not issubclass(kind, Cut)
    any_number = (len(shapes) > 1 or at_will) and not any(_shape(value))
    return "" if any_number or _shape(value) in shapes else f"like {usual[0]!r}"


def _twice(params: Mapping[str, Any], members: Sequence[str]) -> str | None:
    """Returns a member that two parameters both name, as when one was given and the other drawn, or None."""
    names = _flat(_flat(list(params.values())))
    return next((name for name in members if names.count(name) > 1), None)


def _flat(names: list[Any]) -> list[Any]:
    return [name for each in names for name in (each if isinstance(each, list) else [each])]


def _shape(names: list[Any]) -> tuple[bool, ...]:
    return tuple(isinstance(each, list) and bool(each) for each in names)
