"""Looks up faults by name: built-in ones, those of installed plugins, and any given as `module:Class`."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache
from importlib.metadata import entry_points

from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.errors import unknown
from gauntlet.harness.faults.fault import APPLICATION, Fault
from gauntlet.harness.faults.kinds import (
    admin,
    application,
    disaster_recovery,
    driven_failpoints,
    first_release_faults,
    follower_snapshot_catchup,
    machine,
    network,
    packet_loss,
    process,
)
from gauntlet.harness.faults.kinds.long_application_outages import OUTAGES
from gauntlet.harness.faults.kinds.require_leader_streams import Leaderless
from gauntlet.harness.faults.kinds.traffic_triggered import TRIGGERED, Triggered
from gauntlet.harness.tools.cache import ToolError

GROUP = "gauntlet.faults"  # of entry points
TRAFFIC = "traffic"
BUILT_IN: tuple[type[Fault], ...] = (
    *(network.Cut, network.Mute, network.Isolate, network.Split, network.Ring, network.Bridge),
    *(network.Latency, network.Bandwidth, network.Slice, network.Reset, network.Flap, network.Late),
    *(packet_loss.PacketLoss, network.Firewall, network.StaleCandidate, network.StaleLeader, Leaderless),
    *(network.ClientCut, network.ClientMute, network.ClientLatency, network.ClientBandwidth),
    *(network.ClientSlice, network.ClientReset, network.ClientFlap, packet_loss.ClientPacketLoss),
    *(process.Kill, process.Pause, process.Restart, process.Upgrade, process.Downgrade),
    *(driven_failpoints.CrashAt, driven_failpoints.CrashInRecovery, driven_failpoints.SleepAt),
    follower_snapshot_catchup.SnapshotRecovery,
    *(machine.Power, machine.FailingDisk, machine.SlowDisk, machine.StalledDisk),
    *(machine.StalledDatabase, machine.BitFlip, machine.TornFile, machine.LostDisk, machine.Clock),
    *(machine.UnreadLog, machine.Crowd),
    *(admin.Compact, admin.Defragment, admin.MoveLeader, admin.NoSpace, admin.Grow, admin.SwitchAuth),
    *(disaster_recovery.Restore, disaster_recovery.ForceNewCluster),
    *(application.AppPause, application.AppKill, application.AppCut),
    *TRIGGERED,
    *OUTAGES,
)

# What --faults takes beside names, and the kinds of faults in it.
GROUPS: dict[str, tuple[str, ...]] = {
    "all": ("recovery", "network", "client", "process", "machine", "admin"),
    "none": (),
    "network": ("recovery", "network", "client"),
    "peer": ("recovery", "network"),
    "client": ("client",),
    "process": ("recovery", "process"),
    "machine": ("recovery", "machine"),
    "admin": ("recovery", "admin"),
    "disaster": ("disaster",),
    TRAFFIC: (),
}
# The words of Jepsen and of etcd's robustness tests.
_OF_OTHERS = {
    **dict.fromkeys(("partition", "partitions", "blackhole"), "isolate"),
    **dict.fromkeys(("corrupt", "corruption", "bitflip-wal", "bitflip-snap"), "bit-flip"),
    **dict.fromkeys(("member", "membership"), "grow"),
    **dict.fromkeys(("crash", "sigkill"), "kill"),
    "delay": "latency",
    "drop": "packet-loss",
    "lazyfs": "power",
    "truncate-wal": "torn-file",
    "majorities-ring": "ring",
    "clock-skew": "clock",
    "defrag": "defragment",
}


class FaultSpecError(ToolError):
    """A request for faults, such as the value of --faults, is invalid."""


class ChosenFaults(list[type[Fault]]):
    """A list of faults. `named` has the names of those that were asked for one by one, and not by a group."""

    def __init__(self, kinds: Iterable[type[Fault]] = (), named: Iterable[str] = ()) -> None:
        super().__init__(kinds)
        self.named = list(named)


@cache
def known_faults() -> dict[str, type[Fault]]:
    """Returns the built-in faults and those that installed packages register, by name."""
    found = {each.name(): each for each in BUILT_IN}
    for point in entry_points(group=GROUP):
        found.setdefault(point.name, point.load())
    return found


def group_of(fault: type[Fault]) -> str:
    """Returns the heading under which the fault is listed."""
    if issubclass(fault, Triggered):
        return TRAFFIC
    return APPLICATION if fault.needs == APPLICATION else fault.kind


def parse_faults(text: str) -> ChosenFaults:
    """Parses a comma-separated list of fault names and groups. `module:Class` names any fault class.

    The result has each fault once, in the order of `known_faults`, followed by any others.
    """
    words = [word.strip() for word in text.split(",")]
    if "none" in words and len(words) > 1:
        raise FaultSpecError(f"--faults {text}: none cannot be combined with other faults")
    known = known_faults()
    wanted = dict.fromkeys(each for word in words for each in _meant(word, known))
    listed = [*known.values()]
    kinds = [each for each in listed if each in wanted] + [each for each in wanted if each not in listed]
    named = (kind.name() for word in words if word not in GROUPS for kind in _meant(word, known))
    return ChosenFaults(kinds, named)


def _meant(word: str, known: dict[str, type[Fault]]) -> list[type[Fault]]:
    if word == TRAFFIC:
        return [*TRIGGERED, *OUTAGES]
    if word in GROUPS:
        return [each for each in BUILT_IN if each.kind in GROUPS[word] and each.in_groups]
    if word == "app":
        return [each for each in BUILT_IN if group_of(each) == APPLICATION]
    if word in known:
        return [known[word]]
    if word in first_release_faults.ALIASES:
        return [first_release_faults.ALIASES[word]]
    if ":" in word:
        return [_imported(word)]
    raise FaultSpecError(unknown("fault", word, (*known, *GROUPS), "gauntlet faults", _OF_OTHERS))


def _imported(name: str) -> type[Fault]:
    from porcupine.names import imported  # loads the whole checker, which help and Tab must not wait for
    from porcupine.subclasses import is_users_own

    try:
        found: type[Fault] = imported("fault", name, Fault)
    except ValueError as error:
        raise FaultSpecError(str(error)) from error
    if found.__abstractmethods__:
        raise FaultSpecError(f"the fault {name} must define {', '.join(sorted(found.__abstractmethods__))}")
    causes: object = found.causes
    listed = causes if isinstance(causes, tuple | list | set | frozenset) else [causes]
    if is_users_own(found, "causes") and any(isinstance(cause, Effect) for cause in listed):
        names = ", ".join(each.name for each in Effect)
        raise FaultSpecError(f"the fault {name}: causes must be a tuple of Effect ({names}), not {causes!r}")
    return found
