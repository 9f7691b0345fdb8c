"""Nodes that answer nothing wrongly, but stop working. In simulated time."""

import asyncio
import itertools
from dataclasses import replace

import pytest
from gauntlet.api import errors
from gauntlet.checkers import Tally
from gauntlet.checkers.etcd.watches import Delivery
from gauntlet.checkers.service.silence import Promptness, lost_responses, stalled_watches
from gauntlet.harness.conformance.sequences.search import Search
from gauntlet.harness.conformance.sequences.steps import Begin, End, Entry, Script, SwitchAuth
from gauntlet.harness.engine.steps.final_checks import FinalChecks
from gauntlet.harness.faults.kinds.require_leader_streams import LOOK_SECONDS
from gauntlet.harness.known_bugs.symptoms import ABANDONED, NEXT_CANDIDATE, NEXT_WAITER, OBSERVED
from gauntlet.harness.targets.authenticated_connection import UserConnection
from gauntlet.harness.testing import Plan, Settings, run_once
from gauntlet.reference.lease_expirer import LeaseExpirer
from gauntlet.reference.services.kv import KvService
from gauntlet.reference.services.lease import KeepAliveStream
from gauntlet.reference.services.watch import WatchStream
from support.history_lines import answer, call, kv, run_of, watcher

ONE_MEMBER_OR_THREE = pytest.mark.parametrize("nodes", [1, pytest.param(3, marks=pytest.mark.nightly)])


@pytest.fixture
def run(tmp_path):
    def run(workload, **changes):
        plan = Plan("simulated", workload=workload, faults="none", duration=2.0, rate=20.0, clients=3)
        result = run_once(Settings(plan.changed(changes)), tmp_path)
        (liveness,) = [each for each in result.record.checks if each.name == "liveness"]
        return result, liveness

    return run


@pytest.fixture
def break_later(monkeypatch):
    """From the end of the load on, calls `instead(method, *arguments)` in place of a method."""
    over, recover = [], FinalChecks._recover

    async def recovered(self):
        await recover(self)
        over.append(True)

    def patch(owner, name, instead):
        real = getattr(owner, name)
        monkeypatch.setattr(owner, name, lambda *given: instead(real, *given) if over else real(*given))

    monkeypatch.setattr(FinalChecks, "_recover", recovered)
    return patch


def nothing(*_):
    return True


def refuses(_real, _self, _context, _request, reply):
    reply(errors.NO_LEADER)


def only_once(real, self, *given):
    first, self.used = not hasattr(self, "used"), True
    return not first or real(self, *given)


@pytest.mark.integration
def test_a_healthy_cluster_serves_everything(run):
    result, liveness = run("mixed", clients=26, rate=100, faults="kill")
    result.check()
    tried = {(each["service"], each["member"]) for each in liveness.details["trials"] if each["served"]}
    services = (
        "read",
        "put",
        "lease",
        "event on an old watch",
        "progress request",
        "lock for the next waiter",
        "observation of an election",
    )
    assert tried >= {*itertools.product(services, ("m1", "m2", "m3")), ("lease expiry", "m1")}
    assert liveness.details["recovery_seconds"]
    order = [trial["service"] for trial in liveness.details["trials"]]
    assert "removal of a waiter that gave up" in order[: order.index("lease expiry")], "it fills that wait"


@ONE_MEMBER_OR_THREE
@pytest.mark.parametrize(
    ("owner", "method", "instead", "workload", "service"),
    [
        (KvService, "put", nothing, "register", "put"),
        (KvService, "delete_range", refuses, "watch", "delete"),
        (KvService, "range", refuses, "register", "read"),
        (WatchStream, "_deliver", nothing, "watch", "event on an old watch"),
        (WatchStream, "_progress", only_once, "watch", "progress request"),
        (WatchStream, "_cancel", nothing, "watch", "creation and cancellation of watches"),
        (KeepAliveStream, "on_message", only_once, "lock", "lease"),
        (LeaseExpirer, "tick", nothing, "lock", "lease expiry"),
    ],
)
def test_a_service_that_does_not_come_back(
    run, break_later, nodes, owner, method, instead, workload, service
):
    break_later(owner, method, instead)
    result, liveness = run(workload, faults="client-latency", nodes=nodes)
    assert result.verdict == liveness.verdict == "invalid"
    assert f"m1 served no {service} for" in liveness.explanation["headline"]


def test_trials_go_on_after_one_that_is_suppressed(run, break_later):
    break_later(WatchStream, "_cancel", nothing)
    result, liveness = run("mixed", clients=26, rate=100, nodes=1, known=["service-unavailable"])
    trials = {each["service"]: each["served"] for each in liveness.details["trials"]}
    assert result.verdict == "valid"
    assert not trials["creation and cancellation of watches"]
    assert trials["lock for the next waiter"]


@ONE_MEMBER_OR_THREE
def test_a_slow_machine_is_unknown(run, break_later, nodes):
    def late(seconds):
        return lambda real, *given: asyncio.get_running_loop().call_later(seconds, real, *given)

    break_later(KvService, "put", late(7))
    break_later(KvService, "range", late(0.4))
    result, liveness = run("register", nodes=nodes)
    assert result.verdict == liveness.verdict == "unknown"
    assert "slow machine" in result.describe()


@pytest.mark.parametrize(
    ("methods", "error", "why"),
    [
        (("put", "txn"), errors.PERMISSION_DENIED, "writes succeeded (most often: etcdserver: permission"),
        (("delete_range",), errors.NO_LEADER, "served no delete request"),
    ],
)
def test_other_calls_do_not_make_up_for_a_kind_that_always_fails(run, monkeypatch, methods, error, why):
    for method in methods:
        monkeypatch.setattr(KvService, method, lambda *given: given[3](error))
    result, _ = run("watch", nodes=1, duration=4)
    assert [each for each in result.reasons if each.startswith("stats") and why in each]


def test_one_shape_of_request_that_is_never_served(run, monkeypatch):
    real = KvService.range
    monkeypatch.setattr(
        KvService, "range", lambda *given: refuses(real, *given) if given[2].revision else real(*given)
    )
    _, liveness = run("kubernetes", rate=100, nodes=1)
    assert "served no repeat of a failed KV/Range" in liveness.explanation["headline"]


def test_a_healthy_member_that_claims_to_have_no_leader(run, monkeypatch):
    put, number = KvService.put, itertools.count(1)
    monkeypatch.setattr(
        KvService, "put", lambda *given: put(*given) if next(number) % 5 else refuses(put, *given)
    )
    _, liveness = run("register", duration=8, nodes=1)
    assert {each["code"] for each in liveness.findings} == {"error-without-cause", "responses-lost"}


@ONE_MEMBER_OR_THREE
def test_lost_responses(run, monkeypatch, nodes):
    put, number = KvService.put, itertools.count(1)
    monkeypatch.setattr(
        KvService, "put", lambda *given: put(*given[:3], given[3] if next(number) % 15 else nothing)
    )
    _, liveness = run("watch", duration=8, clients=9, nodes=nodes)
    assert {each["code"] for each in liveness.findings} == {"responses-lost"}


@pytest.mark.nightly
def test_a_write_that_reaches_its_member_in_a_snapshot_is_owed_no_response(run):
    """The seed draws a short log and a lossy network, so followers fall behind without a fault."""
    _, liveness = run("mixed", faults="all", duration=20, rate=2000, clients=30, keys=8, seed=1445523704)
    assert not liveness.findings
    assert liveness.details["guarantees"]["responds"]["excuses"]["a recovery from a snapshot"] >= 3


@pytest.mark.parametrize(
    ("rpc", "member", "after", "is_excused"),
    [
        ("KV/Put", "m1", 0.5, True),
        ("KV/Put", "m1", -0.1, False),
        ("KV/Put", "m1", 1.6, False),
        ("KV/Put", "m2", 0.5, False),
        ("KV/Range", "m1", 0.5, False),
    ],
)
def test_only_a_snapshot_of_its_member_during_a_write_excuses_it(rpc, member, after, is_excused, monkeypatch):
    calls = (2, 5, 8)
    timed_out = {"error": {"code": "DEADLINE_EXCEEDED", "message": "Deadline Exceeded"}}
    lost = [call(rpc, at, {"key": "a"}, took=1.5) | timed_out for at in calls]
    history = run_of(*lost, *(call("KV/Range", n / 10, {"key": "b"}, answer(2)) for n in range(100)))
    writes = {each.id for each in history.history if rpc == "KV/Put" and not each.is_ok}
    monkeypatch.setattr("gauntlet.checkers.service.silence.observed_writes", lambda _run: writes)
    snapshots = {"m1": [], member: [int((at + after) * 1e9) for at in calls]}
    clients, tally = {each.client for each in history.history}, Tally(("responds",))
    lost_responses(history, clients, Promptness(history), tally, snapshots.get)
    assert bool(tally.findings) is not is_excused


@ONE_MEMBER_OR_THREE
def test_a_watch_that_stops_and_a_store_that_knows_it(run, monkeypatch, nodes):
    deliver = WatchStream._deliver

    def tires(self, watch_id, watcher, revision, events):
        return (b"/watch/" in watcher.key and revision > 20) or deliver(
            self, watch_id, watcher, revision, events
        )

    monkeypatch.setattr(WatchStream, "_deliver", tires)
    monkeypatch.setattr(WatchStream, "_progress", nothing)
    result, liveness = run("watch", duration=6, rate=20 * nodes, nodes=nodes)
    codes = {each["code"] for each in liveness.findings}
    assert codes == {"watch-stalled", "service-unavailable"}
    result, _ = run("watch", duration=6, rate=20 * nodes, nodes=nodes, known=sorted(codes))
    result.check()
    assert result.record.suppressed.endswith("violations suppressed as 2 known bugs")


@pytest.mark.integration
@pytest.mark.parametrize("ignores", [False, True])
@pytest.mark.parametrize("options", [{"auth": True}, {"flags": ("--election-timeout=3000",)}])
def test_streams_that_require_a_leader(run, monkeypatch, ignores, options):
    if ignores:
        monkeypatch.setattr("gauntlet.reference.services.base._WithLeader._leader_lost", nothing)
    result, liveness = run("register", faults="leaderless", rate=2, duration=1.0, seed=1, **options)
    assert result.record.faults["without_effect"] == []
    assert liveness.details["guarantees"]["require_leader"]["state"] == ("invalid" if ignores else "valid")


@pytest.mark.integration
def test_streams_are_judged_right_after_authentication_was_turned_on(monkeypatch):
    monkeypatch.setattr("gauntlet.reference.services.base._WithLeader._leader_lost", nothing)
    steps = (SwitchAuth(True), Begin("leaderless", {"members": ["m2"]}), End("leaderless"))
    script = Script([Entry(step, 0, 0) for step in steps], 1, 3, ("--bcrypt-cost=4",), faults_are_drawn=True)
    assert "requires a leader stayed open" in asyncio.run(Search(["simulated"]).judge(script)).failure


@pytest.mark.integration
@pytest.mark.parametrize("obstacle", ["a refused status", "a check that judges nothing"])
def test_a_fault_for_one_guarantee_took_no_effect_unless_that_was_judged(run, monkeypatch, obstacle):
    monkeypatch.setattr("gauntlet.reference.services.base._WithLeader._leader_lost", nothing)
    if obstacle == "a refused status":
        call = UserConnection.call

        async def refuse(witness, rpc, request, seconds):
            if rpc == "Maintenance/Status" and seconds < LOOK_SECONDS:
                raise errors.PERMISSION_DENIED.fresh()
            return await call(witness, rpc, request, seconds)

        monkeypatch.setattr(UserConnection, "call", refuse)
        said = "a request for the status failed: etcdserver: permission denied"
    else:
        monkeypatch.setattr("gauntlet.harness.analysis.liveness._check_leaderless", nothing)
        said = "liveness.require_leader, which was not judged"
    result, _ = run("register", faults="leaderless", rate=2, duration=1.0, seed=1)
    assert (result.verdict, result.record.faults["took_effect"]) == ("unknown", 0)
    assert said in result.record.faults["without_effect"][0]["evidence"]["proof"]


def test_a_stream_that_outlasts_its_server_is_no_silent_watch():
    event = answer(2, events=[{"kv": kv("a", "1", 2, 2, 1)}])
    history = run_of(
        *(call("KV/Range", 2 + n / 10, {"key": "b"}, answer(2)) for n in range(40)),
        watcher({"key": "a", "start_revision": 2}, (0.1, {"created": True}), (2, event)),
    )
    (heard,) = history.watches
    history.watches = [
        heard,
        replace(heard, deliveries=[heard.deliveries[0], Delivery("closed", 7 * 10**9, 0)]),
    ]
    power = {"kind": "machine", "restarts": True, "targets": ["m1"], "start_ns": 10**9, "end_ns": 10**9 + 1}
    for history.faults, findings in (([], 1), ([power], 0)):
        stalled_watches(history, {heard.client}, Promptness(history), tally := Tally(("delivers",)))
        assert len(tally.findings) == findings


def test_waiters_with_a_login_are_tried_unless_the_store_has_etcds_bugs(run):
    result, liveness = run("lock", auth=True, nodes=1)
    result.check()
    (trial,) = [trial for trial in liveness.details["trials"] if trial["service"] == ABANDONED]
    assert (trial["served"], trial["logged_in"]) == (True, True)
    summary = run("lock", auth=True, nodes=1, bugs_of="3.7.4")[1].summary
    assert f"{ABANDONED} (known bug etcd#13330)" in summary
    assert f"{NEXT_WAITER} (known bug etcd#17502 or hang after a denied watch)" in summary


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("options", "are_skipped"),
    [
        ({"auth": True}, True),
        ({"faults": "switch-auth", "duration": 6}, True),
        ({"auth": True, "strict": True}, False),
        ({}, False),
    ],
)
def test_elections_on_etcd_are_skipped_only_under_authentication(run, options, are_skipped):
    _, liveness = run("election", nodes=1, bugs_of="3.7.4", **options)
    skipped = {trial["service"] for trial in liveness.details["trials"] if trial.get("not_owed")}
    assert skipped == ({OBSERVED, NEXT_CANDIDATE} if are_skipped else set())
