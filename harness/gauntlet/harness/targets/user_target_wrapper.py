"""Creates a target from a user-defined class, reports mistakes in the class as one-line errors, and wraps its
`start` and `stop` with the steps that Gauntlet adds.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any

from gauntlet.harness.errors import HarnessError
from gauntlet.harness.settings.find_target_class import load_own_target
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.targets.base import Target, TargetOptions, connect_members
from gauntlet.harness.targets.errors import TargetError, TargetSpecError
from gauntlet.harness.targets.grpc_only_member import offers_all
from gauntlet.harness.targets.learned_target_facts import state_of
from gauntlet.harness.targets.member import Member, find_part
from gauntlet.harness.targets.member_parts import Clock, Disk, Process, declared_parts
from gauntlet.harness.tools.cancel_safe_asyncio import shielded

# For each part, the method of Member by which a subclass shows that it does that part's work itself.
_STAND_INS: Mapping[type, str] = {Process: "kill", Disk: "break_disk", Clock: "set_clock"}
_OPTIONS = ("flags", "env", "tls")


def create_own_target(spec: str, options: TargetOptions) -> Target:
    """Creates the target that `module:Class` or an entry point names. Raises TargetError."""
    try:
        own_class = load_own_target(TargetSpec.parse(spec).own_class, Target)
    except ValueError as error:
        raise TargetSpecError(str(error)) from error
    _check_methods(own_class, Target)
    if own_class.capabilities is Target.capabilities:  # otherwise it may be older than these declarations
        _check_declarations(own_class)
    with _blaming(own_class, "__init__"):
        target: Target = own_class(spec, options)
    if not hasattr(target, "waiting"):
        raise TargetSpecError(f"{own_class.__name__}.__init__ must call super().__init__(name, options)")
    target.start = partial(_start, target, target.start)  # type: ignore[method-assign]
    target.stop = partial(_stop, target, target.stop)  # type: ignore[method-assign]
    return target


async def _start(target: Target, start: Callable[[], Coroutine[Any, Any, None]]) -> None:
    """Calls the user's `start` and validates the members. Unless `start` has set their versions, it then
    waits until they are healthy and asks for those.
    """
    target.options.directory.mkdir(parents=True, exist_ok=True)
    with _blaming(type(target), "start"):
        await start()
    _check_members(type(target), target.members, target.member_names)
    connect_members(target)
    if not target.versions:
        await target.wait_healthy(target.options.start_timeout)
        for name, member in target.members.items():
            member.version = target.versions[name] = await member.ask_version()
            target.whole = target.whole and await offers_all(member)


async def _stop(target: Target, stop: Callable[[], Coroutine[Any, Any, None]]) -> None:
    """Runs the user's `stop` to its end, even if the caller is cancelled."""
    with _blaming(type(target), "stop"):
        for member in target.members.values():
            if isinstance(member, Member) and member.pid is not None:
                member._gauntlet_may_be_down = True
        try:
            await shielded(stop())
        finally:
            ports, state_of(target).ports = state_of(target).ports, None
            if ports is not None:
                ports.close()


def _check_declarations(target_class: Any) -> None:
    """Validates what a user's target class declares, and raises TargetSpecError for a mistake.

    `parts` must list the classes that control a member's process, disk or clock, each with all its methods.
    `accepts` must list only known options.
    """
    name, parts, accepts = target_class.__name__, declared_parts(target_class), target_class.accepts
    if target_class.parts not in (parts, tuple(parts)):
        raise TargetSpecError(f"{name}.parts must be a tuple of subclasses of Process, Disk and Clock")
    if not isinstance(accepts, tuple | list | set | frozenset) or not set(accepts) <= set(_OPTIONS):
        raise TargetSpecError(f"{name}.accepts must be a tuple with some of {_OPTIONS}, not {accepts!r}")
    if any(issubclass(part, Disk) for part in parts) and not any(issubclass(part, Process) for part in parts):
        raise TargetSpecError(f"{name}.parts needs a Process beside its Disk: a failing disk ends a member")
    for part in parts:
        for base in _STAND_INS:
            if issubclass(part, base) and part is not base:
                _check_methods(part, base)


def _check_methods(own_class: Any, base: Any) -> None:
    """Raises TargetSpecError unless the class defines each abstract method in the form that `base` has."""
    name = own_class.__name__
    if missing := sorted(own_class.__abstractmethods__):
        raise TargetSpecError(f"{name} must define {', '.join(missing)}")
    for method in sorted(base.__abstractmethods__):
        expected, defined = getattr(base, method), getattr(own_class, method)
        if isinstance(expected, property) and callable(defined):
            raise TargetSpecError(f"{name}.{method} must be a property or an attribute, not a method")
        is_async = any(map(inspect.iscoroutinefunction, (defined, inspect.unwrap(defined))))
        if inspect.iscoroutinefunction(expected) and not is_async:
            raise TargetSpecError(f"{name}.{method} must be defined with `async def`")


def _check_members(target_class: type, members: Mapping[str, object], names: Sequence[str]) -> None:
    """Raises TargetError unless a user's target has, once started, a valid member for each of `names`.

    Each member must also have the controls for its process, disk or clock that the class declares in `parts`.
    """
    start = f"{target_class.__name__}.start"
    if not isinstance(members, Mapping) or set(members) != set(names):
        raise TargetError(f"{start} must fill self.members for each of self.member_names: {', '.join(names)}")
    for name, member in members.items():
        if not isinstance(member, Member) or member.name != name:
            raise TargetError(f"{start} must make self.members[{name!r}] a Member of that name")
        for address in map(str, (member.endpoint, member.direct)):
            host, _, port = address.rpartition(":")
            if not host or "/" in host or not port.isdecimal():
                raise TargetError(f"{start} gave {name} the address {address!r}, which is not HOST:PORT")
        for base, method in _STAND_INS.items():
            announced = any(issubclass(part, base) for part in declared_parts(target_class))
            stands_in = getattr(type(member), method) is not getattr(Member, method)
            if announced and not stands_in and find_part(member, base) is None:
                raise TargetError(
                    f"{start} must set `{base.__name__.lower()}` of {name}, as `parts` lists one"
                )


@contextmanager
def _blaming(target_class: type, method: str) -> Iterator[None]:
    """Turns an exception of the user's method into a TargetError that names the line."""
    from porcupine.names import where  # loads the checker, which help must not wait for

    try:
        yield
    except HarnessError:
        raise
    except Exception as error:
        problem = f"{type(error).__name__}: {error}{where(error, target_class.__module__)}"
        raise TargetError(f"{target_class.__name__}.{method} raised {problem}") from error
