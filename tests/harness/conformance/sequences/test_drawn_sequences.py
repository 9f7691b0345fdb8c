"""Sequences draw their faults, transports and values from the registries, and say what they have played."""

import asyncio
from dataclasses import replace
from functools import cache
from itertools import islice, product
from operator import ge, le
from random import Random

import pytest
from gauntlet.harness.conformance import numbered_sequences
from gauntlet.harness.conformance.sequences import draw, generate_rounds, option_pairs
from gauntlet.harness.conformance.sequences.compare import _ranges_in
from gauntlet.harness.conformance.sequences.pairs import Pairs, share_played
from gauntlet.harness.conformance.sequences.random_values import Names
from gauntlet.harness.conformance.sequences.search import Search
from gauntlet.harness.conformance.sequences.state_change_catalog import CHANGES
from gauntlet.harness.conformance.sequences.steps import (
    COMPACTED,
    Audit,
    Begin,
    Contend,
    End,
    Entry,
    Observe,
    Script,
    SwitchAuth,
    Transport,
    Wait,
    call,
)
from gauntlet.harness.conformance.sequences.target_abilities import Abilities, changes_state
from gauntlet.harness.faults.registry import known_faults
from gauntlet.harness.settings.options import Options
from gauntlet.harness.targets.target_from_options import provide
from gauntlet.workloads.requests import INTEGERS

SEED = 1
TARGETS = [
    ("simulated",),
    ("simulated:etcd:3.7.4",),
    ("reference",),
    ("etcd:3.7.4",),
    ("etcd:3.6.17,3.6.17,3.6.17,3.7.4",),
    ("reference", "etcd:3.7.4"),
]
ALL_CHANGES = [change for changes in CHANGES.values() for change in changes]


@cache
def drawn_on(targets):
    """Returns many sequences without their requests, which would take long to draw."""
    abilities = Abilities.of(targets)
    pairs = Pairs(Random(SEED))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(generate_rounds, "_ARBITRARY_STEPS", 0)
        patch.setattr(generate_rounds.Builder, "changes", lambda _self, _chosen: [])
        scripts = [draw.any_recoveries(seed, abilities, pairs) for seed in range(70)]
        while faults_in(scripts) < set(abilities.all_faults) and len(scripts) < 200:  # some are rare
            scripts.append(draw.any_recoveries(len(scripts), abilities, pairs))
        return scripts


def faults_in(scripts):
    return {step.fault for script in scripts for step in script.steps if isinstance(step, Begin)}


@pytest.mark.parametrize("targets", TARGETS, ids=" against ".join)
def test_every_fault_and_transport_is_drawn_or_excluded_with_a_reason(targets):
    scripts, excluded = drawn_on(targets), Abilities.of(targets).excluded
    drawn = faults_in(scripts) | {script.transport for script in scripts}
    for name in (*known_faults(), *Transport):
        assert (name in drawn) != bool(excluded.get(name)), name


@pytest.mark.parametrize("target", [targets[0] for targets in TARGETS[:4]])
def test_no_fault_that_a_single_target_supports_is_excluded(target):
    cluster = provide(Options(target, nodes=5))
    supported = {
        name
        for name, kind in known_faults().items()
        if kind.refusal(cluster.capabilities, cluster.member_names) is None
    }
    assert supported == set(Abilities.of([target]).all_faults)


def test_any_member_is_hit_and_two_faults_follow_or_overlap():
    scripts = drawn_on(("simulated",))
    kills = [step for script in scripts for step in script.steps if getattr(step, "fault", "") == "kill"]
    assert {step.params["members"][0] for step in kills if isinstance(step, Begin)} >= {"m1", "m2", "m3"}
    shapes = set()
    for script in scripts:
        for number in range(4):
            steps = [entry.step for entry in script.entries if entry.round == number]
            shapes.add("".join(type(step).__name__[0] for step in steps if isinstance(step, Begin | End)))
    assert shapes >= {"BE", "BEBE", "BBEE"}


def test_only_simulated_time_has_long_idle_periods():
    def longest(target):
        steps = (step for script in drawn_on((target,)) for step in script.steps)
        return max(step.seconds for step in steps if isinstance(step, Wait))

    assert longest("simulated") > 300
    assert longest("reference") < 10


def test_a_comparison_draws_nothing_whose_effect_depends_on_timing():
    scripts = drawn_on(TARGETS[-1])
    assert not any(changes_state(known_faults()[name]) for name in faults_in(scripts))
    assert not any(getattr(step, "under_load", False) for script in scripts for step in script.steps)


def test_real_processes_get_what_the_simulator_lacks_in_every_round():
    simulated = Abilities.of(["simulated:etcd:3.7.4"])
    for script in islice(draw.beyond_the_simulator(SEED, Abilities.of(["etcd:3.7.4"])), 5):
        assert script.transport not in simulated.transports
        for number in script.changes:
            steps = [entry.step for entry in script.entries if entry.round == number]
            assert {step.fault for step in steps if isinstance(step, Begin)} - set(simulated.all_faults)


def test_settings_are_drawn_and_none_is_given_twice():
    settings = [["--snapshot-count=100"], ["--max-wals=1"], ["--bcrypt-cost=5"]]
    abilities = replace(Abilities.of(["simulated"]), settings=lambda: settings)
    scripts = [
        draw.on_any_cluster(Script([], seed, 3, ("--bcrypt-cost=4",)), abilities) for seed in range(40)
    ]
    assert {flag for script in scripts for flag in script.flags} >= {"--snapshot-count=100", "--max-wals=1"}
    for script in scripts:
        names = [flag.partition("=")[0] for flag in script.flags]
        assert len(names) == len(set(names))


def test_a_large_store_gets_neither_a_low_quota_nor_a_slow_compaction():
    settings = [["--experimental-compaction-batch-limit=1"], ["--max-wals=1"]]
    abilities = replace(Abilities.of(["simulated"]), settings=lambda: settings)
    large = draw.large_store(SEED, abilities)
    scripts = (draw.on_any_cluster(replace(large, seed=seed), abilities) for seed in range(100))
    flags = " ".join(flag for script in scripts for flag in script.flags)
    assert "max-wals" in flags
    assert "quota" not in flags
    assert "compaction-batch" not in flags


def test_leases_have_every_edge_of_their_type():
    leases = {lease for seed in range(20) for lease in Names(Random(seed)).leases}
    assert leases >= set(INTEGERS) - {0}


def test_new_pairs_come_first():
    pairs, met = Pairs(Random(SEED)), []
    while set(met) != set(ALL_CHANGES):
        met += pairs.changes(["kill"])
    for changes in CHANGES.values():
        assert set([change for change in met if change in changes][: len(changes)]) == set(changes)
    chosen = [pairs.fault(["kill", "power"]) for _ in range(200)]
    assert chosen.count("power") > 3 * chosen.count("kill")


def test_the_share_counts_each_possible_pair_once():
    played = [("create_key", "kill"), ("create_key", "kill"), ("add_user", "kill"), ("add_user", "restore")]
    possible = 2 * len(ALL_CHANGES)
    assert str(share_played(played, ["kill", "pause"])).startswith(f"2 of {possible} pairs")
    assert str(share_played(played, ["kill", "pause"])).endswith("1 of 2 faults not played: pause")


def test_a_numbered_case_is_the_sequence_that_its_series_had():
    abilities = Abilities.of(["reference"])
    for name in (numbered_sequences.ANY, numbered_sequences.REAL):
        second = list(islice(numbered_sequences.series(name, SEED, abilities), 2))[-1]
        [case] = numbered_sequences.named_in([second.name, "kv.*", "sequences.drawn_0"])
        assert case.name == second.name
        assert case.draw(SEED, abilities) == second.draw(SEED, abilities)


def play(steps, target="simulated", nodes=1, **fields):
    script = Script([Entry(step, 0, 0) for step in steps], SEED, nodes, changes={0: ["create_key"]}, **fields)
    return asyncio.run(Search([target]).judge(script))


@pytest.mark.integration
def test_a_pair_counts_only_if_its_fault_took_effect():
    slow_disk = Begin("slow-disk", {"members": ["m1"], "most_ms": 50})
    steps = [call("KV/Put", key=b"a"), Wait(1), slow_disk, End("slow-disk")]
    steps += [Begin("kill", {"members": ["m1"]}), End("kill"), Audit()]
    judgement = play(steps, faults_are_drawn=True)
    assert (judgement.failure, judgement.undecided) == ("", "")
    assert judgement.pairs == {("create_key", "kill")}
    assert judgement.omissions == ["the fault slow-disk took no effect"]
    assert "took no effect" in play(steps).undecided


@pytest.mark.integration
@pytest.mark.needs("go")
@pytest.mark.parametrize(
    ("observed", "later_round", "bugs"), [("vote", 0, ["etcd#17502"]), ("vote", 1, []), ("nobody", 0, None)]
)
def test_an_observer_with_an_old_token_is_a_known_bug_and_spoils_no_later_round(observed, later_round, bugs):
    grants = [call("Lease/LeaseGrant", ID=lease, TTL=600) for lease in (1, 2)]
    first = [*grants, SwitchAuth(True), Contend("campaign", "vote", 1), Observe(observed), Wait(1)]
    later = [SwitchAuth(False), SwitchAuth(True), Contend("lock", "l", 1), Contend("lock", "l", 2), Audit()]
    entries = [*(Entry(step, 0, 0) for step in first), *(Entry(step, later_round, 1) for step in later)]
    script = Script(entries, SEED, flags=("--bcrypt-cost=4",))
    judgement = asyncio.run(Search(["simulated:etcd:3.7.4"]).judge(script))
    assert (judgement.failure, judgement.undecided) == ("", "")
    assert bugs is None or judgement.known_bugs == bugs


@pytest.mark.integration
@pytest.mark.needs("go")
def test_the_audit_observes_with_a_current_token():
    steps = [call("Lease/LeaseGrant", ID=1, TTL=600), SwitchAuth(True)]
    for name in ("a", "b"):  # A new role outdates all signed tokens, which ends the observer.
        steps += [Observe(name), Wait(1), call("Auth/RoleAdd", name=name), call("KV/Range", key=b"k")]
        steps += [Contend("campaign", name, 1), Wait(1), Audit()]
    signed = "--auth-token=jwt,sign-method=HS256,priv-key=/proc/sys/kernel/ostype"
    judgement = play(steps, "simulated:etcd:3.7.4", flags=("--bcrypt-cost=4", signed))
    assert (judgement.failure, judgement.undecided) == ("", "")


@pytest.mark.integration
def test_root_logs_in_again_if_the_token_that_its_clients_share_has_ended_too():
    by_another_client = replace(call("KV/Range", key=b"a"), by_gateway=True)
    end_tokens = call("Auth/UserChangePassword", name="root", password="root")
    steps = [call("KV/Put", key=b"a"), SwitchAuth(True), by_another_client, end_tokens, end_tokens]
    judgement = play([*steps, by_another_client], "reference", flags=("--bcrypt-cost=4",))
    assert judgement.trials[0].player.outcomes[-1].count == 1


@pytest.mark.integration
@pytest.mark.needs("go")
def test_an_audit_writes_the_same_on_both_targets_of_a_comparison():
    """A repeated Proclaim would be observed, which a known bug forbids on etcd, but not on the node."""
    refused = [call("Election/Proclaim"), call("Election/Leader"), call("Lease/LeaseRevoke")]
    steps = [call("KV/Put", key=b"a"), SwitchAuth(True), *refused, Audit(), call("Maintenance/HashKV")]
    flags = ("--bcrypt-cost=4", *generate_rounds._QUICK_ELECTIONS)
    search = Search(["reference", "etcd:3.7.4"])
    script = search.suited(Script([Entry(step, 0, 0) for step in steps], SEED, flags=flags))
    judgement = asyncio.run(search.judge(script))
    assert (judgement.failure, judgement.undecided) == ("", "")
    ours, theirs = (trial.player.outcomes[-1] for trial in judgement.trials)
    assert (ours.hash, ours.hash_revision) == (theirs.hash, theirs.hash_revision)


@pytest.mark.integration
def test_a_fault_that_keeps_requests_waiting_is_ended():
    mute = Begin("client-mute", {"members": ["m1"], "lost": "requests"})
    judgement = play([call("KV/Put", key=b"a"), mute, *[call("KV/Range", key=b"a")] * 50, End("client-mute")])
    assert "client-mute was ended early, because it kept requests waiting" in judgement.omissions
    assert judgement.trials[0].player.outcomes[-2].count == 1


@pytest.mark.integration
def test_a_member_needs_a_snapshot_also_under_an_alarm():
    params = {"members": ["m2"], "by": "cut", "more_entries": 1, "compact": "no", "others": "busy"}
    alarm = {"memberID": 1, "alarm": "NOSPACE"}
    steps = [call("Maintenance/Alarm", action="ACTIVATE", **alarm), Begin("snapshot-recovery", params)]
    steps += [End("snapshot-recovery"), call("Maintenance/Alarm", action="DEACTIVATE", **alarm)]
    assert play(steps, nodes=3).pairs == {("create_key", "snapshot-recovery")}


@pytest.mark.integration
@pytest.mark.parametrize("transport", Transport)
def test_requests_and_a_restart_work_by_every_transport(transport):
    steps = [
        call("KV/Put", key=b"a"),
        Begin("kill", {"members": ["m1"]}),
        End("kill"),
        call("KV/Range", key=b"a"),
    ]
    judgement = play(steps, "reference", transport=transport, flags=generate_rounds._QUICK_ELECTIONS)
    assert (judgement.failure, judgement.undecided) == ("", "")
    assert judgement.trials[0].player.outcomes[-1].count == 1


FILTERS = [f"{bound}_{kind}_revision" for bound in ("min", "max") for kind in ("mod", "create")]


def store_after(steps):
    """Returns the revisions of each key that the steps of `options.store` leave."""
    puts = [step.request for step in steps if step.rpc == "KV/Put" and step.request.key.startswith(b"o/")]
    store = {}
    for revision, put in enumerate(puts, start=COMPACTED + 1):
        store.setdefault(put.key, {"create": revision})["mod"] = revision
    del store[steps[-1].request.key]
    return store


@pytest.mark.parametrize("seed", range(4))
def test_a_limit_meets_each_filter_where_their_order_matters(seed):
    """Some read gives other keys if the limit is applied before the filter."""
    found = set()
    for part in option_pairs.reads(Names(Random(seed))):
        if len(part) > 1:
            store = store_after(part)
            continue
        for read, name in product(_ranges_in(part[0].request), FILTERS):
            bound, kind, _ = name.split("_")
            if read.limit > 0 and read.range_end and (value := getattr(read, name)):
                passes = [(ge if bound == "min" else le)(store[key][kind], value) for key in sorted(store)]
                if sum(passes[: read.limit + 1]) < min(read.limit + 1, sum(passes)):
                    found.add(name)
    assert found == set(FILTERS)


@pytest.mark.nightly
@pytest.mark.parametrize("target", ["simulated", "simulated:etcd:3.7.4", "reference", "etcd:3.7.4"])
def test_drawn_sequences_pass(target):
    search = Search([target])
    series = draw.endless if target.startswith("simulated") else draw.beyond_the_simulator
    for script in islice(series(SEED, search.abilities()), 4):
        judgement = asyncio.run(search.judge(script))
        assert (judgement.failure, judgement.undecided) == ("", "")
