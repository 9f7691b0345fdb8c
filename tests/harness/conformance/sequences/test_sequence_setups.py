"""Sequences draw how members are set up, change that at a restart, and follow the members' limits."""

import asyncio
from dataclasses import replace
from itertools import islice
from random import Random

import pytest
from gauntlet.api import errors
from gauntlet.harness.conformance.sequences import draw, generate_rounds, random_member_flags
from gauntlet.harness.conformance.sequences.health_alarm_check import contradicts
from gauntlet.harness.conformance.sequences.search import Search
from gauntlet.harness.conformance.sequences.steps import (
    Audit,
    Begin,
    ChangeFlags,
    CheckHealth,
    End,
    Entry,
    Fill,
    Follow,
    Lead,
    Script,
    SwitchAuth,
    Transport,
    call,
)
from gauntlet.harness.conformance.sequences.target_abilities import Abilities
from gauntlet.harness.engine.liveness.trial_runner import Trials
from gauntlet.harness.faults.kinds import disaster_recovery
from gauntlet.harness.hunt.draw import CONFIG_FILE, HTTP_PORT, SETUPS, drawn, settable
from gauntlet.harness.settings.version_has_behavior import is_since
from gauntlet.harness.transport import gateway
from gauntlet.reference.services.cluster import ClusterService

SEED = 1
RESTART = [Begin("restart", {"members": ["m1"], "rolling": False}), End("restart")]


def script_of(steps, nodes=1, **fields):
    return Script([Entry(step, 0, 0) for step in steps], SEED, nodes, **fields)


def judged(script, target):
    return asyncio.run(Search([target]).judge(script))


def passed(script, target):
    """Returns the outcomes of the steps."""
    judgement = judged(script, target)
    assert (judgement.failure, judgement.undecided, judgement.omissions) == ("", "", [])
    return judgement.trials[0].player.outcomes


def test_setups_and_later_flags_are_drawn_within_their_rules():
    settings = [
        ["--max-wals=1"],
        ["--max-learners=2"],
        ["--election-timeout=2000"],
        ["--watch-progress-notify-interval=1s"],
        ["--snapshot-count=100"],
        *([flag] for flag in SETUPS),
    ]
    abilities = replace(Abilities.of(["reference"]), settings=lambda: settings)
    base = script_of([Audit()], 3, flags=("--snapshot-count=10",), faults_are_drawn=True)
    scripts = [
        random_member_flags.with_settings(replace(base, transport=transport), abilities, Random(seed))
        for transport in Transport
        for seed in range(60)
    ]
    assert {script.transport for script in scripts if CONFIG_FILE in script.flags} == set(Transport)
    assert {script.transport for script in scripts if HTTP_PORT in script.flags} == {*Transport} - {
        Transport.JSON
    }
    changes = [step for script in scripts for step in script.steps if isinstance(step, ChangeFlags)]
    changed = {flag.partition("=")[0] for step in changes for flag in step.flags}
    assert changed == {"--max-wals", "--max-request-bytes", "--max-txn-ops"}


def test_real_processes_take_turns_with_the_transports():
    scripts = islice(draw.beyond_the_simulator(SEED, Abilities.of(["reference"])), 3)
    assert len({script.transport for script in scripts}) == 3


def test_a_hunt_draws_a_config_file_only_if_the_user_has_named_no_setting():
    def flags(**given):
        settings = [[flag] for flag in SETUPS]
        return {flag for seed in range(40) for flag in drawn(seed, "reference", given, settings).flags}

    assert flags() == set(SETUPS)
    assert flags(flags=("--socket-reuse-port",)) == {HTTP_PORT, "--socket-reuse-port"}


@pytest.mark.integration
@pytest.mark.needs("go")
def test_only_real_processes_are_offered_the_setups():
    assert [HTTP_PORT] in settable("reference", print)
    assert not any(ways[0] in SETUPS for ways in settable("simulated:etcd:3.7.4", print))


@pytest.mark.parametrize(
    ("version", "expected"),
    [("3.4.44", False), ("3.5.21", False), ("3.5.22", True), ("3.6.0", False), ("3.7.0", True), ("", False)],
)
def test_a_behavior_begins_in_each_minor_release(version, expected):
    assert is_since(version, ("3.5.22", "3.6.1")) is expected


@pytest.mark.parametrize(
    ("health", "reason", "raised", "excluded", "is_wrong"),
    [
        ("true", "", [], "", False),
        ("true", "", ["NOSPACE"], "", True),
        ("true", "", ["NOSPACE"] * 2, "NOSPACE", False),
        ("false", "ALARM NOSPACE", ["NOSPACE"] * 2, "NOSPACE", True),
        ("false", "ALARM NOSPACE", ["NOSPACE"], "CORRUPT", False),
        ("false", "ALARM CORRUPT", ["NOSPACE"], "", True),
        ("false", "RAFT NO LEADER", [], "", False),
    ],
)
def test_a_health_page_agrees_with_the_alarms(health, reason, raised, excluded, is_wrong):
    body = f'{{"health":"{health}","reason":"{reason}"}}'.encode()
    assert contradicts(body, raised, excluded) is is_wrong


@pytest.mark.integration
def test_writes_follow_the_limits_that_change_at_a_restart():
    fills = [
        Fill("operations", 0, b"a", b"1"),
        Fill("operations", 1, b"a", b"2"),
        Fill("bytes", 1, b"a", b"3"),
    ]
    steps = [*fills, ChangeFlags("m1", ("--max-txn-ops=40", "--max-request-bytes=9000")), *RESTART, *fills]
    outcomes = passed(script_of(steps, flags=("--max-txn-ops=32", "--max-request-bytes=20000")), "simulated")
    assert [len(outcome.responses) for outcome in outcomes[::6]] == [32, 40]
    assert outcomes[1:3] == outcomes[7:] == [errors.TOO_MANY_OPS, errors.REQUEST_TOO_LARGE]


@pytest.mark.integration
@pytest.mark.parametrize("refuses", [False, True])
def test_a_cluster_of_five_has_to_take_a_member_while_one_is_down(monkeypatch, refuses):
    if refuses:
        monkeypatch.setattr(ClusterService, "_refuses_adding", lambda *_: errors.UNHEALTHY)
    script = draw.changes_of_members(SEED, Abilities.of(["simulated"]))
    first_round = replace(script, entries=[entry for entry in script.entries if not entry.round])
    assert ("unhealthy cluster" in judged(first_round, "simulated").failure) is refuses


@pytest.mark.integration
def test_a_member_has_its_health_pages_on_a_port_of_its_own_and_reads_a_config_file():
    alarm = {"memberID": 1, "alarm": "NOSPACE"}
    steps = [call("Maintenance/Alarm", action="ACTIVATE", **alarm), CheckHealth()]
    steps += [call("Maintenance/Alarm", action="DEACTIVATE", **alarm), Fill("operations", 1, b"a", b"1")]
    flags = (*generate_rounds._QUICK_ELECTIONS, *SETUPS, "--max-txn-ops=32")
    assert passed(script_of(steps, flags=flags), "reference")[1::2] == [None, errors.TOO_MANY_OPS]


@pytest.mark.integration
def test_a_watch_in_json_has_a_websocket_and_a_token(monkeypatch):
    sizes, receive = [], gateway._WebSocket.receive

    async def measured(socket):
        sizes.append(len(message := await receive(socket)))
        return message

    monkeypatch.setattr(gateway._WebSocket, "receive", measured)
    steps = [SwitchAuth(True), Follow(b"a", b"b"), Fill("bytes", -1024, b"a", b"1"), Audit()]
    flags = (*generate_rounds._QUICK_ELECTIONS, "--bcrypt-cost=4", "--max-request-bytes=100000")
    passed(script_of(steps, flags=flags, transport=Transport.JSON), "reference")
    assert max(sizes) > 98_000


def disaster_after_a_crash(fault):
    params = {"members": ["m1"], "from": "database", disaster_recovery.CRASH: True}
    steps = [call("KV/Put", key=b"a"), Begin(fault, params), End(fault), Audit()]
    return script_of(steps, 3, flags=("--backend-batch-interval=10m", *generate_rounds.LAX))


@pytest.mark.nightly
@pytest.mark.parametrize("fault", ["force-new-cluster", "restore"])
@pytest.mark.parametrize("target", ["reference", "etcd:3.7.4"])
def test_a_source_that_crashes_loses_nothing_however_rarely_it_commits(target, fault):
    passed(disaster_after_a_crash(fault), target)


@pytest.mark.nightly
def test_a_cluster_that_never_serves_after_a_disaster_is_a_failure(monkeypatch):
    async def never(_member, _seconds):
        return False

    monkeypatch.setattr(disaster_recovery, "until_it_serves", never)
    failure = judged(disaster_after_a_crash("restore"), "reference").failure
    assert failure.startswith("the cluster never served after restore")


@pytest.mark.integration
@pytest.mark.needs("go")
def test_a_token_that_has_expired_at_the_leader_alone_fails_no_trial(monkeypatch):
    async def late(*arguments):
        await asyncio.sleep(5)
        return await make(*arguments)

    make = Trials.make
    monkeypatch.setattr(Trials, "make", late)
    restart = [Begin("restart", {"members": ["m2"], "rolling": False}), End("restart")]
    steps = [ChangeFlags("m2", ("--auth-token-ttl=3",)), *restart, Lead("m2"), SwitchAuth(True)]
    steps += [call("Cluster/MemberPromote", ID=1)]
    passed(script_of(steps, 3, flags=("--bcrypt-cost=4",)), "simulated:etcd:3.7.4")
