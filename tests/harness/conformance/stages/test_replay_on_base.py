"""`conformance --for --since` blames a patch only for what its base lacks."""

import asyncio
import json
import subprocess
from collections import Counter
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from gauntlet.checkers.codes import Code
from gauntlet.harness import cli
from gauntlet.harness.conformance.sequences import search, single_run
from gauntlet.harness.conformance.sequences.steps import Entry, Script, Wait
from gauntlet.harness.conformance.sequences.target_abilities import Abilities
from gauntlet.harness.conformance.stages import hunt, replay_on_base, runner, subprocess_jobs
from gauntlet.harness.conformance.stages import time_budget_clock as stage_clock
from gauntlet.harness.conformance.stages.subprocess_jobs import Done, rest_of
from gauntlet.harness.conformance.stages.time_budget_clock import Clock
from gauntlet.harness.hunt import try_other_etcd
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.findings import Findings
from gauntlet.harness.hunt.symptoms import DAMAGE, Symptom
from gauntlet.harness.hunt.workers import Workers
from gauntlet.harness.plan import Plan
from gauntlet.harness.targets.instrumented_etcd.base_commit_source import export_base
from gauntlet.harness.targets.instrumented_etcd.changed_code import Patch
from gauntlet.harness.targets.instrumented_etcd.coverage import Coverage, Profile
from gauntlet.harness.tools.cache import ToolError
from porcupine.search import Verdict

OLD, NEW = Symptom("etcd", "an old bug"), Symptom("lease", "a new bug")
HARM = Symptom(DAMAGE, "a member lost a key")
UNSERVED = Symptom("members", Code.MEMBER_NOT_RECOVERED)
FAILPOINTS = {"crash-at", "crash-in-recovery", "sleep-at"}
WORK = ["run_cases", "options_in_pairs", "make_run", "drawn_1", "drawn_for_processes_1", "hunt_3"]


def commit(folder):
    for command in ("init -b main", "add .", "-c user.name=t -c user.email=t@example.com commit -m etcd"):
        subprocess.run(["git", *command.split()], cwd=folder, check=True, capture_output=True)


@pytest.fixture
def checkout(tmp_path, monkeypatch):
    monkeypatch.setenv("GAUNTLET_CACHE", str(tmp_path / "cache"))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "etcd/server").mkdir(parents=True)
    (tmp_path / "etcd/server/go.mod").write_text("module server\n")
    return tmp_path / "etcd"


class Stores:
    """Stands for the workers, the builds and the hunt. A piece of work shows what `patch` or `base` has under
    its name: symptoms, or a function from the number of earlier plays to them.

    The clock stands still, apart from a second for each piece of work and ten minutes for a build.
    """

    def __init__(self):
        self.patch, self.base = {}, {}
        self.plays, self.builds, self.shrunk = Counter(), [], []
        self.now, self.outcomes, self.build_error = 0.0, [], None

    def shown(self, name, target):
        side = "patch" if target.endswith("./etcd") else "base"
        shown = getattr(self, side).get(name, ())
        shown = shown(self.plays[side, name]) if callable(shown) else shown
        self.plays[side, name] += 1
        self.now += 1
        return tuple(shown)

    async def call(self, _seconds, _attempt, job, _setup, target, *arguments):
        await asyncio.sleep(0)
        name = arguments[0].title if job is subprocess_jobs.play_sequence else job.__name__
        if len(arguments) > 1:
            self.shrunk.append(arguments[1])
        shown = self.shown(name, target)
        again = Plan(target, seed=0) if job is subprocess_jobs.make_run else (job, target, *arguments[:1])
        done = Done(symptoms=dict.fromkeys(shown, f"repeat {name}"), again=again)
        if shown and f"{name}_rest" in self.patch:
            done.rest = (job, target, replace(arguments[0], title=f"{name}_rest"))
        if shown == (UNSERVED,):
            return replace(done, undecided=["m1 does not serve"], is_unrecovered=True)
        return replace(done, judged=1, failure=f"{name} has failed" * bool(shown))

    async def run(self, plan):
        shown = self.shown(f"hunt_{plan.seed}" if plan.seed else "make_run", plan.target)
        verdict = Verdict.INVALID if shown else Verdict.VALID
        return Outcome(plan, verdict, shown, summary=SimpleNamespace(operations=1, tested=""))

    def hunt_for(self, seconds, _out, given, _jobs, _dask, fail_fast, *_arguments):
        """Each sitting makes one run, unless it has to fail fast."""
        findings = Findings()
        for outcome in self.outcomes:
            findings.add(outcome)
        if not (fail_fast and findings.new()):
            plan = Plan(given["target"], seed=given["first"] + len(self.outcomes))
            self.outcomes.append(asyncio.run(self.run(plan)))
            findings.add(self.outcomes[-1])
            self.now += 0 if fail_fast and findings.new() else seconds
        directory = SimpleNamespace(coverage=Profile({}), path=Path("hunt"), outcomes=self.outcomes)
        directory.write_index, directory.folder = lambda _: None, lambda _: Path("hunt")
        return directory, SimpleNamespace(findings=findings), False

    def build(self, target, *_arguments, **_options):
        self.builds.append(target)
        self.now += 600
        if self.build_error:
            raise self.build_error
        return [None]


@pytest.fixture
def stores(checkout, monkeypatch):
    stores = Stores()
    monkeypatch.setattr(Patch, "since", lambda _checkout, _ref: Patch({}, "0123abc"))
    monkeypatch.setattr(replay_on_base, "export_base", lambda _checkout, _commit: Path("/base"))
    monkeypatch.setattr(Workers, "__init__", lambda workers, size=2: setattr(workers, "size", size))
    monkeypatch.setattr(Workers, "__aenter__", lambda workers: asyncio.sleep(0))
    monkeypatch.setattr(Workers, "__aexit__", lambda workers, *_why: asyncio.sleep(0))
    monkeypatch.setattr(Workers, "call", stores.call)
    monkeypatch.setattr(Workers, "run", stores.run)
    monkeypatch.setattr(hunt, "hunt_for", stores.hunt_for)
    monkeypatch.setattr(replay_on_base, "found_programs", stores.build)
    for name in ("found_programs", "find_covdata", "warm_up", "why_no_failpoints"):
        monkeypatch.setattr(runner, name, lambda *_arguments, **_options: "")
    monkeypatch.setattr(runner, "cores", lambda: 1)
    monkeypatch.setattr(runner.numbered_sequences, "series", series)
    monkeypatch.setattr(search, "settable", lambda *_arguments, **_options: [])
    for module in (stage_clock, replay_on_base):
        monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: stores.now))
    return stores


def series(name, _seed, _abilities):
    """Returns three cases without their sequences, which would take long to draw."""
    return runner.numbered_sequences.named_in(f"{name}_{number}" for number in range(1, 4))


def conformance(capsys, *words):
    command = "conformance --target etcd:./etcd --since main --for 5m --seed 3"
    code = cli.call([*command.split(), *words])
    printed = capsys.readouterr().out
    return code, json.loads(printed) if words else printed


def test_a_pass_builds_no_base(stores, capsys):
    assert (conformance(capsys)[0], stores.builds) == (0, [])


@pytest.mark.parametrize("work", WORK)
def test_a_bug_of_both_is_set_aside_and_its_build_takes_none_of_the_time(stores, capsys, work):
    stores.patch[work] = stores.base[work] = [OLD]
    code, result = conformance(capsys, "--json")
    assert (code, len(result["stages"]), len(stores.builds)) == (0, 5, 1)
    assert [entry["symptom"] for entry in result["not_from_the_patch"]] == [str(OLD)]
    assert result["seconds"] <= 300 < result["further_seconds"]


@pytest.mark.parametrize("work", WORK)
def test_a_bug_of_the_base_hides_no_other_in_the_same_work(stores, capsys, work):
    stores.patch[work], stores.base[work] = [OLD, NEW], [OLD]
    code, printed = conformance(capsys)
    assert code == 1
    assert f"fails too:\n  {OLD}\n" in printed
    assert f"\nfrom the patch: {NEW} (the patch shows it in 6 of 6 replays" in printed
    assert printed.splitlines()[-1].endswith("causes the failure; set aside as not from the patch: 1 symptom")
    assert stores.plays["base", work] >= try_other_etcd.misses_needed(6, 6)
    assert stores.shrunk in ([], [NEW])


@pytest.mark.parametrize(
    ("first", "later"),
    [("options_in_pairs", "options_in_pairs_rest"), ("drawn_1", "drawn_3"), ("hunt_3", "hunt_4")],
)
@pytest.mark.parametrize("symptom", [NEW, OLD])
def test_later_work_finds_a_second_bug_even_with_the_same_symptom(stores, capsys, first, later, symptom):
    stores.patch[first] = stores.base[first] = [OLD]
    stores.patch[later] = [symptom]
    code, result = conformance(capsys, "--json")
    assert (code, result["stages"][-1]["base"]) == (1, "lacks it")


def test_a_known_symptom_costs_one_replay_and_a_rare_one_two(stores, capsys):
    stores.patch = {"make_run": [OLD], "drawn_1": [OLD], "hunt_3": lambda plays: [OLD] * (plays == 0)}
    stores.base = {"make_run": [OLD], "drawn_1": [OLD]}
    code, printed = conformance(capsys)
    assert (code, stores.plays["patch", "drawn_1"], stores.plays["base", "drawn_1"]) == (0, 1, 1)
    assert (stores.plays["patch", "hunt_3"], stores.plays["base", "hunt_3"]) == (2, 1)
    assert "3 times, first in the stage `run`; confirmed on the base 2 times" in printed
    assert "those may hide others in most of `run`" in printed.splitlines()[-1]


def test_findings_of_the_base_take_no_time_from_the_first_three_stages(stores, capsys):
    seconds = [stage["seconds"] for stage in conformance(capsys, "--json")[1]["stages"][:3]]
    stores.patch = stores.base = {name: [OLD] for name in (*WORK[:3], "options_in_pairs_rest")}
    stores.outcomes.clear()
    assert [stage["seconds"] for stage in conformance(capsys, "--json")[1]["stages"][:3]] == seconds


def test_known_symptoms_are_replayed_only_for_a_share_of_the_time(stores, capsys, monkeypatch):
    monkeypatch.setattr(replay_on_base, "_RECHECK_SHARE", 0.0)
    stores.patch = stores.base = {f"drawn_{number}": [OLD] for number in (1, 2, 3)}
    [entry] = conformance(capsys, "--json")[1]["not_from_the_patch"]
    assert (entry["times"], entry["confirmed"]) == (3, 2)


@pytest.mark.parametrize(("first", "code"), [(HARM, 0), (OLD, 1)])
def test_only_damage_excuses_a_symptom_that_does_not_repeat(stores, capsys, first, code):
    stores.patch["drawn_1"], stores.base["drawn_1"] = lambda plays: [first, *[NEW] * (plays == 0)], [first]
    assert conformance(capsys)[0] == code


@pytest.mark.parametrize("work", ["options_in_pairs", "make_run"])
def test_a_bug_that_the_base_shows_seldom_is_set_aside(stores, capsys, work):
    stores.patch[work], stores.base[work] = [OLD], lambda plays: [OLD] * (plays == 8)
    assert conformance(capsys)[0] == 0


@pytest.mark.parametrize("work", WORK[1:])
def test_a_failure_that_does_not_repeat_stays_one(stores, capsys, work):
    stores.patch[work] = lambda plays: [NEW] * (plays == 0)
    code, printed = conformance(capsys)
    assert (code, "would say nothing" in printed) == (1, True)
    assert printed.splitlines()[-1].endswith("cannot tell whether the base has it too")


@pytest.mark.parametrize(
    ("error", "why"),
    [
        (ToolError("go build: an error"), "the base cannot be built: go build: an error"),
        (KeyboardInterrupt(), "the replays were interrupted"),
    ],
)
@pytest.mark.parametrize("work", ["run_cases", "hunt_3"])
def test_without_the_base_a_failure_stays_one(stores, capsys, error, why, work):
    stores.patch[work], stores.build_error = [NEW], error
    code, printed = conformance(capsys)
    assert (code, f"cannot tell whether it is from the patch: {NEW} ({why})" in printed) == (1, True)


@pytest.mark.parametrize(
    ("patch", "base", "code"),
    [([UNSERVED], [UNSERVED], 0), ([UNSERVED], [], 1), (lambda plays: [UNSERVED] * (plays == 0), [], 2)],
)
@pytest.mark.parametrize("work", ["drawn_1", "make_run"])
def test_a_member_that_does_not_serve_is_replayed_too(stores, capsys, patch, base, code, work):
    stores.patch[work], stores.base[work] = patch, base
    assert conformance(capsys)[0] == code


def test_the_rest_of_a_sequence_is_its_later_rounds_or_its_other_parts():
    entries = [Entry(Wait(part), part // 2, part) for part in range(6)]
    assert rest_of(Script(entries, 1), taken=3).entries == entries[4:]
    assert rest_of(Script(entries[4:], 1), taken=1).entries == entries[5:]


def test_a_deadline_waits_while_the_clock_is_stopped():
    clock, passed = Clock(), []

    async def stop_and_go_on():
        async with clock.until(0.0):
            with clock.stopped():
                for turn in range(5):
                    passed.append(await asyncio.sleep(0, turn))
            await asyncio.Event().wait()

    with pytest.raises(TimeoutError):
        asyncio.run(stop_and_go_on())
    assert len(passed) == 5


@pytest.mark.integration
@pytest.mark.needs("git")
def test_the_base_is_the_commit_and_the_checkout_stays_as_it_is(checkout):
    (checkout / "server/main.go").write_text("package base\n")
    commit(checkout)
    (checkout / "server/main.go").write_text("package patched\n")
    before = {path: path.read_bytes() for path in checkout.rglob("*") if path.is_file()}
    assert (export_base(checkout, "main") / "server/main.go").read_text() == "package base\n"
    assert before == {path: path.read_bytes() for path in checkout.rglob("*") if path.is_file()}


@pytest.mark.integration
@pytest.mark.needs("git")
def test_a_folder_outside_the_checkout_may_be_only_in_the_patch(checkout):
    commit(checkout)
    replacing = "module server\nreplace go.etcd.io/raft/v3 => ../../raft\n"
    (checkout / "server/go.mod").write_text(replacing)
    assert "raft" not in (export_base(checkout, "main") / "server/go.mod").read_text()
    commit(checkout)
    with pytest.raises(ToolError, match="`raft` outside the checkout"):
        export_base(checkout, "main")


def test_failpoints_are_drawn_on_the_processes_of_one_checkout(checkout):
    assert {*Abilities.of(["etcd:./etcd"]).all_faults} >= FAILPOINTS
    for targets in (["simulated:etcd:./etcd"], ["etcd:./etcd", "etcd:3.7.4"], ["etcd:3.6.17,./etcd,./etcd"]):
        assert not FAILPOINTS & {*Abilities.of(targets).all_faults}


def test_failpoints_that_do_not_build_are_named_and_fail_nothing(stores, capsys, monkeypatch):
    def take_failpoints(_say):
        raise ToolError("gofail is not served")

    program = SimpleNamespace(take_failpoints=take_failpoints)
    monkeypatch.setattr(single_run, "found_programs", lambda *_arguments, **_options: [program])
    monkeypatch.setattr(runner, "why_no_failpoints", single_run.why_no_failpoints.__wrapped__)
    code, result = conformance(capsys, "--json")
    assert (code, result["left_out"][0]) == (0, "no failpoints: gofail is not served")
    assert result["pairs"]["reasons"]["crash-at"] == "the failpoints do not build"


@pytest.mark.parametrize("order", [slice(None), slice(None, None, -1)])
def test_coverage_with_failpoints_adds_to_that_without(order):
    def profile(*blocks):
        return Profile.parse("mode: set\n" + "".join(f"go.etcd.io/etcd/server/v3/a.go:{b}\n" for b in blocks))

    plain = profile("1.1,5.2 2 0", "7.1,8.2 1 1", "9.1,9.9 1 0")
    split = profile("1.1,3.9 2 1", "3.9,3.20 1 0", "4.1,5.2 1 1", "7.1,8.2 1 0", "9.1,9.9 1 0")
    coverage = Coverage()
    for added in [plain, split][order]:
        coverage.add(added)
    assert coverage.profile == profile("1.1,5.2 2 1", "7.1,8.2 1 1", "9.1,9.9 1 0")
