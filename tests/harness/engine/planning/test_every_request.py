"""Every fault, with every role, at every front end that takes a name: it happens, or the user is told.

CI takes each fault through one front end, and the nightly tier takes it through all.
"""

from random import Random

import pytest
from gauntlet.harness.bench.background_loads_option import activities_of
from gauntlet.harness.faults import FaultSpecError, known_faults
from gauntlet.harness.faults.kinds.first_release_faults import ALIASES
from gauntlet.harness.faults.member_roles import LEADER, ROLES
from gauntlet.harness.faults.planning.resolve_requested_fault import request
from gauntlet.harness.records.schema import faults_of, members_of
from gauntlet.harness.targets.target_from_options import provide
from gauntlet.harness.testing import ClusterUnderTest, HarnessError, Plan, Settings, run_once

LIGHT = {
    "target": "simulated",
    "workload": "register",
    "rate": 5,
    "clients": 3,
    "seed": 1,
    "unattended": True,
}
FAULTS = known_faults() | ALIASES


def members_for(name, role):
    """The role, and as many followers as the fault needs beside it."""
    draws = (FAULTS[name].draw(Random(seed), ["m1", "m2", "m3"]) for seed in range(20))
    least = min(len(params.get("members", [role])) for params in draws)
    return [role, "follower", "follower" if role == LEADER else LEADER][:least]


def drawn(folder, name, _role):
    return run_once(Settings.of(LIGHT | {"faults": name, "duration": 1}), folder)


def from_a_file(folder, name, role):
    path = folder / "schedule.toml"
    path.write_text(f"[[phase]]\n[[phase.fault]]\nname = {name!r}\nmembers = {members_for(name, role)}\n")
    return run_once(Settings.of(LIGHT | {"phases": str(path), "duration": 1}), folder)


def in_an_episode(folder, name, role):
    return run_once(Settings.of(LIGHT | {"episodes": [f"{name},at={role}"]}), folder)


def in_a_scenario(folder, name, role):
    with ClusterUnderTest(Settings.of(LIGHT | {"faults": name}), folder) as cluster:
        with (
            cluster.scenario(workload="register") as scenario,
            scenario.fault(name, *members_for(name, role)),
        ):
            scenario.sleep(1)
        return scenario.result


WAYS = [
    (drawn, None),
    *((way, role) for way in (from_a_file, in_an_episode, in_a_scenario) for role in ROLES),
]


def crossed():
    for row, name in enumerate(FAULTS):
        for column, (way, role) in enumerate(WAYS):
            marks = [] if row % len(WAYS) == column else [pytest.mark.nightly]
            yield pytest.param(name, way, role, marks=marks)


@pytest.mark.integration
@pytest.mark.parametrize(("name", "way", "role"), list(crossed()))
def test_it_happens_or_the_user_is_told(tmp_path, monkeypatch, name, way, role):
    hits = []

    def words(fault, words=FAULTS[name].words):
        hits.append(fault.members[:1])
        return words(fault)

    monkeypatch.setattr(FAULTS[name], "words", words)
    try:
        result = way(tmp_path, name, role)
    except (HarnessError, AssertionError) as error:  # the latter is a scenario's verdict
        told = str(error)
    else:
        assert result.verdict != "invalid", result.describe()
        told = " ".join([result.headline, *result.record.caveats])
        for fault in faults_of(result.directory):
            leaders = [
                seen["member"] for seen in result.directory.leaders() if seen["at_ns"] <= fault.since_ns
            ]
            has_a_role = role and "members" in fault.params and FAULTS[name].whom != "all"
            if (
                fault.name == name
                and not fault.evidence.refused
                and (not has_a_role or (hits[-1] == leaders[-1:]) == (role == LEADER))
            ):
                return
    assert name in told


@pytest.mark.parametrize("target", ["reference", "endpoints:127.0.0.1:1,127.0.0.1:2,127.0.0.1:3"])
@pytest.mark.parametrize("nodes", [1, 2, 3])
@pytest.mark.integration
def test_a_benchmark_refuses_what_a_file_refuses(target, nodes):
    cluster = provide(Plan(target, nodes=nodes))
    for name in known_faults():
        try:
            request(name, {}, cluster.member_names, cluster.capabilities, Random(1))
            refusal = None
        except FaultSpecError as error:
            refusal = str(error)
        (activity,) = activities_of(name)
        assert activity.refusal(cluster) == refusal


def test_a_refused_fault_of_an_episode_is_in_the_verdict(tmp_path):
    result = run_once(Settings.of(LIGHT | {"episodes": ["kill", "grow"], "workload": "membership"}), tmp_path)
    assert result.record.never_injected == ["grow was never injected: the workload changes the members"]


def test_roles_keep_their_places(tmp_path):
    path = tmp_path / "schedule.toml"
    path.write_text("[[phase]]\n[[phase.fault]]\nname = 'mute'\nmembers = ['follower', 'leader']\n")
    result = run_once(Settings.of(LIGHT | {"phases": str(path), "duration": 1}), tmp_path)
    leader = result.directory.leaders()[0]["member"]
    assert faults_of(result.directory)[0].words.startswith(f"{leader} cannot hear")


def test_a_file_waits_for_a_leader_as_long_as_an_election_takes(tmp_path):
    path = tmp_path / "schedule.toml"
    fault = "[[phase.fault]]\nmembers = ['leader']\n"
    path.write_text(f"[[phase]]\n{fault}name = 'kill'\nseconds = 14\n{fault}name = 'pause'\nstart = 1\n")
    flags = ["--election-timeout=5000", "--heartbeat-interval=500"]
    result = run_once(Settings.of(LIGHT | {"phases": str(path), "duration": 1, "flags": flags}), tmp_path)
    assert [fault.evidence.took_effect for fault in faults_of(result.directory)] == [True, True]


def test_an_episode_with_a_fault_gets_the_trials_of_a_run_with_faults(tmp_path):
    result = run_once(Settings.of(LIGHT | {"workload": "lease", "episodes": ["kill"]}), tmp_path)
    services = {trial.service for trial in members_of(result.directory).trials}
    assert {"lease expiry", "requests at its earlier speed"} <= services


@pytest.mark.parametrize("name", ["isolate", "pause"])
def test_a_second_follower_is_one_that_no_fault_holds(tmp_path, name):
    path = tmp_path / "schedule.toml"
    fault = f"[[phase.fault]]\nname = {name!r}\nmembers = ['follower']\nseconds = 2\n"
    path.write_text(f"[[phase]]\n{fault}{fault}start = 1\n")
    result = run_once(Settings.of(LIGHT | {"phases": str(path), "duration": 1}), tmp_path)
    assert len({fault.words for fault in faults_of(result.directory)}) == 2
