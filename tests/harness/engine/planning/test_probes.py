"""Which runs have probes and sharp phases, what those send, and what the result says of them."""

import asyncio
import json
from contextlib import closing
from dataclasses import astuple
from pathlib import Path

import pytest
from gauntlet.checkers import Check
from gauntlet.checkers.etcd.calls import Put, Range
from gauntlet.harness.cli.terminal.result import body
from gauntlet.harness.engine.planning import fault_choice, probe_choice
from gauntlet.harness.engine.planning.prepare import prepare
from gauntlet.harness.engine.progress import LOAD, Observer, Stop
from gauntlet.harness.faults import known_faults
from gauntlet.harness.faults.planning.plan_generator import sharp_faults
from gauntlet.harness.judge import read_run
from gauntlet.harness.records.schema import faults_of, members_of, sharp_phases_of
from gauntlet.harness.run import conclude, record
from gauntlet.harness.testing import ClusterUnderTest, Plan, Settings, run_once
from gauntlet.harness.tools.nestable_event_loop import Runner
from gauntlet.workloads import Workload, step

LIGHT = {"target": "simulated", "workload": "lease", "clients": 2, "rate": 10, "seed": 1}
LIGHT |= {"faults": "all", "duration": 20}


class Own(Workload):
    """A user's workload."""

    @step(1)
    async def write(self):
        await self.etcd.put(self.a_key(), self.fresh())


class Written(Check):
    """A user's check: every key that is read was put."""

    promises = ("written",)

    def judge(self, run, tally):
        written = {operation.call.key for operation in run.history if isinstance(operation.call, Put)}
        for operation, _, response in run.answered(Range):
            tally.saw("written")
            if any(kv.key not in written for kv in response.kvs or () if b"/probe/" in kv.key):
                tally.accuse("written", "unwritten key", "Nobody put it.", operation)


def lines_of(result):
    return [json.loads(line) for line in result.directory.history_file.read_text().splitlines()]


def probe_lines(result):
    """The audit and the final reads use the probes' keys too, but only after a restart or the load."""
    clients = members_of(result.directory).workload
    lines = [line for line in lines_of(result) if line.get("call_ns", line.get("at_ns")) < clients.end_ns]
    probes = {line["client"] for line in lines if "/probe/" in json.dumps(line.get("request", {}))}
    return [line for line in lines if line["client"] in probes]


def sharp_of(**options):
    return sharp_faults(*prepare(Plan(**LIGHT | options), Path()).faults.phases)


@pytest.fixture(scope="module")
def default_run(tmp_path_factory):
    return run_once(Settings.of(LIGHT), tmp_path_factory.mktemp("default"))


def test_sharp_phases_take_effect_and_count_as_no_faults(default_run):
    default_run.check()
    faults = faults_of(default_run.directory)
    sharp = sharp_phases_of(default_run.directory)
    assert [(fault.id, fault.evidence.took_effect, fault.effects) for fault in sharp] == [
        (id, True, []) for id in ("s1", "s2", "s3")
    ]
    counted = [fault for fault in faults if not fault.evidence.refused]
    assert default_run.record.faults["total"] == len(counted)
    assert default_run.report.read_text().count("<b>sharp phase: ") == 3


def test_scripts_and_checks_find_every_recorded_fault_in_the_catalog(default_run):
    saved = [json.loads(line) for line in default_run.directory.faults_file.read_text().splitlines()]
    assert read_run(default_run.directory).faults == saved
    assert set() < {fault["name"] for fault in saved} <= known_faults().keys()


@pytest.mark.integration
def test_a_long_run_has_each_sharp_phase_in_one_epoch(tmp_path):
    result = run_once(Settings.of(LIGHT | {"workload": "register", "epoch": 8}), tmp_path)
    assert len(result.directory.epochs()) > 1
    assert [phase.id for phase in sharp_phases_of(result.directory)] == ["s1", "s2", "s3"]
    assert result.record.resolution.sharp_phases == 3
    assert not any("slight" in epoch.faults_file.read_text() for epoch in result.directory.epochs())


def test_the_workload_takes_no_step_in_a_sharp_phase(default_run):
    workload = members_of(default_run.directory).workload.clients
    calls = [line for line in lines_of(default_run) if "call_ns" in line]
    for phase in sharp_phases_of(default_run.directory):
        drained = (phase.start_ns + phase.end_ns) // 2
        during = [line for line in calls if drained < line["call_ns"] < phase.end_ns]
        assert len(during) > 50
        assert not [line for line in during if line["client"] in workload]


def test_every_kind_of_acknowledgement_is_chased(default_run):
    served = {line["rpc"] for line in probe_lines(default_run) if "response" in line}
    assert served >= {
        *("KV/Put", "KV/DeleteRange", "KV/Txn", "KV/Range", "KV/RangeStream", "KV/Compact", "Watch/Watch"),
        *("Lease/LeaseGrant", "Lease/LeaseRevoke", "Lease/LeaseKeepAlive", "Lease/LeaseTimeToLive"),
        *("Auth/RoleGrantPermission", "Auth/RoleRevokePermission", "Auth/RoleGet"),
    }


def test_probes_remove_the_roles_that_they_add(default_run):
    """An addition that got no response may have been applied too, so there can be more deletions."""
    served = [line for line in lines_of(default_run) if line.get("outcome") == "ok"]
    added = {line["request"]["name"] for line in served if line["rpc"] == "Auth/RoleAdd"}
    assert added
    assert added <= {line["request"]["role"] for line in served if line["rpc"] == "Auth/RoleDelete"}


def test_the_result_says_how_soon_other_members_were_read(default_run):
    resolution = default_run.record.resolution
    assert resolution.sharp_phases == 3
    assert resolution.soonest_tenth_ms < 0.01 < resolution.median_call_ms
    assert resolution.own_delay_ms is None, "no time passes in the harness"
    assert any(str(resolution) in line for line in body(default_run, None, verbose=True))
    assert str(resolution) in default_run.report.read_text()


@pytest.mark.parametrize("seed", range(10))
def test_they_change_nothing_else_in_a_schedule(seed, monkeypatch):
    def schedule():
        phases = prepare(Plan(**LIGHT | {"seed": seed}), Path()).faults.phases
        return [(phase.quiet, list(map(astuple, phase.faults))) for phase in phases]

    sharpened = schedule()
    monkeypatch.setattr(fault_choice, "with_sharp_phases", lambda drawn, *_: drawn)
    assert schedule() == sharpened


@pytest.mark.parametrize(
    ("options", "ids"),
    [
        ({}, ["s1", "s2", "s3"]),
        ({"duration": 9}, ["s1"]),
        ({"duration": 5}, []),
        ({"nodes": 1}, []),
        ({"target": "endpoints:127.0.0.1:1,127.0.0.1:2,127.0.0.1:3"}, []),
        ({"faults": "latency,slow-disk"}, []),
        ({"left_out": "latency"}, []),
        ({"workload": f"{__name__}:Own"}, []),
        ({"only": "f1"}, []),
        ({"only": "f1,s2"}, ["s2"]),
    ],
)
def test_which_schedules_have_them(options, ids):
    assert [fault.id for fault in sharp_of(**options)] == ids


def test_links_are_slow_in_each_direction_and_a_disk_only_where_it_may_be():
    drawn = [fault for seed in range(30) for fault in sharp_of(seed=seed)]
    assert {fault.params.get("direction") for fault in drawn} == {"inbound", "outbound", "both", None}
    without_disks = [fault for seed in range(10) for fault in sharp_of(seed=seed, left_out="slow-disk")]
    assert {fault.name for fault in without_disks} == {"slight-latency"}


@pytest.mark.parametrize(
    ("options", "has_probes"),
    [
        ({}, True),
        ({"faults": "none"}, False),
        ({"target": "reference"}, True),
        ({"target": "endpoints:127.0.0.1:1", "faults": "none"}, True),
        ({"workload": f"{__name__}:Own"}, False),
        ({"workload": f"{__name__}:Own", "target": "reference"}, True),
    ],
)
def test_which_runs_have_probes(options, has_probes):
    run = prepare(Plan(**LIGHT | options), Path())
    assert probe_choice.has_probes(run.plan, run.target, run.has_faults) is has_probes


@pytest.mark.integration
@pytest.mark.parametrize(
    ("options", "unsent"),
    [
        ({"workload": "register"}, "Lease/"),
        ({"unattended": True}, ("KV/Compact", "Auth/")),
        (
            {"workload": "register", "calls": "KV/Put,KV/Range"},
            ("KV/Txn", "KV/Del", "KV/Com", "Watch", "Auth"),
        ),
    ],
)
def test_probes_keep_to_what_the_run_allows(options, unsent, tmp_path):
    result = run_once(Settings.of(LIGHT | {"only": "s1", "until": 1} | options), tmp_path)
    sent = {line["rpc"] for line in probe_lines(result)}
    assert "KV/Put" in sent
    assert result.verdict != "invalid"
    assert not [rpc for rpc in sent if rpc.startswith(unsent)]


def test_a_member_that_is_cut_off_is_asked_after_writes_elsewhere(tmp_path):
    with (
        ClusterUnderTest(Settings.of(LIGHT | {"rate": 40}), tmp_path) as under_test,
        under_test.scenario(workload="register") as cluster,
        cluster.fault("isolate", "leader") as cut,
    ):
        cluster.sleep(6)
    (fault,) = faults_of(cluster.result.directory)
    last_seconds = range(fault.end_ns - 3 * 10**9, fault.end_ns)
    late = [line for line in probe_lines(cluster.result) if line.get("call_ns", 0) in last_seconds]
    assert any(line["rpc"] == "KV/Put" and line["outcome"] == "ok" for line in late)
    assert any(line["rpc"] == "KV/Range" and line["member"] in cut.members for line in late)


def test_an_interrupted_run_counts_them_apart_from_the_workload(tmp_path):
    stop = Stop()

    class Interrupts(Observer):
        def phase(self, view):
            if view.phase == LOAD:
                asyncio.get_running_loop().call_later(1, stop.ask)

    work = record(Plan(**LIGHT | {"workload": "register"}), tmp_path / "run", Interrupts(), stop)
    with closing(Runner()) as runner:
        result = conclude(runner.run(work))
    assert result.interrupted
    of_probes = [line for line in lines_of(result) if line.get("outcome") and "/probe/" in str(line)]
    assert result.record.stats["probes"] >= len(of_probes) > result.record.stats["operations"] > 0


def test_a_scenario_without_a_workload_has_none(tmp_path):
    with (
        ClusterUnderTest(Settings.of({"target": "simulated", "seed": 1}), tmp_path) as under_test,
        under_test.scenario() as cluster,
        cluster.fault("latency", "follower"),
    ):
        cluster.client().put("k", "1")
        cluster.sleep(1)
    assert not probe_lines(cluster.result)


@pytest.mark.integration
def test_a_check_of_ones_own_sees_them_and_only_puts_and_reads(tmp_path):
    options = {"target": "reference", "checks": [f"{__name__}:Written"], "only": "s1", "until": 2}
    result = run_once(Settings.of(LIGHT | options), tmp_path)
    assert {line["rpc"] for line in probe_lines(result)} == {"KV/Put", "KV/Range"}
    assert result.verdict != "invalid"


@pytest.mark.integration
def test_on_an_external_cluster_they_share_the_rate_and_the_prefix(tmp_path):
    with ClusterUnderTest(Settings.of({"target": "reference"}), tmp_path / "cluster") as cluster:
        target = f"endpoints:{','.join(cluster.target.direct_endpoints.values())}"
        options = {"target": target, "workload": "register", "faults": "none", "rate": 40, "duration": 4}
        result = run_once(Settings.of(options | {"clients": 4, "seed": 1}), tmp_path / "run")
    result.check()
    members = members_of(result.directory)
    assert not members.guard.refusals
    calls = [line for line in lines_of(result) if line.get("call_ns", 5e9) < 4e9]
    of_probes = [line for line in calls if "/probe/" in json.dumps(line["request"])]
    assert 0 < len(of_probes) < 0.5 * 40 * 4
    assert result.record.resolution.own_delay_ms is not None
