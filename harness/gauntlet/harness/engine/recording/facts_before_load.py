"""Gathers the facts about a running cluster, once for each run and before its load."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from gauntlet.api.errors import Code, RpcError
from gauntlet.checkers.facts import Facts, MemberFacts
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.engine.planning.nemesis_choice import choose_nemesis
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.settings.external_limits import probe_key
from gauntlet.harness.settings.facts_for_checks import (
    Visibility,
    cluster_facts,
    flags_for_users,
    member_facts,
    visibility_of,
)
from gauntlet.harness.targets.base import Target, examination_of
from gauntlet.harness.targets.external.is_etcd import identified_versions
from gauntlet.harness.targets.target_from_options import settings_of
from gauntlet.harness.text.redaction import redact_arguments
from gauntlet.harness.tools.cache import cached
from msgspec import to_builtins

if TYPE_CHECKING:
    from gauntlet.harness.transport.channel import Dial

GATEWAY_SECONDS: Final = 3.0  # for each request that looks for a gateway


async def gather_facts(plan: Plan, target: Target) -> Facts:
    """Returns the running cluster's versions, member settings and other facts that the checks need.

    Flags and variables come from the target, because it may have been started for another plan.
    """
    spec, options = target.spec, target.options
    members = {name: facts_of_member(target, name) for name in (*target.members, *target.spares)}
    if dial := target.gateway:
        for name, endpoint in target.direct_endpoints.items():
            if members[name].gateway is None:
                members[name] = await _with_gateway(members[name], dial, endpoint, probe_key(plan.prefix))
    variables = [variable for name in target.members for variable in options.env_of(name).items()]
    examination = examination_of(target)
    return cluster_facts(
        spec,
        {name: target.versions.get(name, "") for name in target.members},
        await identified_versions(target),
        members=members,
        hidden_by=_visibility(target).hidden_by,
        full_api=target.whole,
        others_write=plan.others_write,
        used_before=choose_nemesis(plan).follows_other_runs,
        distinct_members=examination.has_distinct_members,
        latency_ms={endpoint.name: endpoint.latency_ms for endpoint in examination.endpoints},
        flags=flags_for_users(spec, member_flags(target), variables, tls=options.tls),
    )


def facts_of_member(target: Target, name: str) -> MemberFacts:
    return member_facts(settings_of(target, name), _visibility(target), tls=target.options.tls)


def _visibility(target: Target) -> Visibility:
    spec = target.spec
    return visibility_of(spec, scripted=spec.features.local_processes and any(map(is_script, spec.etcds)))


def save_facts(directory: RunDirectory, facts: Facts, target: Target, **more: object) -> None:
    """Adds the cluster's `facts`, and the extra fields in `more`, to the run's saved plan."""
    directory.update_plan(
        **more,
        facts=to_builtins(facts),
        # Programs that were written for earlier releases read these four.
        etcd_versions=facts.etcd_versions,
        member_flags=member_flags(target),
        election_ms=facts.election_ms,
        others_compact=facts.others_compact,
    )


def member_flags(target: Target) -> list[str]:
    """Returns the flags of all members, with secrets replaced."""
    flags_of = target.options.flags_of
    return sorted({flag for name in target.members for flag in redact_arguments(flags_of(name))})


def is_script(program: str) -> bool:
    """Returns whether the etcd program is a `#!` script. `program` is a path or a version, as in
    `etcd:PROGRAM`.
    """
    found = program if "/" in program else cached("etcd", program, "etcd") or shutil.which("etcd")
    if not found:
        return False
    try:
        with Path(found).expanduser().open("rb") as file:
            return file.read(2) == b"#!"
    except OSError:  # A checkout is a directory.
        return False


async def _with_gateway(member: MemberFacts, dial: Dial, endpoint: str, key: bytes) -> MemberFacts:
    """Probes whether the member has a JSON gateway, and returns its facts with the answer added.

    A gateway that serves nothing is taken to be off. Two services are tried, because a gateway that lacks a
    single route is on, and has a bug.
    """
    async with EtcdClient(endpoint, timeout=GATEWAY_SECONDS, dial=dial) as client:
        for request in (client.status, lambda: client.get(key, serializable=True)):
            try:
                await request()
            except RpcError as error:
                if error.code is Code.DEADLINE_EXCEEDED:
                    return member
                if not error.message.startswith("etcdserver:"):
                    continue
            return replace(member, gateway=True)
    return replace(member, gateway=False, assumed=(*member.assumed, "gateway"))
