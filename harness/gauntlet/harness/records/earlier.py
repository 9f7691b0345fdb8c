"""Converts the records of earlier releases as they are read. Some facts stand there only in a sentence.

Names in capitals are of format 1, whose history has a reader of its own, `gauntlet.checkers.compat.format1`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from gauntlet.harness.records.formats import FIELD
from gauntlet.harness.settings.spec import Kind, TargetSpec

CHECKS: Final = ("linearizable", "revisions", "etcd")  # of its only workload, register
KUBERNETES_CHECKS: Final = ("etcd", "watch")  # of that workload, also in format 2 until plans had `judged_by`
WATCHES: Final = "watches.jsonl"
KEPT_RESULTS: Final = "results.v1.json"  # its own results.json, once it has been judged again


def is_plan(stored: Mapping[str, Any]) -> bool:
    """Without a version it is recognised by a schedule without phases."""
    schedule = stored.get("schedule")
    return bool(stored.get(FIELD, 1) == 1 and isinstance(schedule, dict) and "faults" in schedule)


def plan(stored: Mapping[str, Any]) -> dict[str, Any]:
    """Format 1 kept the members' data, and listed refused faults as sentences that begin with their name."""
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


def members(record: dict[str, Any]) -> dict[str, Any]:
    named = re.search(r"(\w+) does not serve", str(record.get("unhealthy") or record.get("faults_broke_off")))
    return {"unserved_member": named[1] if named else "", **record}


def etcd_versions(spec: TargetSpec, reported: Mapping[str, str]) -> list[str]:
    """Of a plan that does not have them. A program that was named by its path counts as etcd."""
    programs = dict(zip(reported, spec.programs * len(reported), strict=False))
    of_etcd = [version for name, version in reported.items() if programs.get(name) != Kind.REFERENCE]
    return [*of_etcd, *spec.releases] if spec.kind in (Kind.ETCD, Kind.DOCKER, Kind.ENDPOINTS) else []


def fault_fields(summary: Mapping[str, Any]) -> dict[str, Any]:
    """The names under which readers of format 1 look for the summary of faults in results.json."""
    return {"bit": summary["took_effect"], "not_seen_to_bite": summary["without_effect"]}
