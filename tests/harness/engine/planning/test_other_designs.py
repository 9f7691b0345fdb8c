"""Runs on stores that are not built like etcd draw only faults that can act, and ask only what is due."""

import json
from pathlib import Path

import pytest
from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.cli.terminal.result import body
from gauntlet.harness.engine.liveness import failover_check
from gauntlet.harness.engine.planning.prepare import prepare
from gauntlet.harness.faults import parse_faults
from gauntlet.harness.faults.declaration import Assumption, declaration_of
from gauntlet.harness.faults.observers.leader import LeaderObserver
from gauntlet.harness.hunt.draw import drawn
from gauntlet.harness.plan import NotPossible
from gauntlet.harness.records.property_results import State
from gauntlet.harness.records.schema import faults_of, members_of
from gauntlet.harness.testing import ClusterUnderTest, Plan, Settings, run_once
from gauntlet.simulation.net import Network
from gauntlet.simulation.target import SimulatedTarget

LIGHT = {"target": "simulated", "workload": "register", "rate": 8, "clients": 3, "seed": 1, "duration": 2}
ALL_BUT_FLAGS = {Assumption.ETCD_FLAGS}
LACKS = {
    "{flags}": set(),
    "{port} {data} {cluster}": ALL_BUT_FLAGS,
    "{port} {data} {advertised} {link:db:1}": ALL_BUT_FLAGS,
    "{port} {data} {link:db:1}": {*ALL_BUT_FLAGS, Assumption.PEER_LINKS},
    "{port} {link:db:1}": {*ALL_BUT_FLAGS, Assumption.PEER_LINKS, Assumption.OWN_DATA},
    "{port} {run}": {*ALL_BUT_FLAGS, Assumption.PEER_LINKS, Assumption.OWN_DATA, Assumption.ANY_LINKS},
}


def schedule(fields, **options):
    return prepare(Plan(f"command:true {fields}", workload="kv", **options), Path()).faults


@pytest.mark.parametrize("fields", LACKS)
def test_a_group_leaves_out_exactly_what_the_command_rules_out(fields):
    planned, with_flags = schedule(fields, duration=100), schedule("{flags}", duration=100)
    for kind in parse_faults("all"):
        if LACKS[fields].intersection(declaration_of(kind).assumes):
            assert kind.name() in planned.refused
        elif kind.name() not in with_flags.refused and kind.name() in planned.refused:
            assert "{flags}" in planned.refused[kind.name()]
    assert {fault.name for fault in planned.faults}.isdisjoint(planned.refused)


@pytest.mark.parametrize("fields", LACKS)
def test_a_hunt_draws_none_of_those_either(fields):
    plans = [drawn(seed, f"command:true {fields}", {}, []) for seed in range(30)]
    kinds = {kind for plan in plans for kind in parse_faults(plan.faults)}
    assert len(kinds) > 5
    assert not [kind for kind in kinds if LACKS[fields].intersection(declaration_of(kind).assumes)]


def test_a_named_fault_is_tried_all_the_same():
    planned = schedule("{port} {run}", faults="client,snapshot-recovery,cut")
    assert {"snapshot-recovery", "cut"} <= {fault.name for fault in planned.faults}


def test_a_group_with_nothing_left_is_refused():
    with pytest.raises(NotPossible, match="needs"):
        schedule("{port} {run}", faults="peer")


@pytest.mark.parametrize("nodes", [1, 3, 5])
@pytest.mark.parametrize("seed", range(4))
def test_a_default_run_begins_with_a_slow_link_to_the_backend(nodes, seed):
    planned = schedule("{port} {link:db:1}", nodes=nodes, seed=seed)
    assert planned.decisive == ("latency", "kill", "isolate")


@pytest.mark.parametrize(
    "rpc", sorted({rpc for kind in parse_faults("all") for rpc in declaration_of(kind).sends})
)
def test_no_group_has_a_fault_that_needs_a_call_which_the_store_lacks(rpc, tmp_path):
    (tmp_path / "profile.toml").write_text(f'lacks = ["{rpc}"]')
    refused = schedule("{flags}", profile=str(tmp_path / "profile.toml")).refused
    for kind in parse_faults("all"):
        declared = declaration_of(kind)
        is_needed = rpc in declared.sends and rpc not in declared.can_do_without
        assert not is_needed or kind.name() in refused
        assert is_needed or rpc not in refused.get(kind.name(), "")


def run(folder, **options):
    return run_once(Settings.of(LIGHT | options), folder)


def run_phases(folder, *faults, **options):
    """Each fault is an inline table of TOML, and gets a phase."""
    (folder / "plan.toml").write_text("".join(f"[[phase]]\nfault = [{fault}]\n" for fault in faults))
    return run(folder, phases=str(folder / "plan.toml"), **options)


@pytest.mark.parametrize("name", ["snapshot-recovery", "no-space"])
def test_a_fault_writes_as_kubernetes_does_under_its_profile(name, tmp_path):
    result = run(tmp_path, faults=name, workload="kubernetes", profile="kubernetes", duration=1, rate=3)
    assert any(fault.evidence.took_effect for fault in faults_of(result.directory))
    lines = list(map(json.loads, result.directory.history_file.read_text().splitlines()))
    written = (line["request"]["key"] for line in lines if line.get("rpc") == "KV/Put")
    assert all("/probe/" in key for key in written)  # only etcd and our node get these probes


def test_another_store_gets_no_administrator_under_that_profile():
    refused = schedule("{port} {data} {cluster}", profile="kubernetes").refused
    assert {kind.name() for kind in parse_faults("admin")} <= refused.keys()
    assert "defragment" not in schedule("{flags}", profile="kubernetes").refused


@pytest.fixture
def partial_api(monkeypatch):
    start = SimulatedTarget.start

    async def start_as_partial(target):
        await start(target)
        target.whole = False

    monkeypatch.setattr(SimulatedTarget, "start", start_as_partial)


async def status_without_a_leader(*_arguments):
    return pb.StatusResponse()


async def no_status(*_arguments):
    return RpcError(Code.UNIMPLEMENTED, "unknown method Status")


ON_ROLES = (
    '{name = "isolate", members = ["leader"], seconds = 1}',
    '{name = "cut", members = ["leader", "follower"], seconds = 1}',
    '{name = "pause", members = ["m1", "leader"], seconds = 1}',
)


@pytest.mark.parametrize("status", [status_without_a_leader, no_status])
def test_without_a_leader_any_member_takes_its_role(status, partial_api, monkeypatch, tmp_path):
    monkeypatch.setattr(LeaderObserver, "_ask", status)
    faults = faults_of(run_phases(tmp_path, *ON_ROLES).directory)
    assert [fault.evidence.took_effect for fault in faults] == [True] * 3
    assert len(set(faults[-1].targets)) == 2


def test_so_it_does_in_a_scenario(partial_api, monkeypatch, tmp_path):
    monkeypatch.setattr(LeaderObserver, "_ask", status_without_a_leader)
    with ClusterUnderTest(Settings.of({"target": "simulated", "seed": 1}), tmp_path) as cluster:
        with cluster.scenario(workload="register", rate=8) as scenario, scenario.fault("isolate", "leader"):
            scenario.sleep(1)
        assert [fault.evidence.took_effect for fault in faults_of(scenario.result.directory)] == [True]


def test_a_pass_names_a_requested_fault_that_had_no_effect(leader_that_goes_on, tmp_path):
    result = run(tmp_path, faults="cut,client-cut", duration=1, rate=3)
    assert result.verdict == "valid"
    assert "no effect cut (no member used these links)" in " ".join(
        " ".join(body(result, None, verbose=False)).split()
    )


def test_without_a_leader_availability_holds_in_part(partial_api, monkeypatch, tmp_path):
    monkeypatch.setattr(LeaderObserver, "_ask", status_without_a_leader)
    served = run(tmp_path / "served", faults="isolate", duration=1, rate=3).properties["availability"]
    untried = run(tmp_path / "untried", faults="latency", duration=1, rate=3).properties["availability"]
    assert (served.state, served.qualified) == (State.HELD, True)
    assert untried.state is State.NOT_TESTED


def test_a_store_like_etcd_that_has_no_leader_is_not_taken_for_one_without(monkeypatch, tmp_path):
    monkeypatch.setattr(LeaderObserver, "_ask", status_without_a_leader)
    result = run_phases(tmp_path, *ON_ROLES)
    assert result.verdict == "unknown"
    assert all("no leader" in fault.evidence.refused for fault in faults_of(result.directory))


@pytest.fixture
def silent_quorum(monkeypatch):
    async def ask(*_arguments):
        return failover_check._Outcome.SILENT

    monkeypatch.setattr(failover_check.FailoverWatch, "_ask", ask)


@pytest.fixture
def leader_that_goes_on(monkeypatch):
    """Members bypass their links, so the isolated leader can still write."""

    def link_for(network, _machine, address):
        return next((link for link in network.links.values() if address == link.listen), None)

    monkeypatch.setattr(Network, "link_for", link_for)


def failover_trial(folder):
    result = run(folder, faults="isolate", duration=1, rate=3)
    return members_of(result.directory).quorums[0], result


def test_no_failover_is_due_while_the_old_leader_takes_writes(
    partial_api, silent_quorum, leader_that_goes_on, tmp_path
):
    trial, result = failover_trial(tmp_path)
    assert "went on taking writes" in trial.refusal
    assert not trial.served
    assert not members_of(result.directory).faults_broke_off
    assert result.verdict == "unknown"  # because no member used the links that were cut
    assert trial.seconds < 8


@pytest.mark.parametrize("store", ["partial_api", "leader_that_goes_on"])
def test_it_is_due_if_the_old_leader_takes_none_or_the_store_is_like_etcd(
    store, silent_quorum, request, tmp_path
):
    request.getfixturevalue(store)
    trial, result = failover_trial(tmp_path)
    assert trial.has_failed
    assert result.verdict == "invalid"
