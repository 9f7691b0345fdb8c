"""Faults of others, read from a series of statuses."""

import asyncio
from types import SimpleNamespace

import pytest
from gauntlet.api.errors import PERMISSION_DENIED, Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.faults.observers import outside_faults
from gauntlet.harness.targets import TargetOptions, create_target

SECOND = 1_000_000_000
ERRORS = {
    "?": RpcError(Code.DEADLINE_EXCEEDED, "no response"),
    "x": RpcError(Code.UNAVAILABLE, "failed to connect"),
    "!": PERMISSION_DENIED,
}


def outcome(member_id, word):
    """`12` is a status with leader 1 in term 2; see ERRORS for the rest."""
    if word in ERRORS:
        return ERRORS[word]
    header = pb.ResponseHeader(member_id=member_id)
    return pb.StatusResponse(header=header, leader=int(word[0]), raftTerm=int(word[1]))


@pytest.fixture
def observed(monkeypatch, tmp_path):
    """Gives the records for rounds of statuses, a second apart, with a word for each of three members."""

    def observe(*rounds, start_times=(5, 5), own=()):
        target = create_target("endpoints:127.0.0.1:1,127.0.0.1:2,127.0.0.1:3", TargetOptions(tmp_path))
        target.attach()
        state, records = SimpleNamespace(now=0), []

        async def start_time(_target, _name):
            return start_times[state.now > 0]

        async def main():
            clock = SimpleNamespace(ns=lambda: state.now)
            writer = SimpleNamespace(write=records.append, flush=lambda: None)
            faults = outside_faults.OutsideFaults(target, clock, writer, lambda: own)
            await faults.begin()
            for words in rounds:
                state.now += SECOND
                await faults.note(
                    state.now, {f"m{n}": outcome(n, word) for n, word in enumerate(words.split(), 1)}
                )
            faults.close()

        monkeypatch.setattr(
            "gauntlet.harness.targets.external.examination.query_member.start_time", start_time
        )
        asyncio.run(main())
        return records

    return observe


WELL, AFTER = "11 11 11", "22 22 22"
PAUSED_LEADER = (WELL, "? 11 11", "? 02 02", "? 22 22", "11 22 22", AFTER)


@pytest.mark.parametrize(
    ("rounds", "start_times", "expected"),
    [
        ((WELL, WELL), (5, 5), []),
        ((WELL, "! ! !", "! ! !", WELL), (5, 5), []),
        ((WELL, "? ? ?", WELL), (5, 5), []),
        (PAUSED_LEADER, (5, 5), [("m1 went silent", ["m1"])]),
        ((WELL, "? 22 22", AFTER), (5, 5), [("m1 went silent", ["m1"])]),
        ((WELL, "11 11 ?", "11 11 ?"), (5, 5), [("m3 went silent", ["m3"])]),
        ((WELL, "11 x 11", "11 ? 11", WELL), (5, 9), [("m2 restarted", [])]),
        ((WELL, "11 x 11", WELL), (0, 0), [("m2 restarted", [])]),
        ((WELL, "11 x 11", WELL), (5, 5), [("m2 went silent", [])]),
        ((WELL, AFTER, AFTER), (5, 5), [("m1 was deposed", [])]),
        ((WELL, "11 22 22", "01 22 22", AFTER), (5, 5), [("m1 was deposed", [])]),
        ((WELL, "11 11 01", "11 11 01", WELL), (5, 5), [("m3 lost its leader", [])]),
    ],
)
def test_what_is_recorded(observed, rounds, start_times, expected):
    records = observed(*rounds, start_times=start_times)
    assert [(record["words"], record["paused"]) for record in records] == expected
    assert all(record["unplanned"] and not record["evidence"]["took_effect"] for record in records)


def test_it_lasts_from_the_last_good_status_to_the_next(observed):
    (record,) = observed(*PAUSED_LEADER)
    assert (record["start_ns"], record["end_ns"]) == (SECOND, 6 * SECOND)


@pytest.mark.parametrize(
    ("kind", "effect", "target", "start", "is_recorded"),
    [
        ("process", "pause", "m1", 1, False),
        ("process", "pause", "m2", 1, True),
        ("process", "pause", "m1", 20, True),
        ("network", "partition", "m1>m2", 1, True),
        ("client", "clients", "client>m1", 1, True),
    ],
)
def test_only_a_fault_that_can_silence_the_member_explains_it(
    observed, kind, effect, target, start, is_recorded
):
    own = {"kind": kind, "effects": [effect], "targets": [target]}
    own |= {"start_ns": start * SECOND, "end_ns": (start + 4) * SECOND}
    assert bool(observed(*PAUSED_LEADER, own=[own])) == is_recorded


@pytest.mark.parametrize(("effect", "is_recorded"), [("pause", True), ("restart", False)])
def test_only_a_restart_explains_another_start_time(observed, effect, is_recorded):
    own = {
        "kind": "process",
        "effects": [effect],
        "targets": ["m1"],
        "start_ns": SECOND,
        "end_ns": 5 * SECOND,
    }
    assert bool(observed(*PAUSED_LEADER, start_times=(5, 9), own=[own])) == is_recorded


def test_the_deposal_of_a_leader_that_is_no_endpoint_counts_for_a_while(observed):
    (record,) = observed("91 91 91", "01 01 01", *[AFTER] * 20)
    assert (record["words"], record["targets"]) == ("9 was deposed", [])
    assert (record["start_ns"], record["end_ns"]) == (0, 3 * SECOND + outside_faults.UNSEEN_NS)
