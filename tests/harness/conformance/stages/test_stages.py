"""`conformance --for`: the order of its stages, its verdict, and what it says of them."""

import asyncio
import json
from types import SimpleNamespace

import pytest
from gauntlet.harness import cli
from gauntlet.harness.conformance.case import REGISTRY
from gauntlet.harness.conformance.sequences import generate_rounds, search, upgrades
from gauntlet.harness.conformance.stages import hunt, runner, subprocess_jobs, time_budget_clock
from gauntlet.harness.conformance.stages.subprocess_jobs import Done
from gauntlet.harness.faults.registry import known_faults
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.findings import Findings
from gauntlet.harness.plan import Plan
from gauntlet.harness.targets.instrumented_etcd.coverage import Profile
from gauntlet.harness.tools.cache import ToolError

NAMES = ["cases", "named sequences", "run", "drawn sequences", "hunt"]


@pytest.fixture
def work(monkeypatch, tmp_path):
    """Replaces the jobs and the hunt. `results` has what a job returns, by the start of its name.

    The clock stands still, apart from 20 s for each drawn sequence.
    """
    seen = SimpleNamespace(jobs=[], results={}, now=0.0, hunts=[], findings=Findings(runs=7), outcomes=[])

    async def call(_workers, _seconds, _attempt, job, _setup, target, *arguments):
        name = arguments[0].title if job is subprocess_jobs.play_sequence else job.__name__
        seen.jobs.append((name, target, arguments))
        if name.startswith("drawn"):
            seen.now += 20
            if seen.now > 100:
                raise TimeoutError
        await asyncio.sleep(0)
        default = Done(judged=len(arguments[0]) if job is subprocess_jobs.run_cases else 1)
        result = next((done for start, done in seen.results.items() if name.startswith(start)), default)
        if isinstance(result, BaseException):
            raise result
        return result

    def hunt_for(seconds, _out, given, *_arguments, **_options):
        seen.hunts.append((seconds, given))
        directory = SimpleNamespace(coverage=Profile({}), path=tmp_path / "hunt", outcomes=seen.outcomes)
        return directory, SimpleNamespace(findings=seen.findings), False

    monkeypatch.setattr(runner.Workers, "__init__", lambda workers, size: None)
    monkeypatch.setattr(runner.Workers, "__aenter__", lambda workers: asyncio.sleep(0))
    monkeypatch.setattr(runner.Workers, "__aexit__", lambda workers, *_why: asyncio.sleep(0))
    monkeypatch.setattr(runner.Workers, "call", call)
    monkeypatch.setattr(hunt, "hunt_for", hunt_for)
    monkeypatch.setattr(search, "settable", lambda *_arguments, **_options: [])
    monkeypatch.setattr(runner, "warm_up", lambda: None)
    monkeypatch.setattr(generate_rounds, "_ARBITRARY_STEPS", 0)  # nothing sends these requests
    monkeypatch.setattr(time_budget_clock, "time", SimpleNamespace(monotonic=lambda: seen.now))
    return seen


def conformance(capsys, *words):
    code = cli.call(["conformance", "--for", "10m", "--seed", "3", *words])
    return code, capsys.readouterr().out


@pytest.mark.parametrize(
    ("target", "expected"),
    [
        ("reference", ("reference", "simulated")),
        ("simulated", ("reference", "simulated")),
        ("etcd:3.7.4", ("etcd:3.7.4", "simulated:etcd:3.7.4")),
        ("simulated:etcd:3.7.4", ("etcd:3.7.4", "simulated:etcd:3.7.4")),
        ("etcd:./", ("etcd:./", "simulated:etcd:./")),
        ("etcd:3.4.23", ("etcd:3.4.23", "")),
        ("etcd:/usr/bin/true", ("etcd:/usr/bin/true", "")),
    ],
)
def test_one_spelling_of_the_target_gives_both_builds(target, expected):
    assert runner.real_and_simulated(target) == expected


def test_the_stages_run_in_order_and_each_target_gets_its_work(work, capsys):
    code, printed = conformance(capsys, "--json")
    result = json.loads(printed)
    assert (code, result["verdict"]) == (0, "valid")
    assert [stage["name"] for stage in result["stages"]] == NAMES
    cases = [name for job, _, arguments in work.jobs if job == "run_cases" for name in arguments[0]]
    assert sorted(cases) == sorted(case.name for case in REGISTRY.all() if not case.draw)
    targets = {name: target for name, target, _ in work.jobs}
    assert targets["options_in_pairs"] == targets["drawn_1"] == "simulated"
    assert targets["run_cases"] == targets["make_run"] == targets["drawn_for_processes_1"] == "reference"
    [(seconds, given)] = work.hunts
    assert work.now + seconds <= 600
    assert given == {"target": "simulated", "first": 3}


def test_the_first_failure_is_shrunk_and_ends_the_command(work, capsys):
    work.results["options_in_pairs"] = Done(judged=1, failure="a key is missing")
    code, printed = conformance(capsys)
    assert code == 1
    assert "a key is missing" in printed
    assert printed.splitlines()[-1].startswith("FAILED: in the stage `named sequences`")
    assert work.jobs[-1][0] == "options_in_pairs"
    assert work.jobs[-1][2][-1] == runner.SHRINK_SECONDS


@pytest.mark.parametrize(
    ("job", "result", "words"),
    [
        ("make_run", Done(undecided=["no leader"]), "`run`, too much was undecided"),
        ("make_run", TimeoutError(), "`run`, the time ran out"),
        ("make_run", asyncio.CancelledError(), "`run`, it was interrupted"),
        ("drawn", Done(undecided=["no leader"]), "`drawn sequences`, too much was undecided"),
        ("crashes", Done(undecided=["m1"], is_unrecovered=True), "a member did not serve again"),
    ],
)
def test_missing_evidence_is_no_pass(work, capsys, job, result, words):
    work.results[job] = result
    code, printed = conformance(capsys)
    assert code == 2
    assert words in printed.splitlines()[-1]


def test_a_stage_needs_a_verdict_on_more_than_half_of_its_work():
    verdicts = [runner.Stage("run", "run", judged, undecided=["no leader"]).verdict for judged in (0, 1, 2)]
    assert verdicts == ["unknown", "unknown", "valid"]


def test_a_pass_has_the_caveats_of_its_runs_and_names_bugs_and_targets_for_people(work, capsys):
    caveat = "kill was never injected: m1 is not running"
    work.results["make_run"] = Done(judged=1, known_bugs=["etcd#22209"], caveats=[caveat])
    work.findings.caveats[caveat] = 2
    code, printed = conformance(capsys)
    *lines, target, verdict = printed.splitlines()
    assert (code, verdict.startswith("PASSED: "), verdict.endswith(f"; {caveat} (in 3 runs)")) == (
        0,
        True,
        True,
    )
    assert target == "target: Gauntlet's Python node and Gauntlet's Python node (simulated)"
    link = "https://github.com/etcd-io/etcd/issues/22209"
    assert f"known bug: a keys_only range returns lease 0 ({link})" in lines
    work.now = 0.0
    result = json.loads(conformance(capsys, "--json")[1])
    assert (result["target"], result["known_bugs"]) == ("reference", ["etcd#22209"])
    assert result["caveats"] == {caveat: 3}


def test_an_interrupt_during_the_shrinking_keeps_the_failure(work, capsys, monkeypatch):
    async def interrupted(*_arguments):
        raise asyncio.CancelledError

    work.results["options_in_pairs"] = Done(judged=1, failure="a key is missing")
    monkeypatch.setattr(runner.Stages, "_shrink", interrupted)
    code, printed = conformance(capsys, "--json")
    last = json.loads(printed)["stages"][-1]
    assert (code, last["failure"], last["is_interrupted"]) == (1, "a key is missing", True)


def test_a_pass_names_what_was_undecided_and_the_pairs_played(work, capsys):
    work.results["drawn_1"] = Done(undecided=["the checks ran out of time"])
    work.results["drawn_2"] = Done(judged=1, pairs=frozenset([("create_key", "kill")]))
    code, printed = conformance(capsys)
    assert code == 0
    assert "undecided: the checks ran out of time" in printed
    assert "\n1 of " in printed


def test_the_summary_counts_every_fault_that_nothing_played(work, capsys):
    work.results["drawn_2"] = Done(judged=1, pairs=frozenset([("create_key", "kill")]))
    work.results["make_run"] = Done(judged=1, faults=("pause",))
    work.outcomes.append(Outcome(Plan(), effective=("power",)))
    lines = conformance(capsys)[1].splitlines()
    assert f"{len(known_faults()) - 3} of {len(known_faults())} faults not played:" in lines
    assert "  needs a checkout of etcd: crash-at, crash-in-recovery, sleep-at" in lines
    assert "  needs several versions: downgrade, upgrade" in lines


@pytest.fixture
def release(monkeypatch):
    """Makes etcd 3.7.4 a target that needs no build. `error` is what the search for 3.6 raises."""
    seen = SimpleNamespace(error=None)

    def previous_release(_spec, _say):
        if seen.error:
            raise seen.error
        return "3.6.17"

    monkeypatch.setattr(runner, "found_programs", lambda *_arguments, **_options: [])
    monkeypatch.setattr(runner, "previous_release", previous_release)
    monkeypatch.setattr(upgrades, "previous_release", previous_release)
    monkeypatch.setattr(upgrades, "settable", lambda *_arguments: [])
    return seen


def test_a_share_of_the_drawn_sequences_begins_on_the_previous_release(work, release, capsys):
    assert conformance(capsys, "--target", "etcd:3.7.4")[0] == 0
    [(target, [case])] = [job[1:] for job in work.jobs if job[0] == "upgrade_1"]
    assert (target, case.draw(3, None).begins_on) == ("simulated:etcd:3.7.4", "3.6.17")


def test_without_the_previous_release_the_command_says_so_and_goes_on(work, release, capsys):
    release.error = ToolError("etcd 3.6 cannot be had")
    work.results["drawn_2"] = Done(judged=1, pairs=frozenset([("create_key", "kill")]))
    code, printed = conformance(capsys, "--target", "etcd:3.7.4")
    assert code == 0
    assert "left out: no upgrades: etcd 3.6 cannot be had" in printed.splitlines()
    assert "  the previous release cannot be had: downgrade, upgrade" in printed.splitlines()
    assert not any(name.startswith("upgrade") for name, *_ in work.jobs)


def test_an_upgrade_is_a_possible_fault_of_one_etcd():
    setup = subprocess_jobs.Setup(seed=1)
    share = runner.Stages("etcd:3.7.4", setup, 60.0, None, print).pairs_played
    assert {"upgrade", "downgrade"} <= {*share.unplayed_faults} - share.reasons.keys()


@pytest.mark.parametrize(
    ("words", "error"),
    [
        *((f"--for 1m {option}", "--for tests all") for option in ("--random 5", "--area kv", "--jobs 2")),
        ("--for 1m --against etcd:3.7.4", "leave --against out"),
        ("--for 1m --profile kubernetes", "leave --profile out"),
        ("--for 1m --target endpoints:127.0.0.1:1", "give a target that we start"),
        ("--for 1m --list", "leave --for out"),
        ("--for inf", "--for"),
        ("--since main --for 1m --target etcd:./missing", "./missing does not exist"),
        ("--since main", "a git checkout of etcd"),
        ("--since main --for 1m --target etcd:3.7.4", "a git checkout of etcd"),
    ],
)
def test_what_does_not_go_together_is_refused(words, error, capsys):
    assert cli.call(["conformance", *words.split()]) not in (0, 1, 2)
    assert error in capsys.readouterr().err


@pytest.mark.integration
def test_a_time_that_is_too_short_ends_the_work_and_does_not_pass(capsys):
    assert cli.call(["conformance", "--for", "1s"]) == 2
    assert "UNKNOWN: in the stage `cases`, the time ran out" in capsys.readouterr().out


@pytest.mark.nightly
def test_the_node_passes_every_stage(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    assert cli.call(["conformance", "--for", "8m", "--seed", "1"]) == 0, capsys.readouterr().out
    assert not list(tmp_path.iterdir())
