"""The faults with which every default run begins, because most bugs of a replicated store need one of them.

1. A member falls behind, and installs a snapshot.
2. The same member crashes, with a loss of power where the target allows that. It is a follower by then, so
   the leader knows what it has acknowledged, and it has to start from what the snapshot left on its disk. In
   a third of the runs the other members crash too.
3. The leader is isolated until another one has been elected and has taken writes. Just before, the same
   member is isolated for a moment, so that the candidates' logs differ.
4. Where the target allows it, the power fails once more: of all members if only one has lost it, and
   otherwise of one follower. A quorum has to lose it to show that acknowledged writes were not synced.

Members that share a backend have no snapshots to send. There, the first is a slow link from one member to it,
so that its writes are overtaken and what it has read is out of date. They may take long to elect a leader,
and do not do it by their logs. So all lose power at once, and the leader is isolated without a lead-in.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any, Final

from gauntlet.harness.faults.fault import Fault
from gauntlet.harness.faults.kinds.admin import Compact, Defragment
from gauntlet.harness.faults.kinds.follower_snapshot_catchup import SnapshotRecovery
from gauntlet.harness.faults.kinds.machine import Power
from gauntlet.harness.faults.kinds.network import Isolate, Latency
from gauntlet.harness.faults.kinds.process import Kill
from gauntlet.harness.faults.member_roles import FOLLOWER, LEADER

ALL_CRASH: Final = 1 / 3  # the share of runs
DOWN_SECONDS: Final = (0.3, 1.0)
QUORUM_SYNCS: Final = 4  # more, so that a store that syncs only its database acknowledges writes meanwhile
ISOLATED_SECONDS: Final = (2.8, 3.4)  # at least: ensure_failover.py makes it last until the election is over
LAG_SECONDS: Final = 0.2  # so that either candidate may be the first to time out
BACKEND_LATENCY_MS: Final = 50
BACKEND_SECONDS: Final = 3.0


@dataclass(frozen=True, slots=True)
class DecisiveFault:
    """One of the faults with which every default run begins, with its parameters and duration.

    `needs_service` is whether the fault proves less unless the other members keep accepting writes. `lead_in`
    has the parameters of a fault of the same kind that starts `LAG_SECONDS` earlier, and ends once this one
    is active.
    """

    fault: type[Fault]
    params: dict[str, Any]
    seconds: float
    needs_service: bool
    lead_in: dict[str, Any] | None = None


def is_mild(kind: type[Fault]) -> bool:
    """Returns whether the cluster keeps its leader and takes writes under this fault."""
    return kind.kind == "client" or kind in (Compact, Defragment)


def decisive_faults(
    usable: Collection[type[Fault]], members: Sequence[str], random: Random, has_backend: bool = False
) -> list[DecisiveFault]:
    """Returns the first three faults of a default run: a snapshot recovery, a crash and a leader isolation.

    A fault whose kind is not in `usable` is left out.
    """
    member, *others = random.sample(members, len(members))
    crashing = [member, *others] if random.random() < ALL_CRASH else [member]
    found = []
    if SnapshotRecovery in usable:
        # A member that was only paused may find what it has missed in its sockets.
        certain = {"members": [member], "by": random.choice(("kill", "cut")), "more_entries": 100}
        params = SnapshotRecovery.draw(random, members) | certain
        found.append(DecisiveFault(SnapshotRecovery, params, SnapshotRecovery.seconds[0], False))
    elif has_backend and Latency in usable:
        params = {"members": [member], "latency_ms": BACKEND_LATENCY_MS, "jitter_ms": BACKEND_LATENCY_MS // 2}
        found.append(DecisiveFault(Latency, params, BACKEND_SECONDS, True))
    if Power in usable:
        found.append(_power_loss([member, *others] if has_backend else crashing, random))
    elif Kill in usable:
        found.append(DecisiveFault(Kill, {"members": crashing}, random.uniform(*DOWN_SECONDS), True))
    if Isolate in usable:
        params = Isolate.draw(random, members) | {"members": [LEADER]}
        lead_in = None if has_backend else params | {"members": [member]}
        found.append(DecisiveFault(Isolate, params, random.uniform(*ISOLATED_SECONDS), True, lead_in))
    return found


def second_power_loss(
    earlier: Sequence[DecisiveFault], members: Sequence[str], random: Random
) -> DecisiveFault | None:
    """Returns the fourth fault of a default run: a power loss of all members, or of a follower if all had
    one.

    Returns None without an earlier power loss, and for a single member, which is already a quorum.
    """
    first = next((decisive for decisive in earlier if decisive.fault is Power), None)
    if first is None or len(members) == 1:
        return None
    hit_all = len(first.params["members"]) == len(members)
    return _power_loss([FOLLOWER] if hit_all else random.sample(members, len(members)), random)


def _power_loss(members: list[str], random: Random) -> DecisiveFault:
    syncs = random.randint(1, 3) + (QUORUM_SYNCS if len(members) > 1 else 0)
    params = {"members": members, "syncs": syncs, "again": random.randint(1, 3)}
    return DecisiveFault(Power, params, random.uniform(*DOWN_SECONDS), True)
