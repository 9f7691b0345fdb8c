"""Converts the records of a run directory of format 1 as they are read. Its history has a reader of its own,
`gauntlet.checkers.v1`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from gauntlet.harness.formats import FIELD

CHECKS: Final = ("linearizable", "revisions", "etcd")  # of its only workload, register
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
    """A record of a later format comes back as it is."""
    evidence = record.get("evidence")
    if not isinstance(evidence, dict) or "bit" not in evidence:
        return record
    targets = ", ".join(map(str, record.get("targets") or ()))
    words = f"{record.get('name')} ({targets})" if targets else str(record.get("name"))
    return {"words": words, **record, "evidence": {"took_effect": evidence["bit"], **evidence}}


def fault_fields(summary: Mapping[str, Any]) -> dict[str, Any]:
    """The names under which readers of format 1 look for the summary of faults in results.json."""
    return {"bit": summary["took_effect"], "not_seen_to_bite": summary["without_effect"]}
