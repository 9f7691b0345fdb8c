"""Which known bugs the members of a run have."""

from __future__ import annotations

import re
from collections.abc import Mapping

from gauntlet.harness.plan import Plan
from gauntlet.harness.target_spec import without_proxy
from gauntlet.workloads.known_bugs import KnownBug, affecting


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
    return [bug for bug in spoiling if not plan.strict or bug.reference in plan.avoid]
