"""What a fault can do, to which member or link, and when.

A fault's record has `effects`, which apply to its `targets`: members, or links such as `m1>m2`,
`m1>backend` and `client>m1`. Its `spans` narrow the time for single members. Its `stops` say when the harness
made a member stand still in order to inject the fault; each counts as a pause.

With `"effects": null` the fault declared nothing, and may have done anything that its traits do not rule out.
Records of earlier releases lack the field: a fault of links then did what its kind says, and any other counts
as undeclared.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from enum import StrEnum
from typing import Any, Final, NamedTuple

NEVER: Final = 1 << 62
ANY: Final = ""  # as a member: it is not known which
OUTSIDE: Final = "outside"  # the kind of a fault that the run has observed, and not injected
BACKEND: Final = "backend"  # begins the name of a database or object store that members share
UNNOTICED: Final = "unnoticed_seconds"  # a fault measures for how long a copy has kept silent connections


class Effect(StrEnum):
    """What a fault can do to the members or links that it hits."""

    RESTART = "restart"
    """The fault stops the member, which then starts again from its files."""
    PAUSE = "pause"
    """The fault freezes the member's process, so a leader may be deposed without noticing."""
    STALL = "stall"
    """The fault blocks the member's Raft log or some threads, so a leader may be deposed and notice late."""
    LAG = "lag"
    """The fault makes the member apply entries or respond late, while it takes part in Raft as usual."""
    PARTITION = "partition"
    """Messages between members, or between a member and its backend, are lost or late."""
    CLIENTS = "clients"
    """Messages between a member and its clients are lost or late."""
    CLOCK = "clock"
    """The fault makes the member's clock jump, or run at the `rate` in the fault's parameters."""
    DAMAGE = "damage"
    """The fault changes the member's files in a way that the member may not notice."""
    MEMBERSHIP = "membership"
    """Members are added or removed."""
    REQUESTS = "requests"
    """The fault only sends requests, which are recorded in the history."""
    UNDECLARED = "undeclared"
    """The fault's effects are not declared, so it may have done anything."""
    DISK_WAIT = "disk-wait"
    """The fault makes the member wait for its disk. This refines `STALL`, only to recognize known bugs."""
    OUTPUT_WAIT = "output-wait"
    """The fault blocks the member's log output. This refines `STALL`, only to recognize known bugs."""


class Cause(NamedTuple):
    """One effect of one fault on a member or link, with its times in ns.

    `peer` is the other end of a link between members. `end` is when the fault was healed, and `served` when
    every member served again.
    """

    effect: Effect
    member: str
    start: int
    end: int
    served: int
    fault: str
    peer: str = ANY
    rate: float = 1.0
    """The speed of the member's clock during the fault, where 1 is normal."""
    exact: bool = True
    """Whether the effect lasted until the fault's `end`. If False, it may have ended well before."""
    deposes: bool = True
    """For a fault with undeclared effects, whether members may have lost contact, deposing the leader."""

    declared: bool = True

    def hits(self, member: str) -> bool:
        return ANY in (member, self.member) or member == self.member

    def __str__(self) -> str:
        return f"{self.fault} on {self.member}" if self.member else self.fault


_OF_LINKS: Final = {"network": Effect.PARTITION, "client": Effect.CLIENTS}  # by kind
_OF_MEMBERS: Final = ("network", "process", "recovery", "machine", "admin")
_BY_NAME: Final = {"clock": Effect.CLOCK, "stalled-disk": Effect.STALL, "stalled-database": Effect.LAG}
# Earlier releases did not record these effects.
_WAITS: Final = {
    "stalled-disk": Effect.DISK_WAIT,
    "slow-disk": Effect.DISK_WAIT,
    "unread-log": Effect.OUTPUT_WAIT,
}


def causes_of(record: Mapping[str, Any]) -> Iterator[Cause]:
    """Yields a `Cause` for each effect that a fault had on each member or link. `record` is a line of
    faults.jsonl. A fault that was refused yields nothing.
    """
    if not isinstance(start := record.get("start_ns"), int) or "refused" in (record.get("evidence") or ()):
        return
    end = record.get("end_ns") or NEVER
    whole = Cause(Effect.UNDECLARED, ANY, start, end, record.get("served_ns") or end, _name(record))
    targets, kind = record.get("targets") or [ANY], record.get("kind")
    whole = whole._replace(exact=kind != OUTSIDE)
    for member in record.get("paused", ()):
        exact = whole.exact and kind not in ("recovery", "network")
        yield whole._replace(effect=Effect.PAUSE, member=member, exact=exact)
    for stop in record.get("stops", ()):
        yield Cause(Effect.PAUSE, stop["member"], stop["start_ns"], stop["end_ns"], end, whole.fault)
    if (declared := record.get("effects")) is not None:
        effects = [Effect(name) if name in tuple(Effect) else Effect.UNDECLARED for name in declared]
    elif "effects" not in record and kind in _OF_LINKS:
        effects = [_OF_LINKS[kind]]
        if record.get("restarts"):
            effects.append(Effect.RESTART)
    else:
        whole = whole._replace(declared=False)
        yield whole._replace(deposes=kind != "client" and not record.get("keeps_leader"))
        effects = list(_undeclared(record))
    if (wait := _WAITS.get(whole.fault)) and wait not in effects:
        effects.append(wait)
    for effect in effects:
        rate = record.get("params", {}).get("rate", 1) if effect is Effect.CLOCK else 1
        for member, peer in {end: None for target in targets for end in _ends(str(target), effect)}:
            cause = whole._replace(effect=effect, member=member, peer=peer, rate=rate)
            if cause.declared and (span := record.get("spans", {}).get(member)):
                cause = cause._replace(start=span[0], end=span[1] or end, served=span[1] or cause.served)
            yield cause


def _name(record: Mapping[str, Any]) -> str:
    return str(record.get("name") or "a fault")


def _ends(target: str, effect: Effect) -> list[tuple[str, str]]:
    """Returns the (member, peer) pairs that a fault's target, a member or a link such as `m1>m2`, affects. A
    link between members gives a pair for each direction.
    """
    dialer, link, member = target.rpartition(">")
    if not link or effect is Effect.CLIENTS:
        return [(member, ANY)]
    if member.startswith(BACKEND):
        return [(dialer, member)]
    return [(member, dialer), (dialer, member)][: 1 if dialer == "client" else 2]


def _undeclared(record: Mapping[str, Any]) -> Iterator[Effect]:
    """Yields what a fault that declares no effects may have done, such as restarting a member or damaging
    files.

    This is guessed from the kind and the flags in its `record`. It serves the checks that excuse an
    observation only under one particular effect.
    """
    kind, holds = record.get("kind"), record.get("only_holds")
    if record.get("restarts") or not (kind in _OF_LINKS or holds):
        yield Effect.RESTART
    if kind not in _OF_MEMBERS:
        yield Effect.CLIENTS
    if kind == "machine" and not (holds or record.get("noticeable")):
        yield Effect.DAMAGE
    if _name(record) in _BY_NAME:
        yield _BY_NAME[_name(record)]
