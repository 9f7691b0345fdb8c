"""Which known bugs the members of a run have."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from gauntlet.checkers.guarantees import Finding, Known
from gauntlet.checkers.history import Fields
from gauntlet.harness.member_logs import took_damage_for_an_end
from gauntlet.harness.plan import Plan
from gauntlet.harness.target_spec import without_proxy
from gauntlet.workloads.known_bugs import CUT_LOG, KnownBug, affecting, recognise
from porcupine.history import Operation


def known_to(plan: Plan, versions: Mapping[str, str]) -> list[KnownBug]:
    """versions: member -> version, at the start. Faults may install the others that the target names. Only
    etcd is excused by them, not our node, nor a store that tells etcd's version."""
    target = without_proxy(plan.target)
    if not target.startswith(("etcd:", "docker:", "endpoints:")):
        return []
    named = re.findall(r"\d+\.\d+\.\d+", target) if target.startswith("etcd:") else ()
    return affecting({*versions.values(), *named})


def avoided(plan: Plan, versions: Mapping[str, str]) -> list[KnownBug]:
    """Those of them whose requests the run does not send."""
    spoiling = (bug for bug in known_to(plan, versions) if bug.asks is not None)
    if plan.confined:  # the user may do everything that the guard admits, and nothing may harm the cluster
        return [bug for bug in spoiling if not bug.of_users]
    return [bug for bug in spoiling if not plan.strict or bug.reference in plan.avoid]


def recogniser(bugs: Sequence[KnownBug], faults: Sequence[Fields], logs: Path) -> Known:
    """Which of these bugs a finding shows, in a run with these faults and members' logs."""
    had = {"pause" if each.get("paused") else str(each.get("name")) for each in faults}
    otherwise, after_a_cut = recognise(bugs, had), recognise(bugs, {*had, CUT_LOG})
    cuts = [
        (member, each["start_ns"])
        for each in faults
        if each.get("name") == "bit-flip" and ".wal," in each["evidence"]["proof"]
        for member in each["targets"]
        if took_damage_for_an_end(logs / f"{member}.log")
    ]

    def name(finding: Finding, operations: Sequence[Operation]) -> str | None:
        cut = any(_may_follow(finding, member, at_ns) for member, at_ns in cuts)
        return (after_a_cut if cut else otherwise)(finding, operations)

    return name


def _may_follow(finding: Finding, member: str, at_ns: int) -> bool:
    """From the log that this member cut then. What has no time of its own has to be about the member."""
    if finding.at_ns:
        return finding.at_ns >= at_ns
    about = re.search(rf"\b{member} (said|does not serve)", finding.text)
    return about is not None and "DATA RACE" not in finding.text
