"""Converts the run records that earlier Gauntlet releases wrote to the current format as they are read.

Some facts have to be parsed out of a message. The constants describe format 1, whose history has a reader of
its own, `gauntlet.checkers.compat.format1`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from gauntlet.checkers.facts import UNKNOWN, Facts
from gauntlet.harness.records.format_versions import FIELD
from gauntlet.harness.settings.etcd_settings_parser import PlannedSettings, parse_flags, read_settings
from gauntlet.harness.settings.facts_for_checks import (
    cluster_facts,
    flags_for_users,
    member_facts,
    visibility_of,
)
from gauntlet.harness.settings.target_spec import Kind, TargetSpec

CHECKS: Final = ("linearizable", "revisions", "etcd")  # of its only workload, register
KUBERNETES_CHECKS: Final = ("etcd", "watch")  # of that workload, also in format 2 until plans had `judged_by`
WATCHES: Final = "watches.jsonl"
KEPT_RESULTS: Final = "results.v1.json"  # its own results.json, once it has been judged again
# Up to 0.4.0, only the name of a fault said how it ended its members.
GRACEFUL = ("restart", "upgrade", "downgrade")
CRASHES = ("kill", "kill-all", "power", "crash-at", "lost-disk", "bit-flip", "torn-file")
MAY_CRASH = (
    "snapshot-recovery",
    "crash-in-recovery",
    "stale-candidate",
    "comeback",
    "failing-disk",
    "fail",
    "restore",
    "force-new-cluster",
)


def is_plan(stored: Mapping[str, Any]) -> bool:
    """Returns whether the contents of a plan.json are in format 1.

    A file without a version is recognized by a schedule that has no phases.
    """
    schedule = stored.get("schedule")
    return bool(stored.get(FIELD, 1) == 1 and isinstance(schedule, dict) and "faults" in schedule)


def plan(stored: Mapping[str, Any]) -> dict[str, Any]:
    """Converts a plan.json of format 1 to the current form.

    Format 1 always kept the members' data, and listed refused faults as sentences that begin with their name.
    """
    refused = stored["schedule"].get("refused") or {}
    if isinstance(refused, list):
        refused = {str(why).partition(" ")[0].rstrip(":"): str(why) for why in refused}
    return {"keep_data": True, **stored, "schedule": {**stored["schedule"], "refused": refused}, FIELD: 1}


def fault(record: dict[str, Any]) -> dict[str, Any]:
    evidence = record.get("evidence")
    if record.get("name") == "bit-flip" and "files" not in record:
        record["files"] = re.findall(r"([\w-]+\.wal),", str(evidence))
    if not isinstance(evidence, dict) or "bit" not in evidence:
        return record
    targets = ", ".join(map(str, record.get("targets") or ()))
    words = f"{record.get('name')} ({targets})" if targets else str(record.get("name"))
    return {"words": words, **record, "evidence": {"took_effect": evidence["bit"], **evidence}}


def is_sharp_phase(record: Mapping[str, Any]) -> bool:
    """Returns whether a line of faults.jsonl records a sharp phase (a slight delay of one member while the
    workloads pause) rather than a fault. Gauntlet 0.5.0 saved both in that file.
    """
    return "sharp" in record


def members(record: dict[str, Any]) -> dict[str, Any]:
    named = re.search(r"(\w+) does not serve", str(record.get("unhealthy") or record.get("faults_broke_off")))
    return {"unserved_member": named[1] if named else "", **record}


def facts(stored: Mapping[str, Any]) -> Facts:
    """Reconstructs the facts about the cluster's versions and settings from an older plan.json that has no
    `facts`, as far as its other fields show them.
    """
    spec = TargetSpec.parse(stored.get("target", Kind.REFERENCE))
    reported = (stored.get("versions") or {}).get("members") or {}
    versions = stored.get("etcd_versions", etcd_versions(spec, reported))
    flags, env, tls = stored.get("member_flags"), stored.get("env", ()), stored.get("tls") is True
    # Nothing says whether a path was a script. If etcd itself served a large request, its limit was raised.
    visibility = visibility_of(spec, scripted=bool(versions) and spec.etcds != spec.releases)
    planned = PlannedSettings(spec, stored.get("flags", ()), env)
    variables = [variable.partition("=")[::2] for variable in (re.sub(r"^m\d+:", "", text) for text in env)]
    listed = None if flags is None else flags_for_users(spec, flags, variables, tls=tls)

    # Those releases saved the flags of all members as one set, and a cluster that served several runs may
    # have lacked the plan's. So each flag or variable, and etcd's defaults, stand for a possible member.
    possible = {"defaults": member_facts(read_settings(), visibility, tls=tls)}
    if listed is None:
        possible["defaults"] = UNKNOWN
    for number, flag in enumerate(parse_flags(listed or ()), 1):
        possible[f"flag {number}"] = member_facts(read_settings(flag.words), visibility, tls=tls)
    for number, settings in enumerate(planned.members.values(), 1):
        possible[f"plan {number}"] = member_facts(settings, visibility, tls=tls)
    gateway = all(member.gateway for member in possible.values()) or None
    possible |= dict.fromkeys(reported, possible["defaults"])

    election_ms = stored.get("election_ms", planned.election_ms)
    compacts = planned.may_compact or stored.get("others_compact") is True
    members = {
        name: replace(
            member,
            election_timeout=election_ms if isinstance(election_ms, int) else None,
            auto_compaction=None if planned.configured_elsewhere else compacts,
            gateway=gateway,
        )
        for name, member in possible.items()
    }
    return cluster_facts(
        spec,
        reported,
        versions,
        members=members,
        hidden_by=visibility.hidden_by,
        others_write=not spec.features.managed or stored.get("shared") is True,
        flags=listed,
    )


def etcd_versions(spec: TargetSpec, reported: Mapping[str, str]) -> list[str]:
    """Returns the etcd versions of a run whose saved plan does not list them.

    A program that was named by its path counts as etcd.
    """
    programs = dict(zip(reported, spec.programs * len(reported), strict=False))
    of_etcd = [version for name, version in reported.items() if programs.get(name) != Kind.REFERENCE]
    return [*of_etcd, *spec.releases] if spec.kind in (Kind.ETCD, Kind.DOCKER, Kind.ENDPOINTS) else []


def fault_fields(summary: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the summary of faults under the field names that readers of format 1 expect in results.json."""
    return {"bit": summary["took_effect"], "not_seen_to_bite": summary["without_effect"]}
