"""The line of faults.jsonl for a fault that the run has injected."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

from gauntlet.harness.faults.declaration import declaration_of, is_built_in
from gauntlet.harness.faults.fault import Fault, as_meant, ignored_causes
from gauntlet.harness.faults.member_roles import LEADER
from gauntlet.harness.targets.base import CLOCK, Target
from gauntlet.harness.targets.machine.fault_injection_pauses import stops_of


def record_of(fault: Fault, start: int, end: int, evidence: Mapping[str, Any]) -> dict[str, Any]:
    def ns(moment: float | None) -> int | None:
        """Converts an event loop time to nanoseconds on the clock of the run's history. None stays None.

        The two clocks are aligned by taking the end time of the fault's record (`end`) as the present.
        """
        return None if moment is None else end - round((asyncio.get_running_loop().time() - moment) * 1e9)

    meant = as_meant(fault)
    record = {
        "id": fault.id,
        "name": fault.name(),
        "kind": fault.kind,
        "about": fault.about(),
        "words": words_of(fault),
        "start_ns": start,
        "end_ns": start if "refused" in evidence else end,
        "targets": fault.links or fault.members,
        "measured": meant.measured,
        "files": meant.files,
        "paused": fault.paused,
        "effects": None if (declared := meant.declared()) is None else [str(each) for each in declared],
        "spans": {member: list(map(ns, span)) for member, span in meant.spans.items()},
        "only_holds": fault.only_holds,
        "keeps_leader": fault.keeps_leader,
        "noticeable": fault.noticeable,
        "checks": list(fault.checks),
        "restarts": fault.takes_down and not (fault.only_holds or fault.paused),
        "params": dict(fault.params),
        "evidence": {**evidence, "proof": "; ".join((*fault.proof, *fault._gauntlet_failures.values()))},
    }
    held = fault.members if fault.takes_down or fault.needs == CLOCK else []
    stops = [
        {"member": name, "start_ns": ns(stopped), "end_ns": ns(continued)}
        for name in held
        if name in fault.target.members
        for stopped, continued in stops_of(fault.target.members[name])
        if (ns(continued) or 0) > start
    ]
    if declaration_of(type(fault)).stops_gracefully:
        record["graceful"] = True
    if len(fault.target.programs) > 1:
        running_spares = (spare for spare in fault.target.spares.values() if spare.running)
        record["versions"] = sorted(
            {member.version for member in (*fault.target.members.values(), *running_spares)}
        )
    if stops:
        record["stops"] = stops
    if is_built_in(type(fault)) and (in_force_ns := ns(fault._gauntlet_in_force_at)) is not None:
        record["in_force_ns"] = max(start, in_force_ns)  # a user's class may act at any time within `start`
    if ignored := ignored_causes(fault) or _ignored_members(fault):
        record["ignored"] = ignored
    return record


def _ignored_members(fault: Fault) -> str:
    """Returns a warning if a fault that always hits the leader was given another member, and otherwise ""."""
    if not (declaration_of(type(fault)).only_the_leader and fault.members):
        return ""
    others = [name for name in fault.params.get("members", ()) if name not in (LEADER, *fault.members)]
    return f"{fault.name()} hit the leader, and not {', '.join(others)}" if others else ""


def processes_of(target: Target) -> dict[str, int | None]:
    return {name: member.pid for name, member in target.members.items()}


def crashed_by(fault: Fault, before: Mapping[str, int | None], took_effect: bool) -> list[str]:
    """Returns the members whose processes the fault has killed. `before` has their earlier process IDs."""
    declaration = declaration_of(type(fault))
    if declaration.kills and took_effect:
        return list(fault.members)
    if declaration.stops_gracefully or not fault.takes_down or fault.only_holds:
        return []
    now = processes_of(fault.target)
    return [name for name in fault.members if before.get(name) not in (None, now.get(name))]


def words_of(fault: Fault) -> str:
    """Returns the fault's short description, or only its name while its members are not known yet."""
    known = fault.members or "members" not in fault.params
    return fault.words() if known else fault.name()
