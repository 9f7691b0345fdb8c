"""Alarms, peer URLs and rights are judged by what holds now, and not by what once happened."""

import json
from random import Random

import pytest
from gauntlet.checkers.facts import Facts, MemberFacts
from gauntlet.checkers.registry import by_name
from gauntlet.harness.cli import call as gauntlet
from gauntlet.reference.alarm import Alarms
from support.history_lines import SECOND, answer, call, run_of

NOSPACE = {"memberID": 1, "alarm": "NOSPACE"}
FULL = "etcdserver: mvcc: database space exceeded"
DENIED = "etcdserver: permission denied"


def codes(check, *lines, faults=(), **facts):
    run = run_of(*lines)
    run.direct, run.faults, run.flags = facts.get("managed", True), faults, None
    run.facts = Facts({"m1": MemberFacts(**facts.pop("member", {})), "m2": MemberFacts()}, **facts)
    return {finding["code"] for finding in by_name(check)(run).findings}


def at(member, line):
    return {**line, "member": member}


def alarm(time, action, *listed, **how):
    response = None if how else answer(1, alarms=list(listed))
    return call("Maintenance/Alarm", time, {"action": action, **NOSPACE}, response, **how)


def fault(effect, member, start):
    times = {"start_ns": int(start * SECOND), "end_ns": int((start + 0.1) * SECOND)}
    return {"name": effect, "effects": [effect], "targets": [member], **times}


RAISED, DISARMED = alarm(1, "ACTIVATE", NOSPACE), alarm(2, "DEACTIVATE", NOSPACE)
LISTED = alarm(5, "GET", NOSPACE)


@pytest.mark.parametrize(
    ("before", "facts", "is_wrong"),
    [
        ([RAISED, DISARMED], {}, True),
        ([], {}, True),
        ([RAISED], {}, False),
        ([RAISED, alarm(2, "DEACTIVATE", outcome="unknown")], {}, False),
        ([alarm(1, "ACTIVATE", outcome="unknown"), DISARMED], {}, False),
        ([RAISED, DISARMED, alarm(3, "ACTIVATE", NOSPACE)], {}, False),
        ([RAISED, DISARMED], {"member": {"quota_backend_bytes": 1 << 20}}, False),
        ([RAISED, DISARMED], {"managed": False}, False),
    ],
)
def test_an_alarm_is_listed_only_while_it_can_be_raised(before, facts, is_wrong):
    assert ("alarm-listed-without-cause" in codes("cluster", *before, LISTED, **facts)) == is_wrong


def status(size):
    return call("Maintenance/Status", 0.5, {}, answer(1, dbSize=size))


@pytest.mark.parametrize(
    ("before", "is_wrong"),
    [
        ([status(1 << 20)], False),
        ([status(1 << 20), alarm(1, "GET", NOSPACE)], False),
        ([status(1 << 20), alarm(1, "GET")], True),
        ([status(1 << 20), RAISED, DISARMED], True),
        ([status(2 << 30), RAISED, DISARMED], False),
        ([RAISED, DISARMED], False),
    ],
)
def test_an_earlier_test_explains_only_the_alarms_that_it_can_have_left(before, is_wrong):
    assert ("alarm-listed-without-cause" in codes("cluster", *before, LISTED, used_before=True)) == is_wrong


@pytest.mark.parametrize(("before", "is_wrong"), [([], False), ([alarm(1, "GET")], True)])
def test_an_earlier_test_explains_no_space_only_until_the_alarms_are_listed(before, is_wrong):
    refused = call("KV/Put", 5, {"key": "a"}, error=FULL)
    refused["error"]["code"] = "RESOURCE_EXHAUSTED"
    found = codes("responses", status(1 << 20), *before, read(3), refused, used_before=True)
    assert ("error-without-cause" in found) == is_wrong


def read(time, member="m1"):
    return at(member, call("KV/Range", time, {"key": "b"}, answer(1)))


@pytest.mark.parametrize(
    ("shown", "faults", "is_wrong"),
    [
        ([read(3)], [], True),
        ([read(3)], [fault("restart", "m2", 4)], True),
        ([read(3)], [fault("restart", "m1", 4)], False),
        ([read(3), read(4.5)], [fault("restart", "m1", 4)], True),
        ([read(3, "m2")], [], False),
        ([], [], False),
    ],
)
def test_no_space_is_an_error_only_until_the_member_has_shown_that_it_is_past_the_alarm(
    shown, faults, is_wrong
):
    refused = call("KV/Put", 5, {"key": "a"}, error=FULL)
    refused["error"]["code"] = "RESOURCE_EXHAUSTED"
    found = codes("responses", RAISED, at("m2", DISARMED), *shown, refused, faults=faults)
    assert ("error-without-cause" in found) == is_wrong


def with_url(port):
    return {"ID": 2, "peerURLs": [f"http://127.0.0.1:{port}"]}


def update(time, port, **how):
    response = None if how else answer(0, members=[with_url(port)])
    return call("Cluster/MemberUpdate", time, with_url(port), response, **how)


@pytest.mark.parametrize(
    ("updates", "port", "is_wrong"),
    [
        ([update(1, 2)], 1, True),
        ([update(1, 2), update(2, 3)], 2, True),
        ([update(1, 2)], 2, False),
        ([update(4.95, 2)], 1, False),
        ([update(1, 2, outcome="unknown")], 1, False),
        ([update(1, 2, outcome="unknown"), update(2, 3)], 2, False),
        ([update(1, 2), update(2, 1)], 1, False),
    ],
)
def test_an_acknowledged_update_stays(updates, port, is_wrong):
    listed = call("Cluster/MemberList", 5, {"linearizable": True}, answer(0, members=[with_url(port)]))
    assert ("member-update-undone" in codes("cluster", *updates, listed)) == is_wrong


def of_ann(time, member, serializable, is_served, took=0.1):
    outcome = {"response": answer(1)} if is_served else {"error": DENIED}
    request = {"key": "a", "serializable": True} if serializable else {"key": "a"}
    return at(member, {**call("KV/Range", time, request, took=took, **outcome), "user": "ann"})


def permission(time, is_given, took=0.1):
    if is_given:
        return call(
            "Auth/RoleGrantPermission", time, {"name": "r", "perm": {"key": "a"}}, answer(1), took=took
        )
    return call("Auth/RoleRevokePermission", time, {"role": "r", "key": "a"}, answer(1), took=took)


HAS_ROLE = [
    call("Auth/UserAdd", 0, {"name": "ann"}, answer(1)),
    call("Auth/RoleAdd", 0, {"name": "r"}, answer(1)),
    call("Auth/UserGrantRole", 0, {"user": "ann", "role": "r"}, answer(1)),
]
REMOVAL = call("Cluster/MemberRemove", 4, {"ID": 2}, answer(0))


@pytest.mark.parametrize(
    ("between", "options", "is_wrong"),
    [
        ([of_ann(3, "m2", False, False)], {}, True),
        ([read(3, "m2")], {}, True),
        ([read(3, "m1")], {}, False),
        ([of_ann(3, "m2", True, False)], {}, False),
        ([read(3, "m2"), REMOVAL], {}, False),
        ([read(3, "m2")], {"faults": [fault("restart", "m2", 4)]}, False),
        ([read(3, "m2")], {"behind_proxy": True}, False),
        ([read(3, "m2")], {"managed": False}, False),
    ],
)
def test_a_serializable_read_needs_a_right_that_its_member_may_still_know(between, options, is_wrong):
    lines = [HAS_ROLE, permission(1, True), permission(2, False), *between, of_ann(5, "m2", True, True)]
    assert ("served-without-permission" in codes("auth", *lines, **options)) == is_wrong


@pytest.mark.parametrize(
    ("permitted", "if_served", "if_denied"),
    [
        ("b", {"served-without-permission"}, set()),
        ("e", {"served-without-permission"}, set()),
        ("d", set(), {"false-permission-denied"}),
        ("ad", set(), {"false-permission-denied"}),
        ("cd", set(), set()),
    ],
)
def test_an_inverted_range_needs_its_first_key(permitted, if_served, if_denied):
    grants = [
        call("Auth/RoleGrantPermission", 1, {"name": "r", "perm": {"key": key}}, answer(1))
        for key in permitted
    ]
    grants.append(call("Auth/UserGrantRole", 1, {"user": "ann", "role": "r"}, answer(1)))
    for outcome, expected in (({"response": answer(1)}, if_served), ({"error": DENIED}, if_denied)):
        inverted = call("KV/Range", 2, {"key": "d", "range_end": "b"}, **outcome) | {"user": "ann"}
        assert codes("auth", HAS_ROLE[:2], *grants, inverted) == expected


@pytest.mark.parametrize("has_caught_up", [False, True])
@pytest.mark.parametrize(
    ("rpc", "fields", "is_decided_alone"),
    [
        ("Lease/LeaseGrant", {"TTL": 5}, True),
        ("Lease/LeaseRevoke", {"ID": 5}, True),
        ("Lease/LeaseTimeToLive", {"ID": 5}, True),
        ("Lease/LeaseLeases", {}, True),
        ("Lock/Lock", {"name": "a"}, True),
        ("Cluster/MemberList", {"linearizable": True}, True),
        ("Cluster/MemberRemove", {"ID": 5}, True),
        ("Maintenance/Alarm", {}, True),
        ("KV/Compact", {"revision": 1}, True),
        ("KV/Put", {"key": "a"}, False),
        ("KV/Range", {"key": "a"}, False),
        ("Auth/UserList", {}, False),
    ],
)
def test_a_member_that_is_behind_may_demand_a_login_where_it_decides_alone(
    rpc, fields, is_decided_alone, has_caught_up
):
    switches = [call("Auth/AuthEnable", 1, {}, answer(1)), call("Auth/AuthDisable", 2, {}, answer(1))]
    refused = at("m2", call(rpc, 5, fields, error="etcdserver: user name is empty"))
    refused["error"]["code"] = "INVALID_ARGUMENT"
    found = codes("responses", *switches, read(3, "m2" if has_caught_up else "m1"), refused)
    assert ("error-without-cause" in found) == (has_caught_up or not is_decided_alone)


def replicated(random, forgets):
    """Returns the history of two members that apply a log of grants and revocations at their own pace. With
    `forgets`, m2 goes back to the first grant for its serializable reads."""
    log, applied, lines = [False], {"m1": 0, "m2": 0}, [HAS_ROLE]
    for time in range(1, 30):
        member, kind = random.choice(["m1", "m2"]), random.choice(["change", "read", "local", "local"])
        if kind == "change":
            log.append(not log[-1])
        applied[member] = random.randint(applied[member], len(log) - 1) if kind == "local" else len(log) - 1
        is_allowed = log[applied[member]] or (forgets and (member, kind) == ("m2", "local") and len(log) > 1)
        # A call takes effect at its second, and may overlap its neighbours.
        early, late = random.uniform(0, 0.8), random.uniform(0, 0.8)
        if kind == "change":
            lines.append(at(member, permission(time - early, log[-1], early + late)))
        else:
            lines.append(of_ann(time - early, member, kind == "local", is_allowed, early + late))
    return lines


def test_no_history_of_lagging_members_is_accused_and_most_of_a_forgetful_one_are():
    assert not [seed for seed in range(150) if codes("auth", *replicated(Random(seed), forgets=False))]
    assert sum(bool(codes("auth", *replicated(Random(seed), forgets=True))) for seed in range(50)) > 10


def test_a_disarmed_alarm_that_comes_back_after_a_restart_is_invalid(monkeypatch, tmp_path, capsys):
    monkeypatch.setattr(Alarms, "deactivate", lambda self, member, alarm: self.up.pop((alarm, member), None))
    episodes = [f"--episode={name}" for name in ("sizes.compact", "no-space", "restart")]
    assert (
        gauntlet(["simulate", "--nodes=1", "--workload=kv", "--seed=1", f"--out={tmp_path}", *episodes]) == 1
    )
    assert "alarm is listed although it is not raised" in capsys.readouterr().out
    (members,) = tmp_path.glob("*/members.json")
    assert json.loads(members.read_text())["trials"]  # because its audit could not write


@pytest.mark.parametrize(("message", "verdict"), [("election: no leader", "valid"), ("other", "unknown")])
def test_an_election_without_a_leader_is_served(message, verdict):
    lines = [call("Election/Leader", at, {"name": "e"}, error=message) for at in range(30)]
    for line in lines:
        line["error"]["code"] = "UNKNOWN"
    assert by_name("stats")(run_of(*lines, read(31))).verdict.value == verdict
