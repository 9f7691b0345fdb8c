"""Whole runs on the cluster of conftest.py, which is quick and does as it is told."""

from __future__ import annotations

import asyncio
import dataclasses
import json
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest
from gauntlet.harness.engine.planning.prepare import prepare
from gauntlet.harness.engine.progress import Observer, Stop, Stopped, View
from gauntlet.harness.errors import RunFailed
from gauntlet.harness.plan import Plan, PlanError
from gauntlet.harness.records.rundir import INTERRUPTED, RunDirectory, RunDirectoryError, read_lines
from gauntlet.harness.run import (
    RUNS,
    conclude,
    default_directory,
    record,
    run,
)
from gauntlet.harness.targets import Target, TargetError, TargetSpecError
from gauntlet.harness.tools.cache import ToolError
from porcupine.search import Verdict
from support import pass_time, run_with_clock

QUICK = Plan(target="fake", workload="register", faults="none", duration=0.5, clients=4, rate=120.0, seed=5)


class StopsAfter(Observer):
    """Asks the run to stop once so many operations are over."""

    def __init__(self, stop: Stop, operations: int) -> None:
        self.stop = stop
        self.operations = operations
        self.phases: list[str] = []

    def begin(self, view: View) -> None:
        self.counting = asyncio.create_task(self.count(view))

    async def count(self, view: View) -> None:
        while view.counts.total < self.operations:  # noqa: ASYNC110 - nobody sets an event for it
            await asyncio.sleep(0.01)
        self.stop.ask()

    def phase(self, view: View) -> None:
        self.phases.append(view.phase)


def test_a_run_from_plan_to_verdict(fakes: list[Any], tmp_path: Path) -> None:
    result = asyncio.run(run(QUICK, tmp_path / "run"))
    result.check()
    assert result.verdict is Verdict.VALID
    assert result.exit_code == 0
    directory = RunDirectory.open(tmp_path / "run")
    history = list(read_lines(directory.history_file))
    calls = [line for line in history if "outcome" in line]
    assert len(calls) >= 10
    assert {"KV/Range", "KV/Put"} <= {line["rpc"] for line in calls}
    everything = {"key": "/gauntlet/register/", "range_end": "/gauntlet/register0"}
    assert {line["member"] for line in calls if line["request"] == everything} == {"m1", "m2", "m3"}
    told = {line["member"] for line in history if line.get("response", {}).get("events")}
    assert told == {"m1", "m2", "m3"}, "every member tells of all changes"
    # grpcio stamps a response before its caller resumes, so only each client's own lines are in order.
    for client in {line["client"] for line in calls}:
        own = [line for line in calls if line["client"] == client]
        times = [line[moment] for line in own for moment in ("call_ns", "return_ns")]
        assert times == sorted(times)
    plan = directory.read_plan()
    assert plan["state"] == "complete"
    assert plan["versions"]["members"] == {"m1": "3.7.4", "m2": "3.7.4", "m3": "3.7.4"}
    assert Plan.from_json(plan) == QUICK
    assert directory.report_file.stat().st_size > 1000
    machine = directory.read_members()["machine"]
    assert machine["begin"]["cores"] >= 1
    assert len(machine["end"]["load"]) == 3
    begin, end = (datetime.fromisoformat(machine[moment]["at"]) for moment in ("begin", "end"))
    assert (end - begin).total_seconds() >= QUICK.duration
    assert fakes[-1].stopped


def test_the_page_is_given_the_way_past_the_links(
    fakes: list[Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hosts: set[str] = set()

    class Page(Observer):
        def phase(self, view: View) -> None:
            hosts.update(each.partition(":")[0] for each in view.endpoints)

    def by_name(target: Target) -> dict[str, str]:
        """The fake has no links, so only the spelling tells the two ways apart."""
        return {name: each.direct.replace("127.0.0.1", "localhost") for name, each in target.members.items()}

    monkeypatch.setattr(Target, "direct_endpoints", property(by_name))
    asyncio.run(record(QUICK, tmp_path / "run", Page(), Stop()))
    assert hosts == {"localhost"}


def timeless(results: Any) -> Any:
    """Results without what says where and how fast they were found."""
    if isinstance(results, dict):
        differs = {"run_dir", "judged_in_seconds", "seconds", "peak_memory_bytes"}
        return {key: timeless(value) for key, value in results.items() if key not in differs}
    return [timeless(each) for each in results] if isinstance(results, list) else results


def test_a_recheck_says_the_same(fakes: list[Any], tmp_path: Path) -> None:
    result = asyncio.run(run(QUICK, tmp_path / "run"))
    moved = (tmp_path / "run").rename(tmp_path / "moved")
    again = conclude(RunDirectory.open(moved))
    assert timeless(again.results) == timeless(result.results)


def test_the_seed_decides_the_operations(fakes: list[Any], tmp_path: Path) -> None:
    def calls(name: str, seed: int) -> list[tuple[str, str, str | None]]:
        plan = dataclasses.replace(QUICK, clients=1, nodes=1, seed=seed)
        asyncio.run(run(plan, tmp_path / name))
        lines = [line for line in read_lines(tmp_path / name / "history.jsonl") if "outcome" in line]
        first = min(line["client"] for line in lines)
        mine = [line for line in lines if line["client"] == first]
        return [(line["rpc"], line["request"].get("key"), line["request"].get("value")) for line in mine]

    first, second, other = calls("a", 1), calls("b", 1), calls("c", 2)
    least = min(len(first), len(second))
    assert least >= 5
    assert first[:least] == second[:least]
    assert first[:5] != other[:5]


def test_a_stale_member_is_found(fakes: list[Any], tmp_path: Path) -> None:
    result = asyncio.run(run(dataclasses.replace(QUICK, target="fake:stale"), tmp_path / "run"))
    assert result.exit_code == 1
    assert "stale answer" in " ".join(result.reasons)
    assert "m3 answered" in result.explanation.splitlines()[0]
    with pytest.raises(RunFailed) as failed:
        result.check()
    assert result.explanation in str(failed.value)
    assert "gauntlet run --target fake:stale" in str(failed.value)


def test_different_hashes_are_found(
    fakes: list[Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("gauntlet.harness.engine.steps.final_checks.HASH_SECONDS", 0.3)
    result = asyncio.run(run(dataclasses.replace(QUICK, target="fake:differs"), tmp_path / "run"))
    assert result.exit_code == 1
    assert "members differ" in " ".join(result.reasons)


def test_a_member_that_ends_by_itself_is_a_finding(fakes: list[Any], tmp_path: Path) -> None:
    result = asyncio.run(run(dataclasses.replace(QUICK, target="fake:dies"), tmp_path / "run"))
    assert result.exit_code == 1
    assert "m3 died with signal 11" in " ".join(result.reasons)


@pytest.mark.parametrize(
    ("behaviour", "words"),
    [
        ("unhealthy", "m3 does not serve"),
        ("refuses", "no operation succeeded"),
    ],
)
def test_what_is_no_pass(fakes: list[Any], tmp_path: Path, behaviour: str, words: str) -> None:
    plan = dataclasses.replace(QUICK, target=f"fake:{behaviour}")
    result = asyncio.run(run(plan, tmp_path / "run"))
    assert result.exit_code == 2
    assert words in " ".join(result.reasons)
    with pytest.raises(RunFailed, match=words):
        result.check()


def test_a_death_ends_the_load_and_keeps_the_log(fakes: list[Any], tmp_path: Path) -> None:
    plan = dataclasses.replace(QUICK, target="fake:dies", duration=60.0)
    result = asyncio.run(run(plan, tmp_path / "run"))
    assert result.directory.read_members()["died"][0]["log"] == "the end of its log"
    lines = read_lines(result.directory.history_file)
    assert max(line["return_ns"] for line in lines if "outcome" in line) < 20e9


def test_the_load_lasts_as_long_as_asked_however_long_it_takes_to_connect(
    fakes: list[Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def ready(_clients: object, _seconds: float) -> None:
        pass_time(15.0)

    monkeypatch.setattr("gauntlet.harness.engine.clients.pool.ClientPool.ready", ready)
    result = run_with_clock(run(dataclasses.replace(QUICK, nodes=1), tmp_path / "run"))
    puts = [line for line in read_lines(result.directory.history_file) if line["rpc"] == "KV/Put"]
    assert puts


def test_a_request_to_stop_keeps_what_was_recorded(fakes: list[Any], tmp_path: Path) -> None:
    async def interrupted() -> RunDirectory:
        stop = Stop()
        observer = StopsAfter(stop, 40)
        directory = await record(dataclasses.replace(QUICK, duration=60.0), tmp_path / "run", observer, stop)
        assert observer.phases[-1] == "stopping the cluster"
        return directory

    directory = asyncio.run(interrupted())
    assert directory.read_plan()["state"] == INTERRUPTED
    assert len(list(read_lines(directory.history_file))) >= 40
    assert fakes[-1].stopped
    result = conclude(directory)
    assert result.interrupted
    assert result.verdict is Verdict.UNKNOWN
    assert directory.report_file.exists()


def test_a_request_before_the_start(fakes: list[Any], tmp_path: Path) -> None:
    async def interrupted() -> RunDirectory:
        stop = Stop()
        stop.ask()
        return await record(QUICK, tmp_path / "run", stop=stop)

    assert not asyncio.run(interrupted()).path.exists()


def test_a_cancelled_run_stops_its_cluster(fakes: list[Any], tmp_path: Path) -> None:
    async def cancelled() -> None:
        stop = Stop()
        observer = StopsAfter(stop, 20)
        plan = dataclasses.replace(QUICK, duration=60.0)
        task = asyncio.create_task(record(plan, tmp_path / "run", observer))
        await stop.wait()
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task

    asyncio.run(cancelled())
    assert fakes[-1].stopped
    assert RunDirectory.open(tmp_path / "run").read_plan()["state"] == INTERRUPTED


@pytest.mark.parametrize("keep", [False, True])
def test_a_target_that_does_not_start_leaves_nothing(fakes: list[Any], tmp_path: Path, keep: bool) -> None:
    plan = dataclasses.replace(QUICK, target="fake:broken", keep_data=keep)
    path = default_directory(plan, tmp_path / RUNS)
    with pytest.raises(TargetError, match="the fake is broken"):
        asyncio.run(record(plan, path))
    assert [*tmp_path.rglob("m1.log")] == ([path / "members" / "m1.log"] if keep else [])
    assert (tmp_path / RUNS).exists() is keep


@pytest.mark.parametrize(
    ("target", "keep", "left"),
    [("fake", False, False), ("fake", True, True), ("fake:refuses", False, True)],
)
def test_data_of_members_goes_after_a_valid_run(
    fakes: list[Any], tmp_path: Path, target: str, keep: bool, left: bool
) -> None:
    plan = dataclasses.replace(QUICK, target=target, keep_data=keep, nodes=1)
    result = asyncio.run(run(plan, tmp_path / "run"))
    members = result.directory.members
    assert (members / "m1.log").exists()
    assert (members / "m1.data" / "db").exists() is left
    assert "keep" not in result.command
    assert conclude(RunDirectory.open(tmp_path / "run")).verdict is result.verdict


def test_a_failed_run_with_a_history_stays_and_is_not_judged(
    fakes: list[Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(*_arguments: Any) -> None:
        (tmp_path / "run" / "history.jsonl").touch()
        raise ToolError("the disk is full")

    monkeypatch.setattr("gauntlet.harness.engine.epoch_loop.play", fail)
    with pytest.raises(ToolError):
        asyncio.run(record(QUICK, tmp_path / "run"))
    plan = json.loads((tmp_path / "run" / "plan.json").read_text())
    assert (plan["state"], plan["error"]) == ("failed", "the disk is full")
    with pytest.raises(RunDirectoryError, match="the disk is full"):
        RunDirectory.open(tmp_path / "run")


@pytest.mark.parametrize(
    ("changes", "error", "words"),
    [
        ({"target": "nonsense"}, TargetSpecError, "nonsense"),
        ({"workload": "nonsense"}, PlanError, "nonsense"),
        ({"faults": "cut,nonsense"}, ToolError, "nonsense"),
        ({"target": "reference", "toxiproxy": "nonsense"}, ToolError, "nonsense"),
        ({"faults": "kill"}, PlanError, "members that Gauntlet starts"),
        ({"env": ("m9:A=b",)}, PlanError, "m9"),
    ],
)
def test_nonsense_is_refused_before_anything_is_made(
    fakes: list[Any], tmp_path: Path, changes: dict[str, Any], error: type[Exception], words: str
) -> None:
    with pytest.raises(error, match=words):
        asyncio.run(record(dataclasses.replace(QUICK, **changes), tmp_path / "run"))
    assert not (tmp_path / "run").exists()


def test_a_fault_s_unknown_check_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gauntlet.harness.faults.kinds.process.Kill.checks", ("nonsense",))
    with pytest.raises(PlanError, match="nonsense"):
        prepare(Plan(faults="kill", seed=9), tmp_path)


def test_same_seed_same_faults(tmp_path: Path) -> None:
    plan = Plan(target="reference", seed=9, duration=20.0)
    first, second = prepare(plan, tmp_path / "a").faults, prepare(plan, tmp_path / "b").faults
    other = prepare(dataclasses.replace(plan, seed=10), tmp_path / "c").faults
    assert first == second
    assert first.faults != other.faults
    assert len(first.faults) >= 5


def test_flags_and_environment_reach_the_members(tmp_path: Path) -> None:
    plan = Plan(workload="kv", flags=("--a", "m2:--b=1", "m2:--c"), env=("X=1=2", "m3:Y="))
    options = prepare(plan, tmp_path).target.options
    assert options.flags == ("--a",)
    assert options.member_flags == {"m2": ("--b=1", "--c")}
    assert options.env == {"X": "1=2"}
    assert options.member_env == {"m3": {"Y": ""}}


def test_names_of_directories_are_not_taken_twice(tmp_path: Path) -> None:
    taken = set()
    for _ in range(3):
        path = default_directory(QUICK, tmp_path)
        assert path not in taken
        assert path.name.endswith(("register-5", "register-5-2", "register-5-3"))
        path.mkdir()
        taken.add(path)


def test_work_ends_before_stopped_is_raised() -> None:
    cleaned = []

    async def work(begun: asyncio.Event) -> None:
        begun.set()
        try:
            await asyncio.Event().wait()
        finally:
            cleaned.append(True)

    async def scenario() -> None:
        stop, begun = Stop(), asyncio.Event()
        task = asyncio.create_task(stop.unless(work(begun)))
        await begun.wait()
        stop.ask()
        with pytest.raises(Stopped):
            await task

    asyncio.run(scenario())
    assert cleaned == [True]


def test_work_that_is_done_wins() -> None:
    async def seven() -> int:
        return 7

    assert asyncio.run(Stop().unless(seven())) == 7


@pytest.mark.parametrize(("command", "given"), [("x {flags}", True), ("x --port {port}", False)])
def test_a_command_gets_the_workloads_flags_if_it_takes_those_of_etcd(
    command: str, given: bool, tmp_path: Path
) -> None:
    options = prepare(Plan(target=f"command:{command}", workload="auth"), tmp_path).target.options
    assert ("--bcrypt-cost=4" in options.flags) == given
