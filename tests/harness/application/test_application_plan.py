"""What is decided about an application before anything starts, and how the verdict is divided."""

import asyncio
import shlex
from contextlib import closing
from dataclasses import replace
from itertools import islice

import pytest
from gauntlet.checkers.verdict import CheckResult
from gauntlet.harness.analysis import long_run_verdict
from gauntlet.harness.analysis.application_verdict import exit_hints, parts
from gauntlet.harness.cli.root import call
from gauntlet.harness.engine.planning.fault_choice import extensions
from gauntlet.harness.engine.planning.prepare import prepare
from gauntlet.harness.faults import parse_faults
from gauntlet.harness.faults.kinds.long_application_outages import OUTAGES
from gauntlet.harness.faults.kinds.traffic_triggered import HoldWatch
from gauntlet.harness.hunt.application_warnings import notes_of
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.directory import HuntDirectory
from gauntlet.harness.hunt.draw import drawn, with_outages
from gauntlet.harness.hunt.shrink import shrink
from gauntlet.harness.hunt.symptoms import Symptom
from gauntlet.harness.plan import UNLIMITED, NotPossible, Plan
from gauntlet.harness.records.schema import Ending, Evidence, Exit, FaultRecord
from gauntlet.harness.testing import Settings
from porcupine.search import Verdict

SYMPTOM = Symptom("application", "leased key not restored")


@pytest.fixture
def plans(monkeypatch):
    made = []
    monkeypatch.setattr("gauntlet.harness.cli.commands.run.execute", lambda plan, *_: made.append(plan))
    return made


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("run --", "a command must follow"),
        ("run true", "unexpected extra argument"),
        ("run -- ./absent", "no such program"),
        ("run -- 'echo a'", "use sh -c"),
        ("run -- echo \udcff", "must be UTF-8"),
        ("run --copies 2", "--copies needs a command"),
        ("run --copies 0 -- true", "--copies must be from 1"),
        ("run --fault-scale nan -- true", "--fault-scale must be"),
        ("run --lock a= -- true", "NAME=PREFIX"),
        ("run --ready soon -- true", "it takes connected"),
        ("run --ready 'output:(' -- true", "--ready output:("),
        ("run --ready tcp:80 -- true", "HOST:PORT"),
        ("run --verify true", "--verify needs a command"),
        ("run --port 70000 -- true", "--port must be from"),
        ("run --recovery 0 -- true", "--recovery must be"),
        ("run --faults traffic", "needs a command"),
        ("hunt --copies 2", "--copies needs a command"),
        ("hunt --port 2379 --jobs 2 -- true", "the same port"),
        ("run -w none", "needs other clients"),
        ("run -w auth -- true", "cannot run beside"),
        ("run --target simulated -- true", "cannot connect to a simulated"),
        ("up --faults app-kill", "needs a command"),
        ("up -- true", "takes no command"),
        ("simulate -- true", "takes no command"),
    ],
)
def test_refusals(line, said, capsys, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert call(shlex.split(line)) == 3
    assert said in capsys.readouterr().err
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("load", [{"application": ["true"]}, {"standing": True}])
def test_an_external_cluster_must_be_disposable(load, tmp_path):
    with pytest.raises(NotPossible, match="--disposable"):
        prepare(Settings.of({"target": "endpoints:never-dialed.invalid:1", **load}).plan, tmp_path)


@pytest.mark.parametrize(
    "line",
    [
        "run -- sh -c 'echo {endpoints}' -- --help ''",
        "run -w mixed --duration 20 --copies 2 --lock a=b --ready output:a --fault-scale 2.5 --digests -- x",
        "up --faults kill",
    ],
)
def test_the_repeat_command_gives_the_same_plan(line, plans):
    call(shlex.split(line))
    call(shlex.split(plans[0].command())[1:])
    assert plans[0] == plans[1]
    assert plans[0].unlimited == ("--duration" not in line)


def test_project_settings_apply_only_where_they_can(plans, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "pyproject.toml").write_text("[tool.gauntlet]\ncopies = 2\ndigests = true")
    for line in ("run -- true", "up", "run"):
        call(line.split())
    assert [(each.copies, each.digests) for each in plans] == [(2, True), (1, True), (1, False)]


def test_faults_are_scaled_and_go_on(tmp_path):
    plan = Settings.of({"application": ["true"]}).plan
    plain, long = (prepare(replace(plan, fault_scale=scale), tmp_path) for scale in (1, 10))
    faults = plain.faults.faults
    assert [each.end * 10 for each in faults] == [each.end for each in long.faults.faults]
    faults += [
        each for more in islice(extensions(plan, plain.target, len(faults)), 8) for each in more.faults
    ]
    assert len({each.id for each in faults}) == len(faults) > 200
    assert not {each.name for each in faults} & {"switch-auth", "app-kill"}


@pytest.mark.parametrize(
    ("store", "use", "ending", "blamed"),
    [
        ("invalid", "invalid", Ending.EXITED, "store"),
        ("valid", "invalid", Ending.EXITED, "application"),
        ("unknown", "valid", Ending.EXITED, "command"),
        ("valid", "valid", Ending.STOPPED, ""),
    ],
)
def test_parts_are_independent(store, use, ending, blamed):
    checks = [CheckResult("etcd", Verdict(store), ""), CheckResult("application", Verdict(use), "")]
    found = parts(checks, {"etcd"}, [Exit("app1", 0, 1, ending)])
    assert [word for _, word, _ in found.listed()] == [store, use, "failed" if blamed else "ok"]
    assert found.blamed == blamed


@pytest.mark.parametrize(
    ("options", "seconds"),
    [
        ("", UNLIMITED),
        ("--copies 2", 60),
        ("--lock a=b", 60),
        ("--copies 2 --faults all", UNLIMITED),
        ("--copies 2 --duration 1h", 3600),
        ("--copies 2 --duration 60", 60),
        (f"--copies 2 --duration {UNLIMITED:.0f}", UNLIMITED),
    ],
)
def test_only_a_service_under_the_default_faults_has_a_time_limit(plans, options, seconds):
    call(shlex.split(f"run --seed 1 {options} -- true"))
    call(shlex.split(plans[0].command())[1:])
    assert plans[0] == plans[1]
    assert plans[0].duration == seconds
    assert plans[0].awaited_seconds == (600 if options in ("--copies 2", "--lock a=b") else 0)


def test_only_a_duration_that_nobody_chose_lets_a_command_be_awaited(plans, tmp_path, monkeypatch):
    command = {"application": ["true"], "copies": 2}
    default = Settings.of(command)
    awaited = [
        default.plan,
        default.changed({"seed": 2}),
        Settings.of({"duration": 5}).changed(command),
        Plan.from_json(default.plan.to_json()),
    ]
    assert [plan.awaited_seconds for plan in awaited] == [600] * 4

    monkeypatch.chdir(tmp_path)
    (tmp_path / "pyproject.toml").write_text("[tool.gauntlet]\nduration = 60")
    call(shlex.split("run --copies 2 -- true"))
    saved_by_an_earlier_release = default.plan.to_json()
    del saved_by_an_earlier_release["default_duration"]
    chosen = [
        plans[0],
        Settings.of({**command, "duration": 60}).plan,
        default.changed({"duration": 60}),
        default.changed({**command, "duration": 60}),
        Plan.from_json(saved_by_an_earlier_release),
    ]
    for plan in chosen:
        assert plan.awaited_seconds == 0
        assert "--duration 60" in plan.command()
    assert replace(default.plan, duration=8).awaited_seconds == 0
    assert replace(default.plan, until=8).awaited_seconds == 0


@pytest.mark.parametrize("seed", range(5))
def test_triggered_faults_come_first_and_alone_and_a_compaction_after_the_cuts(seed, tmp_path):
    plan = Settings.of({"application": ["true"], "copies": 2, "seed": seed}).plan
    phases = prepare(plan, tmp_path).faults.phases
    first = [fault.name for phase in phases[:8] for fault in phase.faults]
    short = {*parse_faults("traffic")} - {*OUTAGES, HoldWatch}
    assert sorted(first) == sorted(kind.name() for kind in short)
    assert first[-1] == "compact-while-away"
    ids = [fault.id for phase in phases for fault in phase.faults]
    assert len(set(ids)) == len(ids) > 30


def test_a_hunt_shrinks_a_command_to_the_fault_that_matters():
    async def run(plan):
        found = (SYMPTOM,) * (plan.faults in ("traffic", "expire-lease"))
        return Outcome(plan, symptoms=found, suspects=("drop-response", "expire-lease"), faults=("f1", "f2"))

    first = asyncio.run(run(drawn(1, "reference", {"application": ("true",)}, [])))
    small = asyncio.run(shrink(first, SYMPTOM, run, 2))
    assert (small.plan.faults, small.plan.duration, small.plan.only) == ("expire-lease", 8, "")


@pytest.mark.parametrize(
    ("values", "outages"),
    [
        ({}, ""),
        ({"copies": 2}, ""),
        ({"duration": 180}, ""),
        ({"nodes": 1, "faults": "traffic,isolate-watched,silent-connection"}, "silent-connection"),
        ({"duration": 1, "faults": "hold-watch,long-outage"}, "long-outage"),
    ],
)
def test_a_run_has_the_outages_that_are_named(values, outages, tmp_path):
    plan = Settings.of({"application": ["true"], "seed": 1, "allow_missing_faults": True, **values}).plan
    schedule = prepare(plan, tmp_path).faults
    planned = [fault.name for fault in schedule.faults if fault.fault in OUTAGES]
    assert planned == outages.split()
    asked = {kind.name() for kind in parse_faults(plan.faults) if kind in OUTAGES}
    assert asked - {*planned} <= schedule.refused.keys()
    assert schedule.faults[-1].name == "hold-watch"


@pytest.mark.parametrize(
    ("given", "seconds", "runs"), [({}, 600, 1), ({}, 60, 0), ({"duration": 5.0}, 600, 0)]
)
def test_a_long_hunt_has_runs_with_the_outages(given, seconds, runs):
    given = {"application": ("true",), **given}
    plans = [with_outages(drawn(seed, "reference", given, []), given, seconds) for seed in range(4)]
    assert sum("long-outage" in plan.faults for plan in plans) == runs


def test_a_hunt_keeps_and_counts_the_notes_of_its_runs(tmp_path):
    asked = {"given": {"target": "reference", "first": 1}, "seconds": 1, "settings": []}
    with closing(HuntDirectory.create(tmp_path / "hunt", asked)) as hunt:
        for seed in (1, 2):
            hunt.note(Outcome(Plan(seed=seed), Verdict.VALID, notes=(("late", f"stale in seed {seed}"),)))
    with closing(HuntDirectory(tmp_path / "hunt")) as hunt:
        [note] = notes_of(hunt.outcomes)
        assert (str(note), note.command) == ("note in 2 runs: stale in seed 1", Plan(seed=1).command())
        assert str(note) in hunt.write_index(hunt.findings()).read_text()


@pytest.mark.parametrize(
    ("process", "at_ns", "count"), [("app1", 5, 0), ("writer", 15, 0), ("app1", 15, 1), ("app1", 25, 2)]
)
def test_a_copy_that_exits_after_a_fault_gets_advice(process, at_ns, count):
    plan = Settings.of({"application": ["true", "a b"]}).plan
    faults = [FaultRecord(name="expire-lease", start_ns=10), FaultRecord(name="long-outage", start_ns=20)]
    hints = list(exit_hints(plan, [Exit(process, at_ns, 1, Ending.EXITED)], faults))
    endings = ["done' sh true 'a b'", "add long-outage to --left-out"][:count]
    assert all(hint.endswith(ending) for hint, ending in zip(hints, endings, strict=True))


def test_a_run_in_epochs_names_its_longest_outage():
    epoch = parts([CheckResult(name, Verdict.VALID, "") for name in ("etcd", "application")], {"etcd"}, [])
    cut = FaultRecord(
        name="app-cut", end_ns=3 * 10**9, effects=["clients"], evidence=Evidence(took_effect=True)
    )
    summary = long_run_verdict._parts([epoch, epoch], [cut]).application.summary
    assert summary == "no mistake found in 2 epochs, longest outage: 3.0 s for clients by app-cut"
