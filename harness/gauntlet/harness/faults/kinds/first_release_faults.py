"""Faults and schedules as release 00ec67c offered them. These faults are in no group and in no help text."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import wraps
from random import Random
from typing import Any, cast

from gauntlet.harness.faults.fault import LEADER, Fault, FaultContext
from gauntlet.harness.faults.kinds import network, process
from gauntlet.harness.targets.base import Target


class IsolateLeader(network.Isolate):
    """The leader is cut off from all other members; its clients still reach it."""

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {"members": [LEADER]}


class KillAll(process.Kill):
    """Every member is killed (SIGKILL) and started again on its data."""

    whom = "all"
    seconds = (0.3, 1.5)


class Comeback(network.StaleCandidate):
    __doc__ = network.StaleCandidate.__doc__


class Cut(network.Cut):
    __doc__ = network.Cut.__doc__
    least_members = 2


class Split(network.Split):
    __doc__ = network.Split.__doc__
    least_members = 2


class Bridge(network.Bridge):
    __doc__ = network.Bridge.__doc__
    least_members = 3


ALIASES: dict[str, type[Fault]] = {each.name(): each for each in (IsolateLeader, KillAll, Comeback)}
SMALL: dict[type[Fault], type[Fault]] = {network.Cut: Cut, network.Split: Split, network.Bridge: Bridge}


def for_cluster_of(size: int, kind: type[Fault]) -> type[Fault]:
    """Returns the fault class to use on a cluster of `size` members, normally `kind` itself.

    If the cluster is too small for `kind`, returns its backward-compatible variant for fewer members, if one
    fits. On such a small cluster, the variant does the same as another fault.
    """
    small = SMALL.get(kind, kind)
    return small if small.least_members <= size < kind.least_members else kind


def also_with_target[Init: Callable[..., None]](init: Init) -> Init:
    """Decorates `Schedule.__init__` so that it also accepts its legacy arguments.

    Those are `(plan, target, writer, leader, recovery)`.
    """

    def with_target(
        self: object,
        plan: object,
        target: Target,
        writer: object,
        leader: Callable[[], str | None] = lambda: None,
        recovery: float = 30.0,
    ) -> None:
        init(self, plan, FaultContext(target, leader), writer, recovery)

    @wraps(init)
    def either(*args: Any, **kwargs: Any) -> None:
        old = any(isinstance(each, Target) for each in (*args, *kwargs.values()))
        (with_target if old else init)(*args, **kwargs)

    return cast(Init, either)
