"""Generated sequences: what they contain, that a right store passes, and that a forgetful one is caught."""

import asyncio
import json
from collections import Counter
from dataclasses import replace
from itertools import combinations, islice, product
from random import Random

import pytest
from gauntlet.api import errors
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness import cli
from gauntlet.harness.conformance import cases
from gauntlet.harness.conformance.case import REGISTRY, SEQUENCES
from gauntlet.harness.conformance.runner import Status, run_suite
from gauntlet.harness.conformance.sequences import draw, option_pairs, search
from gauntlet.harness.conformance.sequences.pairs import Pairs
from gauntlet.harness.conformance.sequences.player import Player
from gauntlet.harness.conformance.sequences.random_values import Names
from gauntlet.harness.conformance.sequences.search import Search
from gauntlet.harness.conformance.sequences.shrink import OutOfTime, shrink
from gauntlet.harness.conformance.sequences.single_run import Trial
from gauntlet.harness.conformance.sequences.state_change_catalog import CHANGES
from gauntlet.harness.conformance.sequences.steps import (
    COMPACTED,
    LEARNER,
    NOW,
    VACANT,
    Audit,
    Begin,
    Call,
    End,
    Entry,
    Script,
    Values,
    Wait,
    call,
    resolve,
)
from gauntlet.harness.conformance.sequences.target_abilities import Abilities
from gauntlet.harness.settings.store_profile import Profile
from gauntlet.reference import backend
from gauntlet.reference.apply import Applied, StateMachine
from gauntlet.reference.mutants import mutated
from gauntlet.reference.mvcc.store import Store
from gauntlet.reference.server import database, storage
from gauntlet.reference.services.maintenance import MaintenanceService
from gauntlet.simulation.member import SimulatedProcess
from gauntlet.simulation.target import SimulatedTarget
from gauntlet.workloads.client import get, txn
from porcupine.search import Verdict

assert cases.__name__

SEED = 1
SIMULATED = Abilities.of(["simulated"])
KILL = [Begin("kill", {"members": ["m1"]}), End("kill")]
FORGOTTEN = {
    "keys": (backend.KEY, "KV/Put"),
    "leases": (backend.LEASE, "Lease/LeaseGrant"),
    "alarms": (backend.ALARM, "Maintenance/Alarm"),
    "learners": (backend.MEMBERS, "Cluster/MemberAdd"),
    "users": (backend.AUTH_USERS, "Auth/UserAdd"),
    "roles": (backend.AUTH_ROLES, "Auth/RoleAdd"),
}
"""The bucket that has each kind of state, and the call that makes some."""
FROM_THE_LOG = ("a_crash_before_a_commit", "a_new_leader")  # where a database may not have the changes yet


def forget(monkeypatch, kind, only_in_snapshots=False):
    """A member that loads a database drops its records of this kind, apart from root and the voters."""
    bucket, load = FORGOTTEN[kind][0], backend.load

    def load_and_forget(reader):
        loaded = load(reader)
        for key, value in list(loaded.view()[bucket].pairs()):
            if key != b"root" and (kind != "learners" or b'"isLearner":true' in value):
                loaded.delete(bucket, key)
        return loaded

    monkeypatch.setattr(storage, "load", load_and_forget)
    if not only_in_snapshots:
        monkeypatch.setattr(database, "load", load_and_forget)


def judge(script, *targets):
    return asyncio.run(Search(targets or ["simulated"]).judge(script))


def first_round(script):
    return replace(script, entries=[entry for entry in script.entries if entry.round == 0])


# What is drawn.


@pytest.mark.parametrize("case", REGISTRY.select([SEQUENCES]), ids=lambda case: case.title)
def test_the_seed_decides_a_sequence(case):
    assert case.draw(SEED, SIMULATED) == case.draw(SEED, SIMULATED) != case.draw(SEED + 1, SIMULATED)


@pytest.mark.parametrize("recovery", draw.NAMED)
def test_every_change_meets_every_recovery(recovery):
    made = draw.states(recovery, SEED, SIMULATED).changes.values()
    every = [change.__name__ for changes in CHANGES.values() for change in changes]
    assert sorted(name for names in made for name in names) == sorted(every)


@pytest.mark.parametrize(
    "request_type", [pb.RangeRequest, pb.PutRequest, pb.DeleteRangeRequest, pb.WatchCreateRequest]
)
def test_every_two_options_are_set_together(request_type):
    drawn = [request_type(**fields) for fields in option_pairs.pairs(request_type, Names(Random(SEED)))]
    found = {frozenset(field.name for field, _ in request.ListFields()) for request in drawn}
    names = [field.name for field in request_type.DESCRIPTOR.fields if field.name != "key"]
    assert found >= set(map(frozenset, combinations(names, 2)))


def test_a_comparison_keeps_the_writes_in_which_members_crash():
    compared = replace(SIMULATED, is_compared=True)
    assert draw.crashes_during_writes(SEED, compared) == draw.crashes_during_writes(SEED, SIMULATED)


@pytest.mark.parametrize(
    ("version", "exact", "omissions"),
    [
        ("3.7.1", 1, []),
        ("3.7.1", 0, ["the comparison ended at a step whose effect is uncertain"]),
        ("3.6.0", 1, ["different minor releases were judged, but not compared"]),
    ],
)
def test_a_comparison_says_what_it_has_left_out(version, exact, omissions, monkeypatch):
    async def valid(script, target, *_arguments, **_options):
        player = Player(script)
        player.exact = exact
        return Trial(target, target.removeprefix("etcd:"), Verdict.VALID, "", 1, [], player)

    monkeypatch.setattr(search, "try_script", valid)
    assert judge(Script(entries_of(1), SEED), "etcd:3.7.4", f"etcd:{version}").omissions == omissions


def test_stand_ins_are_resolved_at_any_depth_and_shown_by_name():
    values = Values(revision=50, compacted=20, learner=7, addresses={VACANT[0]: "127.0.0.1:9"})
    step = call("KV/Txn", failure=[txn(success=[get("a", revision=NOW - 3, min_mod_revision=COMPACTED)])])
    read = resolve(step.request, values).failure[0].request_txn.success[0].request_range
    assert (read.revision, read.min_mod_revision) == (47, 20)
    assert "revision: NOW-3 min_mod_revision: COMPACTED" in str(step)
    update = resolve(pb.MemberUpdateRequest(ID=LEARNER, peerURLs=[f"http://{VACANT[0]}"]), values)
    assert update == pb.MemberUpdateRequest(ID=7, peerURLs=["http://127.0.0.1:9"])


# Shrinking.


def entries_of(count):
    return [Entry(Wait(number), round=number // 100, part=number // 10) for number in range(count)]


@pytest.mark.parametrize("needed", [{215, 251, 258}, {3, 140, 399}, {0}])
def test_shrinking_keeps_only_what_the_failure_needs(needed):
    async def fails(entries):
        numbers = [entry.step.seconds for entry in entries]
        return numbers.index(max(needed)) + 1 if needed <= set(numbers) else None

    shortest = asyncio.run(shrink(entries_of(400), max(needed) + 1, fails))
    assert [entry.step.seconds for entry in shortest] == sorted(needed)


def test_shrinking_that_runs_out_of_time_gives_what_it_has():
    async def fails(entries):
        if len(entries) < 100:
            raise OutOfTime
        return 50

    assert asyncio.run(shrink(entries_of(400), 250, fails)) == entries_of(400)[200:300]


# On a simulated cluster.


@pytest.mark.integration
def test_a_right_store_passes_and_other_cases_are_not_possible(capsys):
    chosen = ["--case", "*_a_crash_after_a_commit", "--case", "kv.put_then_get"]
    assert cli.call(["conformance", "--target", "simulated", *chosen, "--seed", "1", "--json"]) == 0
    rows = json.loads(capsys.readouterr().out)["cases"]
    assert [(row["status"], row["detail"]) for row in rows] == [
        ("not possible", "needs a target that is not simulated"),
        ("pass", ""),
    ]


@pytest.mark.integration
def test_what_a_crash_loses_is_shrunk_to_a_few_steps(monkeypatch):
    forget(monkeypatch, "leases")
    script, search = (
        first_round(draw.states("a_crash_after_a_commit", SEED, SIMULATED)),
        Search(["simulated"], shrink_seconds=600),
    )

    async def report():
        return await search.report(script, await search.judge(script), ["--seed", "1"])

    text = asyncio.run(report())
    *steps, command = text.rpartition(":\n")[2].splitlines()
    assert command == "repeat: gauntlet conformance --target simulated --seed 1"
    assert len(steps) <= 6, text
    assert "Lease/LeaseGrant" in steps[0]
    assert "  begin the fault kill at m1" in steps


@pytest.mark.integration
def test_what_a_snapshot_loses_is_found(monkeypatch):
    forget(monkeypatch, "roles", only_in_snapshots=True)
    script = first_round(draw.states("a_snapshot", SEED, SIMULATED))
    [member] = next(step for step in script.steps if isinstance(step, Begin)).params["members"]
    judgement = judge(script)
    assert member in judgement.failure
    assert not judgement.omissions


@pytest.mark.integration
@pytest.mark.parametrize(
    ("sequence", "mutant", "reason"),
    [(draw.without_a_quorum, "stale-reads", "stale"), (draw.crashes_during_writes, "missing-sync", "commit")],
)
def test_a_member_that_responds_without_the_others_or_its_disk_is_found(sequence, mutant, reason):
    with mutated(mutant):
        assert reason in judge(sequence(SEED, SIMULATED)).failure


@pytest.mark.integration
def test_a_comparison_finds_what_the_model_leaves_open(monkeypatch):
    steps = [call("KV/Put", key=b"a"), *KILL, call("Maintenance/HashKV"), call("KV/Put", key=b"b")]
    script = Script([Entry(step, 0, part) for part, step in enumerate(steps)], SEED)
    assert not judge(script, "simulated", "simulated").failure
    clusters, hash_kv, start = [], MaintenanceService.hash_kv, SimulatedTarget.start

    def differs_in_every_other_cluster(self, context, request, reply):
        def altered(response):
            response.hash ^= len(clusters) % 2
            reply(response)

        hash_kv(self, context, request, altered)

    def note_cluster(target):
        clusters.append(target)
        return start(target)

    monkeypatch.setattr(SimulatedTarget, "start", note_cluster)
    monkeypatch.setattr(MaintenanceService, "hash_kv", differs_in_every_other_cluster)
    judgement = judge(script, "simulated", "simulated")
    assert judgement.is_difference
    assert judgement.failure.startswith("different responses to m1: Maintenance/HashKV")


@pytest.mark.integration
def test_random_steps_need_no_second_target(capsys):
    assert cli.call(["conformance", "--target", "simulated", "--random", "80", "--seed", "1"]) == 0
    assert "80 steps in 1 sequence on simulated (3.7.4): as the model says" in capsys.readouterr().out


@pytest.mark.integration
def test_a_target_without_flags_gets_random_requests_without_recoveries(monkeypatch, capsys):
    for script in islice(draw.without_recoveries(1, SIMULATED), 2):
        assert (script.nodes, script.flags) == (1, ())
        assert not any(isinstance(step, Begin) for step in script.steps)
    monkeypatch.setattr(Search, "obstacle", lambda _self: "it takes no flags")
    assert cli.call(["conformance", "--target", "simulated", "--random", "80", "--seed", "1"]) == 0
    assert "left out: recoveries, because it takes no flags" in capsys.readouterr().out


@pytest.mark.integration
def test_steps_that_are_undecided_do_not_pass(monkeypatch, capsys):
    async def undecided(script, target, *_arguments, **_options):
        return Trial(target, "3.7.4", Verdict.UNKNOWN, "out of time", 0, [], Player(script))

    monkeypatch.setattr(search, "try_script", undecided)
    assert cli.call(["conformance", "--target", "simulated", "--random", "80", "--seed", "1"]) == 2
    assert "nothing found, but 1 undecided" in capsys.readouterr().out
    assert cli.call(["conformance", "--target", "simulated", "--case", "*_in_pairs", "--seed", "1"]) == 2
    last_line = capsys.readouterr().out.splitlines()[-1]
    assert last_line.startswith("UNKNOWN: 0 cases")
    assert last_line.endswith("seed 1; 1 sequence undecided")


@pytest.mark.integration
def test_the_first_failure_is_printed_before_it_is_shrunk(monkeypatch, capsys):
    async def invalid(script, target, *_arguments, **_options):
        return Trial(target, "3.7.4", Verdict.INVALID, "a lost key\nmore", 1, [], Player(script))

    printed = []

    async def report(*_arguments):
        printed.append(capsys.readouterr().err)
        return "shrunk"

    monkeypatch.setattr(search, "try_script", invalid)
    monkeypatch.setattr(Search, "report", report)
    assert cli.call(["conformance", "--target", "simulated", "--case", "*_a_commit", "--seed", "1"]) == 1
    first, second = printed
    assert first.startswith("first failure, with seed 1: sequences.all_state_survives_a_crash_")
    assert first.endswith("_a_commit: a lost key\n")
    assert not second


@pytest.mark.integration
def test_a_store_with_a_profile_gets_no_sequence():
    suite = run_suite("reference", REGISTRY.select([SEQUENCES]), profile=Profile(lacks=("Lock/Lock",)))
    results = asyncio.run(suite).results
    assert {result.status for result in results} == {Status.NOT_POSSIBLE}
    assert all("profile" in result.detail for result in results)


@pytest.mark.parametrize("target", ["endpoints:127.0.0.1:1", "proxy:reference"])
def test_some_targets_get_no_sequence(target):
    assert Search(["reference", target]).obstacle()
    assert not Search(["reference"]).obstacle()


@pytest.mark.nightly
@pytest.mark.parametrize("recovery", [name for name in draw.NAMED if name not in FROM_THE_LOG])
@pytest.mark.parametrize("kind", FORGOTTEN)
def test_every_kind_of_state_that_a_recovery_loses_is_found(kind, recovery, monkeypatch):
    forget(monkeypatch, kind, only_in_snapshots=recovery == "a_snapshot")
    script = draw.states(recovery, SEED, SIMULATED)
    assert any(isinstance(step, Call) and step.rpc == FORGOTTEN[kind][1] for step in script.steps)
    assert judge(script).failure


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("lost", "recovery"),
    [*product(["put", "alarm", "auth_role_add"], FROM_THE_LOG), ("lease_grant", "a_crash_before_a_commit")],
)
def test_a_request_that_is_lost_when_the_log_is_applied_again_is_found(lost, recovery, monkeypatch):
    applied, apply = Counter(), StateMachine.apply
    script = draw.states(recovery, SEED, SIMULATED)

    def apply_only_once_at_each_member(self, index, term, request, now):
        applied[index] += 1
        if request.name == lost and applied[index] > script.nodes:
            self.skip(index, term)
            return Applied(error=errors.TIMEOUT.fresh())
        return apply(self, index, term, request, now)

    monkeypatch.setattr(StateMachine, "apply", apply_only_once_at_each_member)
    assert judge(script).failure


@pytest.mark.nightly
@pytest.mark.parametrize("target", ["simulated", "reference", "simulated:etcd:3.7.4", "etcd:3.7.4"])
def test_every_sequence_passes(target):
    outcome = asyncio.run(run_suite(target, REGISTRY.select([SEQUENCES]), seed=SEED))
    assert [result.detail for result in outcome.results if result.status.bad or not result.status.ran] == []


@pytest.mark.integration
def test_a_command_that_could_run_no_case_exits_with_2(monkeypatch, capsys):
    monkeypatch.setattr(Search, "obstacle", lambda _self: "it takes no flags")
    assert cli.call(["conformance", "--target", "simulated", "--area", "sequences"]) == 2
    assert capsys.readouterr().out.splitlines()[-1].startswith("UNKNOWN: 0 cases")


@pytest.mark.integration
@pytest.mark.parametrize("chosen", [("--case", "*_before_a_commit"), ("--random", "400")])
def test_one_member_that_does_not_serve_again_is_no_pass(chosen, monkeypatch, capsys):
    restart = SimulatedProcess.restart

    async def hang_once(process):
        monkeypatch.setattr(SimulatedProcess, "restart", restart)
        await restart(process)
        process.simulated.life.loop.pause()

    monkeypatch.setattr(SimulatedProcess, "restart", hang_once)
    monkeypatch.setattr(Pairs, "fault", lambda _pairs, _among: "kill")
    assert cli.call(["conformance", "--target", "simulated", *chosen, "--seed", "1"]) == 2
    assert "does not serve after 30 s" in capsys.readouterr().out


@pytest.mark.integration
@pytest.mark.parametrize(
    ("error", "finding"),
    [(None, ""), (errors.COMPACTED, "it names no compacted revision"), (errors.TIMEOUT, "hash of the store")],
)
def test_the_audit_does_not_pass_over_a_refused_hash(error, finding, monkeypatch):
    hash_kv = Store.hash_kv

    def refuse_the_compacted_revision(store, at=0):
        if error and at == 2:
            raise error
        return (yield from hash_kv(store, at))

    monkeypatch.setattr(Store, "hash_kv", refuse_the_compacted_revision)
    steps = [call("KV/Put", key=b"a"), call("KV/Compact", revision=2), Audit()]
    judgement = judge(Script([Entry(step, 0, 0) for step in steps], seed=SEED))
    assert bool(judgement.failure) == bool(error)
    assert finding in judgement.failure
