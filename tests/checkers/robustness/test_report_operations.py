"""Histories of etcd's robustness tests: the form of their files, and that they are judged right."""

from __future__ import annotations

import json
from typing import Any

import pytest
from gauntlet.checkers.history import Run
from gauntlet.checkers.robustness import fnv1a
from gauntlet.checkers.robustness.operations import read
from gauntlet.checkers.store.check import check_etcd
from porcupine.history import HistoryError, Outcome
from porcupine.search import Verdict


def request(kind: str, **fields: Any) -> dict[str, Any]:
    every = dict.fromkeys(("LeaseGrant", "LeaseRevoke", "Range", "Txn", "Defragment", "Compact"))
    return {"Type": kind, **every, **fields}


def reported(client: int, call: int, given: dict[str, Any], **output: Any) -> dict[str, Any]:
    every = dict.fromkeys(("Txn", "Range", "LeaseGrant", "LeaseRevoke", "Defragment", "Compact"))
    answer = {**every, "ClientError": "", "Revision": 0, "Persisted": False, "PersistedRevision": 0}
    answer |= {"Error": "", **output}
    return {"ClientId": client, "Input": given, "Call": call, "Output": answer, "Return": call + 5}


def put_op(key: str, value: str) -> dict[str, Any]:
    options = {"Start": "", "End": "", "Limit": 0, "KeysOnly": False}
    put = {"Key": key, "Value": {"Value": value}, "LeaseID": 0}
    return {"Type": "put-operation", "Range": options, "Put": put, "Delete": {"Key": ""}}


def txn(success: list[dict[str, Any]], **fields: Any) -> dict[str, Any]:
    whole = {"Conditions": [], "OperationsOnSuccess": success, "OperationsOnFailure": []}
    return request("txn", Txn=whole | fields)


def get(key: str, revision: int = 0) -> dict[str, Any]:
    options = {"Start": key, "End": "", "Limit": 0, "KeysOnly": False, "Revision": revision}
    return request("range", Range=options)


def kvs(*found: tuple[str, dict[str, Any], int, int]) -> dict[str, Any]:
    pairs = [
        {"Key": key, "Value": value, "ModRevision": mod, "Version": version}
        for key, value, mod, version in found
    ]
    return {"KVs": pairs, "Count": len(pairs)}


LONG = "x" * 40
REPORT = [
    reported(1, 10, txn([put_op("a", "1")]), Txn={"Failure": False, "Results": [{}]}, Revision=2),
    reported(1, 20, get("a"), Range=kvs(("a", {"Value": "1"}, 2, 1)), Revision=2),
    reported(2, 30, txn([put_op("a", "2")]), Error="context deadline exceeded"),
    reported(1, 40, get("a"), Range=kvs(("a", {"Value": "2"}, 3, 2)), Revision=3),
    reported(
        1,
        50,
        txn(
            [put_op("a", LONG)],
            Conditions=[{"Key": "a", "ExpectedRevision": 3, "ExpectedVersion": 0}],
        ),
        Txn={"Failure": False, "Results": [{"KVs": None, "Count": 0, "Deleted": 0}]},
        Revision=4,
    ),
    reported(1, 60, get("a"), Range=kvs(("a", {"Hash": fnv1a(LONG.encode())}, 4, 3)), Revision=4),
    reported(1, 70, request("defragment", Defragment={}), Defragment={}, Revision=-1),
    reported(1, 80, request("compact", Compact={"Revision": 3}), Compact={}, Revision=-1),
    reported(
        1,
        90,
        request("compact", Compact={"Revision": 3}),
        ClientError="mvcc: required revision has been compacted",
    ),
    reported(1, 100, request("leaseGrant", LeaseGrant={"LeaseID": 9}), LeaseGrant={"LeaseID": 0}, Revision=4),
    reported(1, 110, request("leaseRevoke", LeaseRevoke={"LeaseID": 9}), LeaseRevoke={}, Revision=4),
    reported(3, 120, get("a"), Error="etcdserver: request timed out"),
]


def verdict(report: list[Any]) -> Verdict:
    """With a read that shows that the store was new."""
    report = [reported(9, 1, get("new"), Range=kvs(), Revision=1), *report]
    return check_etcd(Run(read(json.dumps(each) for each in report))).verdict


@pytest.mark.parametrize("indent", [None, 2])
def test_a_robustness_report_is_read(indent: int | None) -> None:
    lines = "".join(json.dumps(each, indent=indent) + "\n" for each in REPORT).splitlines(keepends=True)
    operations = read(lines)
    assert len(operations) == len(REPORT) - 1  # without the defragmentation
    assert [each.outcome for each in operations].count(Outcome.UNKNOWN) == 1
    assert operations[-1].outcome is Outcome.FAILED
    assert check_etcd(Run(operations)).verdict is Verdict.VALID
    bent = json.loads(json.dumps(REPORT))
    bent[3]["Output"]["Range"]["KVs"][0]["Value"]["Value"] = "3"
    assert verdict(bent) is Verdict.INVALID


def delete_op(key: str) -> dict[str, Any]:
    return put_op("", "") | {"Type": "delete-operation", "Delete": {"Key": key}}


@pytest.mark.parametrize("told", [True, False])
@pytest.mark.parametrize("others", [0, 3])
def test_a_request_that_stands_in_the_logs_was_carried_out(told: bool, others: int) -> None:
    """ "Persisted": no answer, with its revision or without. It is evidence: it must have happened."""

    def judged(deleted: str, seen: dict[str, Any], at: int) -> Verdict:
        logged = {"Persisted": True, "PersistedRevision": 3 if told else 0}
        report = [
            reported(1, 10, txn([put_op("a", "1")]), Txn={"Failure": False, "Results": [{}]}, Revision=2),
            reported(2, 30, txn([delete_op(deleted)]), **logged),
            reported(1, 40, get("a"), Range=seen, Revision=at),
        ]
        for number in range(others):  # lost, and not in the logs
            report.append(reported(5, 31 + number, txn([put_op("b", "1")]), Error="context canceled"))
        return verdict(report)

    there = kvs(("a", {"Value": "1"}, 2, 1))
    assert judged("a", kvs(), 3) is Verdict.VALID
    assert judged("a", there, 2) is Verdict.INVALID
    assert judged("a", there, 3) is not Verdict.VALID  # one of the others may have taken revision 3
    assert judged("c", there, 2) is (Verdict.INVALID if told else Verdict.VALID)


def test_a_put_and_a_txn_that_stand_in_the_logs() -> None:
    swap = txn([put_op("a", "2")], Conditions=[{"Key": "a", "ExpectedRevision": 2, "ExpectedVersion": 0}])

    def judged(first: dict[str, Any], second: dict[str, Any], value: str, mod: int) -> Verdict:
        shown = kvs(("a", {"Value": value}, mod, mod - 1))
        report = [
            reported(1, 10, txn([put_op("a", "1")]), Persisted=True, **first),
            reported(1, 20, swap, Persisted=True, **second),
            reported(1, 30, get("a"), Range=shown, Revision=mod),
        ]
        return verdict(report)

    for first in ({}, {"PersistedRevision": 2}):
        for second in ({}, {"PersistedRevision": 3}):
            assert judged(first, second, "2", 3) is Verdict.VALID
            if first or second:  # else the txn may have come before the put
                assert judged(first, second, "1", 2) is Verdict.INVALID


@pytest.mark.parametrize(
    "reason", ["permission denied", "invalid auth token", "revision of auth store is old"]
)
def test_what_was_turned_away_had_no_effect(reason: str) -> None:
    """... and may be at any moment. Out of space is another matter: etcd also says so after the write."""

    def judged(error: str, at: int) -> Verdict:
        seen = kvs(("a", {"Value": "1"}, at, 1)) if at > 1 else kvs()
        report = [
            reported(1, 10, txn([put_op("a", "1")]), Error=error),
            reported(1, 20, get("a"), Range=seen, Revision=at),
        ]
        return verdict(report)

    assert judged(f"etcdserver: {reason}", 1) is Verdict.VALID
    assert judged(f"etcdserver: {reason}", 2) is Verdict.INVALID
    assert judged("etcdserver: mvcc: database space exceeded", 1) is Verdict.VALID
    assert judged("etcdserver: mvcc: database space exceeded", 2) is Verdict.VALID


def test_a_broken_report_is_named_by_its_line() -> None:
    lines = "".join(json.dumps(each, indent=2) + "\n" for each in REPORT[:2]).splitlines(keepends=True)
    first = next(number for number, each in enumerate(lines, 1) if each == "}\n")
    for change, line_number, reason in [
        (lines[:-3], len(lines) - 3, "not JSON"),
        ([*lines[: first + 3], "  oops\n", *lines[first + 3 :]], first + 4, "not JSON"),
        ([*lines, "[1]\n"], len(lines) + 1, "no object"),
        ([*lines, '{"Input": {}, "Output": {}, "Call": 1, "Return": 2}\n'], len(lines) + 1, "'ClientID'"),
    ]:
        with pytest.raises(HistoryError) as caught:
            read(change)
        assert reason in str(caught.value)
        assert caught.value.line is not None
        assert abs(caught.value.line - line_number) <= 1


def test_the_hash_is_upstreams() -> None:
    """The published vectors of 32-bit FNV-1a."""
    assert fnv1a(b"") == 0x811C9DC5
    assert fnv1a(b"a") == 0xE40C292C
    assert fnv1a(b"foobar") == 0xBF9CF968
