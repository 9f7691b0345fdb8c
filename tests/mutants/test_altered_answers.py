"""One field of one response in a valid history is altered, and a check has to notice.

The fields are those that scripts/document_coverage.py lists. The histories come from seeded simulations.
"""

from __future__ import annotations

import json
import runpy
from collections import defaultdict
from copy import deepcopy
from dataclasses import replace
from functools import reduce
from operator import getitem
from pathlib import Path
from random import Random

import pytest
from gauntlet.api.messages import services
from gauntlet.checkers.history import decoded
from gauntlet.checkers.registry import FAILED, judge_one
from gauntlet.harness.analysis.check_budget import limit
from gauntlet.harness.hunt.attempt import attempt
from gauntlet.harness.plan import SIMULATED
from gauntlet.workloads.client import PATHS
from porcupine.search import Verdict

pytestmark = pytest.mark.integration

CHECKED = runpy.run_path(str(Path(__file__).parents[2] / "scripts" / "document_coverage.py"))["CHECKED"]
FAR = 10**12  # a check that walks through so many revisions never ends
ERRORS = (
    *("permission denied", "key is not provided", "key not found", "corrupt cluster", "server stopped"),
    *("requested lease not found", "request is too large", "mvcc: required revision has been compacted"),
)


def history(directory, workload, seed, seconds):
    plan = replace(
        SIMULATED, workload=workload, faults="none", duration=seconds, rate=40, clients=6, seed=seed
    )
    outcome = attempt(plan, directory / f"{workload}{seed}")
    assert outcome.verdict is not Verdict.INVALID, outcome
    return [json.loads(line) for line in (outcome.directory / "history.jsonl").read_text().splitlines()]


def fields(descriptor, message, path=()):
    """(path to the message, message, field), set or not."""
    for field in descriptor.fields:
        if field.name in CHECKED.get(descriptor.name, ("", ""))[1].split():
            yield path, message, field
        if field.message_type and message.get(field.name):
            inner, step = message[field.name], (field.name,)
            if field.is_repeated:
                inner, step = inner[0], (field.name, 0)
            yield from fields(field.message_type, inner, path + step)


def another(field, old):
    if field.is_repeated:
        return old[1:] if field.message_type else [*(old or ()), "invented"]
    if field.enum_type:
        first, second = (each.name for each in field.enum_type.values[:2])
        return first if old else second
    if field.type == field.TYPE_BOOL:
        return not old
    if field.type in (field.TYPE_STRING, field.TYPE_BYTES):
        return "invented"
    return -1 if field.full_name.endswith("GrantResponse.TTL") else (old or 0) + FAR


def could_be_right(line, path, message, field):
    """Could a correct store have sent the altered response too?"""
    name, owner, request = field.name, field.containing_type.name, line.get("request", {})
    if field.is_repeated and field.message_type and name not in message:
        return True  # nothing to drop
    if owner == "ResponseHeader" and "responses" in path:
        return name != "revision"  # the rest has no meaning inside a txn
    if owner == "WatchResponse":  # the server chooses IDs, and what it says of a cancellation that was due
        if name == "cancel_reason":
            return not message.get("cancel_reason", "").startswith("rpc error")
        return name not in message if name == "compact_revision" else "events" not in message
    if owner == "LeaseGrantResponse" and name == "ID":
        return "ID" not in request
    if owner == "Member" and name in ("name", "clientURLs") and name not in message:
        return True  # it may have started
    if line["rpc"] == "Cluster/MemberList" and name in ("members", "ID"):
        return not request.get("linearizable")
    return name == "hash" and "revision" not in request  # nobody else was asked at that revision


def alterations(lines):
    """(kind, checks, place of the line, function that alters it)."""
    for place, line in enumerate(lines):
        if "rpc" not in line or "response" not in line:
            continue
        for path, message, field in fields(
            services[PATHS[line["rpc"]]].response.DESCRIPTOR, line["response"]
        ):
            if could_be_right(line, path, message, field):
                continue

            def alter(copy, path=path, field=field):
                inner = reduce(getitem, path, copy["response"])
                inner[field.name] = another(field, inner.get(field.name))

            owner = field.containing_type.name
            where = f" in {path[0]}" if owner in ("KeyValue", "ResponseHeader") else ""
            yield f"{owner}.{field.name}{where}", CHECKED[owner][0].split(), place, alter
        if line["rpc"] == "KV/Range" and "revision" not in line["request"] and "Auth/" not in lines[0]["rpc"]:
            for error in ERRORS:

                def refuse(copy, error=error):
                    del copy["response"]
                    copy.update(
                        outcome="failed", error={"code": "UNKNOWN", "message": f"etcdserver: {error}"}
                    )

                yield error, ["responses"], place, refuse


def noticed(lines, checks):
    run = replace(decoded(enumerate(lines, 1)), direct=True, leader_changes=[], flags=[])
    limit(run, 60)
    for check in checks:
        result = judge_one(check, run)
        assert FAILED not in result.details, result.summary
        assert "guarantees" in result.details or not result.exercised, result.summary  # it ended in time
        if result.verdict is Verdict.INVALID:
            return True
    return False


@pytest.mark.parametrize(
    ("seeds", "seconds", "tries"),
    [
        pytest.param([1], 3, 2, marks=pytest.mark.integration),
        pytest.param([2, 3, 4], 10, 10, marks=pytest.mark.nightly),
    ],
)
def test_impossible_responses_are_caught(seeds, seconds, tries, tmp_path):
    kinds = defaultdict(list)
    for seed in seeds:
        for workload in ("kv,txn,watch", "lease,lock,election", "auth", "membership"):
            lines = history(tmp_path, workload, seed, seconds)
            assert not noticed(lines, {check for checks, _ in CHECKED.values() for check in checks.split()})
            for kind, *alteration in alterations(lines):
                kinds[kind].append((lines, *alteration))
    caught = defaultdict(list)
    for kind, candidates in kinds.items():
        for number, (lines, checks, place, alter) in enumerate(
            Random(kind).sample(candidates, len(candidates))
        ):
            if number >= (tries if any(caught[kind]) else 3 * tries):
                break
            alter(line := deepcopy(lines[place]))
            caught[kind].append(noticed([*lines[:place], line, *lines[place + 1 :]], checks))
            if not caught[kind][-1]:
                print(f"missed {kind}: {json.dumps(line)[:500]}")
    every = [each for some in caught.values() for each in some]
    print(f"{sum(every)} of {len(every)} alterations of {len(kinds)} kinds were caught")
    assert len(kinds) >= 80
    assert [kind for kind, some in caught.items() if not any(some)] == []
    assert sum(every) >= 0.97 * len(every)
