"""The kubernetes profile, which the etcd profile includes, fails stores with the key bugs of SQL."""

import sys

import pytest
from gauntlet.harness.conformance.case import REGISTRY
from gauntlet.harness.conformance.cases.kubernetes import semantic
from gauntlet.harness.conformance.clusters import Arena
from gauntlet.harness.conformance.runner import Status, run_case
from gauntlet.harness.targets.base import Member

# A case's keys have its name in them, so one process can have another bug for each case.
STORE = r"""
import fnmatch, unicodedata
from gauntlet.reference.mvcc.store import Store
from gauntlet.reference.server.main import main

def folded(fold):
    return lambda stored, asked: fold(stored) == fold(asked)

def wildcard(sign, glob):
    return lambda stored, asked: fnmatch.fnmatchcase(stored, asked.replace(sign, glob))

MATCHES = {
    "underscore": wildcard("_", "?"),
    "percent": wildcard("%", "*"),
    "backslash": wildcard("\\", ""),
    "punctuation": fnmatch.fnmatchcase,
    "letter_case": folded(str.lower),
    "trailing_space": folded(str.rstrip),
    "accents": folded(lambda key: unicodedata.normalize("NFC", key)),
    "collation": folded(lambda key: unicodedata.normalize("NFKC", key)),
}

def read(store, view, key, end, *rest, correct=Store.read):
    result = correct(store, view, key, end, *rest)
    if b"lists_of" in key:
        order = {entry: kv.key.upper() for entry, kv in zip(result.entries, result.kvs)}
        result.entries = sorted(order, key=order.get)
    return result

def entry(store, key, correct=Store.entry):
    if b"objects_with" in key and not correct(store, key):
        matches = next(test for family, test in MATCHES.items() if family.encode() in key)
        stored = (kv.key for kv in store.range(b"c", b"d").kvs)
        key = next((each for each in stored if matches(each.decode(), key.decode())), key)
    return correct(store, key)

Store.read, Store.entry = read, entry
main()
"""


def results(stage, arena, *globs):
    try:
        return [
            stage.runner.run(run_case(each, arena, "t")) for each in REGISTRY.select(["kubernetes"], globs)
        ]
    finally:
        stage.runner.run(arena.close())


@pytest.mark.nightly
def test_each_bug_fails_the_case_of_its_family(stage, tmp_path):
    (tmp_path / "store.py").write_text(STORE)
    arena = Arena(f"command:{sys.executable} {tmp_path}/store.py {{flags}}", tmp_path)
    control, *found = results(stage, arena, "create_and_get", "objects_with_*", "lists_of_*_letter_case")
    assert control.status is Status.PASS
    assert [(each.status, each.detail.split(":")[0]) for each in found] == [
        (Status.FAIL, "keys in the response")
    ] * 8 + [(Status.FAIL, "key, revision and value in RangeStream, compared with Range")]


@pytest.mark.nightly
def test_a_version_of_its_own_spares_a_store_no_case(stage, tmp_path, monkeypatch):
    async def own(_member):
        return "0.6.1"

    monkeypatch.setattr(Member, "ask_version", own)
    (result,) = results(stage, Arena("reference", tmp_path), "create_and_get")
    assert result.status is Status.PASS


def test_versions_are_read_as_an_api_server_reads_them():
    assert semantic("v3.5.13-k3s1+a") == (3, 5, 13)
    assert not any(map(semantic, ("a.b.c", "3.6", "3.6.0.1", "3.06.0", "etcd 3.6.0")))
