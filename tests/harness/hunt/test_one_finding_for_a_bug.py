"""A hunt files what fits a grave bug under that bug, and loses no other finding by it.

The saved runs are of simulated etcd 3.5.4.
"""

from __future__ import annotations

import asyncio
import tarfile
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
from gauntlet.checkers import CheckResult
from gauntlet.checkers import Finding as Violation
from gauntlet.checkers.codes import Code
from gauntlet.checkers.explain.damage import Harm
from gauntlet.checkers.explain.diagnosis import Diagnosis
from gauntlet.checkers.explain.last_fault import LastFault
from gauntlet.checkers.run import Run
from gauntlet.harness.analysis import member_logs
from gauntlet.harness.hunt import attempt
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.bug_report import REPORT, write_report
from gauntlet.harness.hunt.directory import HuntDirectory, read_finding
from gauntlet.harness.hunt.findings import Finding, Findings, counts
from gauntlet.harness.hunt.search import Search
from gauntlet.harness.hunt.symptoms import DAMAGE, GRAVE, KNOWN, Symptom, findings_by_symptom, symptoms
from gauntlet.harness.hunt.workers import Workers
from gauntlet.harness.known_bugs.likely_cause import LEAVES_DAMAGE, fitting_bugs
from gauntlet.harness.known_bugs.table import BY_REFERENCE
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.run_listing import RunSummary
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import Members, Played
from gauntlet.harness.text.member_log_parser import parse
from porcupine.search import Verdict

SAVED = Path(__file__).parent / "saved"
OLD = Plan("simulated:etcd:3.5.4")
ASKED = {"given": {"target": OLD.target, "first": 0}, "seconds": 1, "settings": []}
LOST = Symptom(DAMAGE, "a member loses revisions after a crash")
IN_COMPACTION, IN_DEFRAGMENTATION = (replace(LOST, call=call) for call in ("compaction", "defragmentation"))
SKIP = Symptom("watch", Code.SILENT_SKIP_OVER_COMPACTION, "compacted")
GAP = Symptom("watch", Code.LOST_WATCH_EVENT, "reliable")
LEASE = Symptom("lease", Code.LEASE_ENDED_EARLY, "expiry")
PANIC = Symptom("logs", "panic: unreachable", "logs")


def run(*shown: Symptom | tuple[Symptom, str]) -> Outcome:
    """A pair is a symptom with the bug that it fits."""
    bugs = tuple(pair for pair in shown if isinstance(pair, tuple))
    plain = tuple(symptom[0] if isinstance(symptom, tuple) else symptom for symptom in shown)
    return Outcome(OLD, Verdict.INVALID, plain, grave_bugs=bugs)


def grouped(*outcomes: Outcome) -> Findings:
    findings = Findings()
    for outcome in outcomes:
        findings.add(outcome)
    return findings


def times(findings: Findings) -> dict[str, int]:
    return {str(finding.symptom): finding.times for finding in findings}


@pytest.mark.parametrize(
    ("name", "bug", "fix"),
    [
        ("crash-in-a-compaction", "etcd#17780", "3.5.14"),  # a single member, so etcd#14370 is hinted too
        ("crash-in-a-defragmentation", "etcd#14685", "3.5.6"),  # m2 has joined, and is healthy
        ("power-lost-after-a-defragmentation", "etcd#14685", "3.5.6"),  # m2 looks stale
        ("starved-watch", "etcd#17529", "3.5.13"),  # it has two symptoms
    ],
)
def test_a_saved_run_is_one_finding_with_its_bug_and_its_member(name, bug, fix, tmp_path, monkeypatch):
    async def unpack(_plan, path, _observer):
        with tarfile.open(SAVED / f"{name}.tar.xz") as archive:
            archive.extractall(path)
        return RunDirectory.open(path)

    monkeypatch.setattr(attempt, "record", unpack)
    [finding] = grouped(attempt.attempt(replace(OLD, episodes=("kill",)), tmp_path / "run")).new()
    assert finding.title == f"{bug}: {BY_REFERENCE[bug].title} (fixed in {fix})"
    write_report(finding, tmp_path)
    page = (tmp_path / REPORT).read_text()
    assert BY_REFERENCE[bug].title in page.splitlines()[0]
    assert f"It is fixed in {fix}." in page
    assert "**The member:** m1" in page
    assert "stock etcd" not in page, "it has no traps"


def test_only_grave_bugs_leave_damage():
    assert all(BY_REFERENCE[reference].counts for reference in LEAVES_DAMAGE)


def test_a_finding_from_before_the_damage_fits_its_own_bug():
    diagnosis = Diagnosis({"code": "stale"}, "m1", harm=Harm.LOST)
    assert fitting_bugs({"etcd#14685": {"twice"}}, diagnosis, Run(), []) == {"twice": "etcd#14685"}


def test_what_two_bugs_explain_fits_neither():
    hinted = {"etcd#14370": {"stale"}, "etcd#20418": {"stale"}, "etcd#17529": {"gap"}}
    assert fitting_bugs(hinted, Diagnosis({"code": "stale"}), Run(), []) == {"gap": "etcd#17529"}


def test_damage_fits_no_bug_by_what_happened_to_another_member():
    history = Run(
        faults=[{"name": "kill", "effects": ["restart"], "targets": ["m1"], "start_ns": 1, "end_ns": 2}]
    )
    for member, fitting in (("m1", {"stale": "etcd#13766"}), ("m2", {})):
        diagnosis = Diagnosis({"code": "stale"}, member, 5, Harm.LOST)
        assert fitting_bugs({"etcd#13766": {"stale"}}, diagnosis, history, []) == fitting


def test_the_symptoms_of_one_bug_are_one_finding_that_counts():
    findings = grouped(run((SKIP, "etcd#17529")), run((GAP, "etcd#17529")))
    assert times(findings) == {"etcd#17529": 2}
    assert counts(findings) == "2 runs, 0 new findings, 1 grave known bug, 0 other known bugs"
    with pytest.raises(AssertionError, match="gauntlet simulate"):
        findings.check()


def test_one_symptom_of_different_bugs_is_different_findings():
    findings = grouped(run((LOST, "etcd#17780")), run((LOST, "etcd#14370")), run(LOST))
    assert times(findings) == {"etcd#17780": 1, "etcd#14370": 1, str(LOST): 1}


def test_a_grave_bug_hides_no_panic_and_nothing_before_it():
    assert times(grouped(run(PANIC, (GAP, "etcd#17529")))).keys() == {str(PANIC), "etcd#17529"}
    assert times(grouped(run(LEASE, (GAP, "etcd#17529")))).keys() == {str(LEASE), "etcd#17529"}
    assert times(grouped(run(LEASE, (LOST, "etcd#17780"), GAP))).keys() == {str(LEASE), "etcd#17780"}


def test_damage_explains_only_what_came_near_or_after_the_crash():
    def found(code, seconds):
        return Violation("", code, "", at_ns=seconds * 10**9).to_json()

    reported = [found(Code.LEASE_ENDED_EARLY, 2), found(Code.WRONG_EVENT, 19), found(Code.STALE_RESPONSE, 21)]
    check = CheckResult("etcd", Verdict.INVALID, "", {"findings": reported})
    crash = LastFault("f1", "kill", "m1 killed", 20 * 10**9, restarts=True)
    diagnosis = Diagnosis(reported[-1], "m1", 21 * 10**9, Harm.LOST, last_fault=crash)
    shown = findings_by_symptom([check], {}, {}, diagnosis, Members())
    assert [finding.symptom.label for finding in grouped(run(*shown))] == [Code.LEASE_ENDED_EARLY, LOST.label]


def test_an_error_tells_findings_apart_and_the_kind_of_request_does_not():
    def shown(rpc, error):
        failure = Violation("errors", Code.ERROR_WITHOUT_CAUSE, "", operations=[7]).to_json()
        trial = Violation(
            "serves", Code.SERVICE_UNAVAILABLE, "", [{"service": rpc, "error": error}]
        ).to_json()
        return symptoms(
            [CheckResult("c", Verdict.INVALID, "", {"findings": [failure, trial]})], {7: rpc}, {7: error}
        )

    assert shown("KV/Put", "invalid auth token") == shown("KV/Range", "invalid auth token")
    assert set(shown("KV/Put", "invalid auth token")).isdisjoint(shown("KV/Put", "no space"))
    assert set(shown("KV/Put", "no response")).isdisjoint(shown("KV/Range", "no response"))


def test_a_panic_keeps_its_text_and_is_identified_without_its_numbers():
    def panic(text):
        record = {"message": text, "frames": ["a.b"]}
        return Symptom.of("logs", Violation("logs", text, "", [record], code=Code.CRASH_IN_LOG.id).to_json())

    first = panic("panic: v3 backend lacks 17")
    assert (str(first), first.slug) == ("logs: panic: v3 backend lacks 17", "logs-panic-v3-backend-lacks-17")
    stored = Symptom("logs", "panic: vN backend lacks N", "logs")  # by an earlier release
    assert first == panic("panic: v3 backend lacks 4") == stored


def test_a_panic_at_the_start_is_named_although_a_failed_disk_had_ended_the_member():
    log = [
        '{"level":"fatal","msg":"failed to commit tx","error":"input/output error"}',
        '{"level":"info","msg":"starting an etcd server"}',
        "panic: failed to recover",
    ]
    assert [crash.label for crash in member_logs.findings("m1", parse(log))] == ["panic: failed to recover"]


def hunt(path: Path, outcomes: list[Outcome]) -> Findings:
    """Lets a hunt's directory take in these outcomes, as if runs had had them."""
    waiting = iter(outcomes)

    class Pretending(Workers):
        async def attempt(self, plan, place):
            place.mkdir(parents=True)
            outcome = next(waiting)
            summary = outcome.summary and replace(outcome.summary, path=place)
            return replace(outcome, plan=plan, directory=place, summary=summary)

        async def write_report(self, finding: Finding, folder: Path) -> None:
            (folder / REPORT).write_text(f"# {finding.symptom.label}\n")

    async def search(directory: HuntDirectory) -> Findings:
        async with Pretending(1) as workers:
            searching = Search(workers, print, directory)
            await searching.seek((replace(OLD, seed=seed) for seed in range(len(outcomes))), lambda: True)
        directory.write_index(searching.findings)
        return searching.findings

    with closing(HuntDirectory.create(path, ASKED)) as directory:
        return asyncio.run(search(directory))


@pytest.mark.integration
def test_a_bug_that_any_crash_triggers_is_one_finding_with_a_run_of_each_activity(tmp_path):
    shown = [IN_COMPACTION, IN_COMPACTION, IN_DEFRAGMENTATION, LOST, IN_COMPACTION]
    assert times(hunt(tmp_path, [run(symptom) for symptom in shown])) == {str(LOST): 5}
    assert [folder.name for folder in tmp_path.glob("findings/*")] == [LOST.slug]
    with closing(HuntDirectory(tmp_path)) as resumed:
        [finding] = resumed.findings()
    kept = {outcome.directory for outcome in (finding.first, *finding.runs_with.values())}
    assert kept == set(tmp_path.glob("runs/*"))
    assert sorted(path.name[-1] for path in kept) == ["0", "2", "3"]
    assert finding.besides == {IN_COMPACTION: 3, IN_DEFRAGMENTATION: 1}
    assert str(IN_DEFRAGMENTATION) in (tmp_path / "index.html").read_text()


@pytest.mark.integration
def test_a_grave_bug_is_resumed_by_its_name_and_bisected_by_its_symptom(tmp_path):
    hunt(tmp_path, [run((SKIP, "etcd#17529")), run((GAP, "etcd#17529"))])
    with closing(HuntDirectory(tmp_path)) as resumed:
        [finding] = resumed.findings()
        assert (finding.symptom, finding.times) == (Symptom(GRAVE, "etcd#17529"), 2)
        assert read_finding(resumed.folder(finding))[0] == SKIP


@pytest.mark.integration
def test_a_finding_stays_in_the_folder_that_an_earlier_release_gave_it(tmp_path):
    hunt(tmp_path, [run(PANIC)])
    folder = (tmp_path / "findings" / PANIC.slug).rename(
        tmp_path / "findings" / "logs-logs-panic-unreachable"
    )
    with closing(HuntDirectory(tmp_path)) as resumed:
        assert [resumed.folder(finding) for finding in resumed.findings()] == [folder]


@pytest.mark.integration
def test_the_index_counts_and_marks_every_kind_of_finding(tmp_path):
    known = replace(run(Symptom(KNOWN, "etcd#18089")), verdict=Verdict.UNKNOWN)
    outcomes = [known, *[run((GAP, "etcd#17529"))] * 3, run(LEASE)]
    hunt(
        tmp_path,
        [replace(outcome, summary=RunSummary(tmp_path, outcome.verdict.value)) for outcome in outcomes],
    )
    page = (tmp_path / "index.html").read_text()
    assert "5 runs, 1 new finding, 1 grave known bug, 1 other known bug, 1 inconclusive" in page
    assert page.index(">new<") < page.index(">known, grave<") < page.index(">known<")
    assert "<b>4</b> <span>invalid</span></li><li><b>1</b> <span>unknown</span>" in page


def test_the_index_says_what_was_searched(tmp_path):
    site, other = "lock:mvcc.store.Write+3", "lock:mvcc.store.Read+1"
    episode = f"sizes.put,trap={site},do=kill"
    played = Played(
        episode, 0, visits={"leader": {site: 1, other: 2}}, sprung=True, acted=True, complete=True
    )
    with closing(HuntDirectory.create(tmp_path, ASKED)) as directory:
        plan = replace(OLD, nodes=1, episodes=(episode,))
        directory.table.tries[f"alone {site} kill"] = 1  # as when it is drawn
        directory.note(Outcome(plan, Verdict.VALID, episodes=(played,)))
        page = directory.write_index(directory.findings()).read_text()
    for number, what in ((1, "stimuli"), (2, "sites reached"), (1, "sites tried"), (1, "aimed actions")):
        assert f"<b>{number}</b> <span>{what}</span>" in page
