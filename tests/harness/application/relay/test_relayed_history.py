"""Long values, digests and undecoded traffic, from the recorder to the verdict."""

import random

import pytest
from gauntlet.api.messages.plain import plain_bytes
from gauntlet.checkers.history import read
from gauntlet.checkers.registry import judge
from gauntlet.harness.engine.recorder import Recorder, RunClock
from gauntlet.harness.records.rundir import LineWriter
from porcupine.history import HistoryError
from support.history_lines import answer, kv

A, B = "a" * 100, "b" * 100
APP = {"process": "app1", "life": 0}


def put(value, revision, who=APP, key="k"):
    return {"rpc": "KV/Put", "request": {"key": key, "value": value}, "response": answer(revision), **who}


def get(value, revision, **more):
    response = answer(revision, count=1, kvs=[kv("k", value, revision, 2, revision - 1)])
    return {"rpc": "KV/Range", "request": {"key": "k", **more}, "response": response, **APP}


def holds(result, value, key="k"):
    compare = {"key": key, "target": "VALUE", "result": result, "value": value}
    return {"rpc": "KV/Txn", "request": {"compare": [compare]}, "response": answer(3, succeeded=True), **APP}


@pytest.fixture
def stored(tmp_path):
    def store(*lines, digests=False):
        writer = LineWriter(tmp_path / "history")
        recorder = Recorder(writer, RunClock(), relayed=True, digests=digests)
        for n, line in enumerate(lines):
            times = {"call_ns": 10 * n, "return_ns": 10 * n + 5}
            recorder.write({"id": n, "client": 0, "member": "m1", "outcome": "ok", **times, **line})
        writer.close()
        return (tmp_path / "history").read_text().splitlines()

    return store


def verdict(lines):
    return judge(read(lines), ["etcd"])[0].value


@pytest.mark.parametrize(
    "data",
    [b"x" * 50_000, bytes(50_000), "é".encode() * 25_000, random.Random(1).randbytes(50_000)],
    ids=range(4),
)
def test_a_long_value_is_stored_once_and_read_back(stored, data):
    lines = stored(put(plain_bytes(data), 2), *[get(plain_bytes(data), 2)] * 3)
    assert sum(map(len, lines)) < 1.3 * len(data)
    first, *_, last = read(lines).history
    assert first.call.value == last.response.kvs[0].value == data


@pytest.mark.parametrize("damage", [("aaaa", "aaab"), ('"text"', '"other"')])
def test_a_damaged_value_is_an_error(stored, damage):
    with pytest.raises(HistoryError, match="long value"):
        read(line.replace(*damage) for line in stored(put(A, 2)))


@pytest.mark.parametrize("digests", [False, True])
@pytest.mark.parametrize(
    ("last", "in_full", "with_digests"),
    [
        (get(B, 3), "valid", "valid"),
        (get(A, 2), "invalid", "invalid"),
        (get(B[:-1] + "c", 3), "invalid", "invalid"),
        (holds("EQUAL", B), "valid", "valid"),
        (holds("EQUAL", A), "invalid", "invalid"),
        (holds("GREATER", ""), "valid", "valid"),
        (holds("GREATER", "c", key="other"), "invalid", "invalid"),
        (holds("LESS", "c"), "valid", "unknown"),
        (holds("GREATER", "c"), "invalid", "unknown"),
        (get(B, 3, range_end="l", sort_target="VALUE"), "valid", "unknown"),
    ],
)
def test_digests_give_the_same_verdict_or_none(stored, digests, last, in_full, with_digests):
    assert verdict(stored(put(A, 2), put(B, 3), last, digests=digests)) == (
        with_digests if digests else in_full
    )


def test_digests_keep_the_values_of_workloads_but_not_their_repeats_of_the_application(stored):
    lines = stored(get(A, 2), put(A, 2, {}), put(B, 3), put(B, 4, {}), digests=True)
    assert read(lines).history[0].response.kvs[0].value == A.encode()
    assert B not in "".join(lines)


@pytest.mark.parametrize(("size", "expected"), [(1_600_000, "valid"), (1000, "invalid")])
def test_digests_keep_the_size_that_explains_a_refusal(stored, size, expected):
    error = {"code": "INVALID_ARGUMENT", "message": "etcdserver: request is too large"}
    run = read(
        stored(put("x" * size, 2) | {"response": None, "outcome": "failed", "error": error}, digests=True)
    )
    run.flags = []
    assert judge(run, ["responses"])[1][0].verdict.value == expected


@pytest.mark.parametrize("last", [get(A, 2), get("hidden write", 3)])
def test_undecoded_traffic_leaves_the_verdict_open(stored, last):
    assert verdict(stored(put(A, 2), {**APP, "at_ns": 10, "undecoded": "why"}, last)) == "unknown"


def test_an_application_may_watch_from_before_the_run(stored):
    everything = {"key": "\0", "range_end": "\0"}

    def watch(start, response, **who):
        about = {"rpc": "Watch/Watch", "stream": start, "client": start, "at_ns": 10, **who}
        yield about | {"request": {"create_request": everything | {"start_revision": start}}}
        yield about | {"response": answer(9, created=True)}
        yield about | {"response": response}

    ours = watch(10, answer(10, events=[{"kv": kv("k", B, 10, 2, 9)}]))
    theirs = watch(1, answer(9, canceled=True, compact_revision=5), **APP)
    assert verdict(stored(get(A, 9, **everything), put(B, 10), *ours, *theirs)) == "valid"


def test_a_stale_read_among_values_that_begin_alike_is_told_by_revisions(stored):
    run = read(stored(put(A + "1", 2), put(A + "2", 3), get(A + "1", 2)))
    assert "from revision 2" in judge(run, ["etcd"])[1][0].explanation["headline"]
