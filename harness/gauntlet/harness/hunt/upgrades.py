"""The runs of a hunt that begin on the previous minor release of etcd, and upgrade it to the target."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from random import Random
from typing import Any, Final

from gauntlet.harness.faults import parse_faults
from gauntlet.harness.faults.fault import Fault
from gauntlet.harness.faults.kinds.follower_snapshot_catchup import SnapshotRecovery
from gauntlet.harness.faults.kinds.process import Downgrade, Upgrade
from gauntlet.harness.faults.planning.allowed_during_upgrade import suits_an_upgrade
from gauntlet.harness.hunt.draw import CARDS, drawn
from gauntlet.harness.plan import Plan
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.targets.local.previous_release import is_upgradable, previous_release
from gauntlet.harness.tools.cache import ToolError
from gauntlet.workloads.registry import find

LEAST_SECONDS: Final = 60.0  # of a hunt that is worth the build of another release
_EVERY: Final = 16  # seeds
_NOT_WITH: Final = {"faults", "episodes", "application", "duration", "failpoints", "flags", "env"}
"""The options with which a hunt (a search over many seeds) makes no runs that upgrade etcd from an older
release. With any of them, the user has decided what a run does, or has given settings for the target's
release.
"""
_SIZES: Final = (1, 3, 3, 3)
_DOWNGRADE_SHARE: Final = 0.5
_DURATION: Final = 30.0  # seconds; a member takes about seven to stop while clients have streams open


def release_to_begin_on(given: Mapping[str, Any], seconds: float, say: Callable[[str], None]) -> str:
    """Returns the older release on which a new hunt's upgrade runs begin, or "" if it makes no such runs.

    The release is built if necessary.
    """
    spec = TargetSpec.parse(given["target"])
    if seconds < LEAST_SECONDS or given.keys() & _NOT_WITH or not is_upgradable(spec):
        return ""
    if given.get("workload") and any(kind.spares for kind in find(given["workload"])):
        return ""  # such a workload may remove the last member of the older release
    try:
        return previous_release(spec, say)
    except ToolError as error:
        say(f"hunting without upgrades: {error}")
        return ""


def has_an_upgrade(seed: int) -> bool:
    return seed % _EVERY == _EVERY // 2


def with_an_upgrade(
    seed: int, target: str, given: Mapping[str, Any], release: str, settings: Sequence[Sequence[str]]
) -> Plan:
    """Returns a seed's plan for a run whose members begin on `release` and are upgraded to the target.

    `settings` are the member settings that both releases support.
    """
    random = Random(f"{seed}:upgrade")
    workloads = [name for name in CARDS if not any(kind.spares or kind.stress for kind in find(name))]
    chosen = {"nodes": random.choice(_SIZES), "workload": random.choice(workloads), **given}
    plan = drawn(seed, target, chosen, settings)
    faults: list[type[Fault]] = [Upgrade, *filter(suits_an_upgrade, parse_faults(plan.faults))]
    if plan.nodes >= SnapshotRecovery.least_members:
        faults.append(SnapshotRecovery)
    if random.random() < _DOWNGRADE_SHARE:
        faults.append(Downgrade)
    return replace(
        plan,
        target=plan.spec.upgraded_from(release, plan.nodes),
        faults=",".join(dict.fromkeys(kind.name() for kind in faults)),
        duration=_DURATION,
    )
