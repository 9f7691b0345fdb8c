"""Finds the faults that could have no effect on a store that is not built like etcd, with the reasons.

A fault declares what it assumes of a store, and which calls it sends. Some of what a store lacks shows in its
command line or its profile, and the rest once its members run. Groups leave such faults out, so that the
run's time goes to the others. A fault that the user has named is always tried.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.harness.faults import parse_faults
from gauntlet.harness.faults.declaration import NO_LINKS, Assumption, declaration_of
from gauntlet.harness.faults.fault import Fault
from gauntlet.harness.faults.link_traffic_check import LinkUse
from gauntlet.harness.plan import Plan
from gauntlet.harness.settings.store_profile import read_profile
from gauntlet.harness.targets.base import Member, Target
from gauntlet.harness.targets.grpc_only_member import not_offered
from gauntlet.harness.targets.links import BACKEND, PEER
from gauntlet.harness.targets.machine.data_files import data_of, holds_data
from gauntlet.harness.targets.member import metrics_if_any

Lacks = Mapping[Assumption, str]
"""What a store lacks that some faults assume, such as links between its members.

Each unmet assumption is mapped to a description that completes the sentence "The fault needs ...".
"""

BYPASSED: Final = "members that reach each other at {cluster} or {advertised}, which these do not"
_ASK_SECONDS: Final = 2.0
_OWN_DATA: Final = "data in the members' folders"


def faults_in_vain(plan: Plan, lacks: Lacks) -> dict[str, str]:
    """Returns the reason, by fault name, for each fault of the plan that could not affect this store.

    `lacks` has the faults' assumptions that the store does not meet. Only faults that the plan includes
    through a group such as `all` are considered, not those that it names.
    """
    kinds = parse_faults(plan.faults or "none")
    return why_in_vain((kind for kind in kinds if kind.name() not in kinds.named), plan, lacks)


def why_in_vain(kinds: Iterable[type[Fault]], plan: Plan, lacks: Lacks) -> dict[str, str]:
    """Returns the reason, by fault name, for each fault in `kinds` that could not affect the store.

    Such a fault assumes something that the store `lacks`, or sends an RPC that it does not support according
    to the plan's profile (its list of differences from etcd).
    """
    profile, found = read_profile(plan.profile), {}
    for kind in kinds:
        declared = declaration_of(kind)
        reasons = [lacks[assumption] for assumption in declared.assumes if assumption in lacks]
        for rpc in declared.sends:
            if profile.leaves_out(rpc) and rpc not in declared.can_do_without:
                reasons.append(f"{rpc}, which the profile leaves out")
        if reasons:
            found[kind.name()] = f"{kind.name()} needs {reasons[0]}"
    return found


def lacks_by_plan(plan: Plan) -> Lacks:
    """Returns the faults' assumptions that the store cannot meet, judging by its command and profile."""
    spec = plan.spec
    if spec.features.takes_flags:
        return {}
    lacks = {Assumption.ETCD_FLAGS: "a command with {flags}, whose log and files are etcd's"}
    if read_profile(plan.profile).api == "kubernetes":
        lacks[Assumption.WHOLE_API] = "calls that the profile leaves out"
    if "{data}" not in spec.argument:
        lacks[Assumption.OWN_DATA] = f"{_OWN_DATA}: the command has no {{data}}"
    if not spec.has_peers:
        lacks[Assumption.PEER_LINKS] = "members that reach each other at {cluster} or {advertised}"
    if spec.shares_a_backend and not (spec.has_peers or spec.backends):
        lacks[Assumption.ANY_LINKS] = NO_LINKS
    return lacks


async def lacks_when_running(target: Target) -> Lacks:
    """Probes the running members, and returns the faults' assumptions that they do not meet.

    It probes only local processes of an unknown program, and writes nothing.
    """
    features, members = target.spec.features, list(target.members.values())
    is_unknown = features.any_program or (target.spec.etcds and not target.etcd_versions)
    if not (is_unknown and features.local_processes):
        return {}
    lacks = {}
    if not target.whole:
        lacks[Assumption.WHOLE_API] = "the whole of etcd's API"
    if all(await asyncio.gather(*(_names_no_leader(target, member) for member in members))):
        lacks[Assumption.LEADER] = "a store whose status names a leader"
    if not await _tells_the_time(members[0]):
        lacks[Assumption.HTTP] = "members that serve HTTP on their client port"
    if "\netcd_" not in f"\n{(await metrics_if_any(members[0])).page}":
        lacks[Assumption.METRICS] = "etcd's metrics, which show its effect"
    # Without a backend, a folder may be empty only because nothing has been written yet.
    folders = (data_of(target.options.directory, member.name) for member in members)
    if target.spec.shares_a_backend and not any(map(holds_data, folders)):
        lacks[Assumption.OWN_DATA] = f"{_OWN_DATA}, which are empty"
    if target.has_links and target.spec.has_peers and await _are_unused(target, PEER):
        lacks[Assumption.PEER_LINKS] = BYPASSED
        if not target.spec.backends or await _are_unused(target, BACKEND):
            lacks[Assumption.ANY_LINKS] = lacks[Assumption.PEER_LINKS]
    return lacks


async def _names_no_leader(target: Target, member: Member) -> bool:
    async with target.connect(member.direct, _ASK_SECONDS) as client:
        try:
            return not (await client.status()).leader
        except RpcError as error:
            return not_offered(error)


async def _tells_the_time(member: Member) -> bool:
    with suppress(OSError):
        await member.wall_clock()
        return True
    return False


async def _are_unused(target: Target, kind: str) -> bool:
    """Returns whether the members make no use of the links of this kind.

    An idle store may send nothing on a link that it uses, but then it has a connection open there.
    """
    links, counts = target.links.all(kind), await target.links.counts()
    counted = [counts[link.dialer, link.target] for link in links if (link.dialer, link.target) in counts]
    if not counted or any(count.active for count in counted):
        return False
    return not await (await LinkUse.before_a_fault(target, "", links)).is_shown()
