"""One rule gives the verdict of many runs, and their result says what that verdict does not cover."""

import json
import signal
from collections import Counter
from itertools import islice

import pytest
from gauntlet.checkers import CheckResult
from gauntlet.harness.analysis.many_runs_verdict import Series, add_caveats, brief_caveats
from gauntlet.harness.cli import call
from gauntlet.harness.hunt import session, summary
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.directory import HuntDirectory
from gauntlet.harness.hunt.findings import Findings, campaign_series, hunt_series
from gauntlet.harness.hunt.property_result_counts import guarantees_of
from gauntlet.harness.plan import Plan
from gauntlet.workloads import Workload, step
from porcupine.search import Verdict

LIGHT = "--rate 15 --clients 3 --duration 4"
KEYS_ONLY = "a keys_only range returns lease 0 (https://github.com/etcd-io/etcd/issues/22209)"
STALE_TXN = 'a txn without operations reads stale state ("compare-only txn")'
REFUSED_KILL = """
[[phase]]
[[phase.fault]]
name = "pause"
members = ["m1"]
[[phase.fault]]
name = "kill"
members = ["m1"]
"""


class Orders(Workload):
    """Clients file orders, and now and then look one up at another member."""

    checks = ("etcd",)

    @step(60)
    async def file(self):
        await self.etcd.put(f"{self.a_key()}/{self.fresh()}", "1")

    @step(1)
    async def file_and_look_up(self):
        key = f"{self.a_key()}/{self.fresh()}"
        await self.etcd.put(key, "1")
        (await self.elsewhere.range(key)).kvs[0]  # Nobody deletes, so a correct store has it.


@pytest.fixture(autouse=True)
def in_its_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def findings_of(*outcomes):
    findings = Findings()
    for outcome in outcomes:
        findings.add(outcome)
    return findings


def valid(**fields):
    return Outcome(Plan(), Verdict.VALID, **fields)


@pytest.mark.parametrize(
    ("series", "verdict", "ends_in_error"),
    [
        (Series(4, undecided=3, has_violation=True, has_error=True, is_incomplete=True), "invalid", False),
        (Series(100, undecided=1, has_error=True), "unknown", True),
        (Series(100, is_incomplete=True), "unknown", False),
        (Series(0), "unknown", False),
        (Series(5, undecided=3), "unknown", False),
        (Series(4, undecided=2), "valid", False),
    ],
)
def test_the_first_rule_that_fits_applies(series, verdict, ends_in_error):
    assert (series.verdict, series.ends_in_error) == (verdict, ends_in_error)
    assert bool(series.why_unknown) == (verdict == "unknown")


@pytest.mark.parametrize(("raised", "of_a_hunt"), [(False, "valid"), (True, "unknown")])
def test_a_hunt_tolerates_a_mishap_of_the_machine_and_a_campaign_does_not(raised, of_a_hunt):
    findings = findings_of(valid(), valid(), Outcome(Plan(), failed="it went wrong", raised=raised))
    assert hunt_series(findings).verdict == of_a_hunt
    assert campaign_series(findings).ends_in_error


def test_a_campaign_without_a_run_is_no_pass():
    with pytest.raises(AssertionError, match="no run was made"):
        Findings().check()


def test_caveats_that_differ_only_in_a_measurement_are_one():
    caveats = Counter()
    for text in ("m1 syncs in 120 ms", "m2 syncs in 120 ms", "m1 syncs in 1,300.5 ms"):
        add_caveats(caveats, {text: 1})
    assert brief_caveats(caveats) == ["m1 syncs in 120 ms (in 2 runs)", "m2 syncs in 120 ms (in 1 run)"]


def test_missed_faults_share_a_clause_and_hide_no_other_caveat():
    caveats = Counter({f"kill was never injected: {member} is not running": 9 for member in ("m1", "m2")})
    caveats.update({"cut was never injected: it is late": 7, "a": 1, "b": 4, "c": 3, "d": 2})
    assert brief_caveats(caveats) == [
        *("b (in 4 runs)", "c (in 3 runs)", "d (in 2 runs)", "1 more caveat"),
        "planned but never injected: kill in 18 runs, cut in 7 runs",
    ]


@pytest.mark.parametrize(
    ("states", "words"),
    [
        (["held"], "the history is linearizable"),
        (["held"] * 3, "all 3 histories are linearizable"),
        (["not tested"], "linearizability was not tested"),
        (["held", "not tested"], "1 of 2 histories is linearizable, and the rest were not tested for that"),
        (["held", "held in part"], "both histories are linearizable, but 1 of them by the values alone"),
        (["held", "violated"], "1 of 2 histories is not linearizable"),
        (["accepted"], "the history is not linearizable, as --known or the profile accepts"),
        (["held", "known bug"], f"1 of 2 histories is not linearizable, by a known bug of etcd: {STALE_TXN}"),
        (
            ["held", "violated", "known bug"],
            f"2 of 3 histories are not linearizable, 1 of them by a known bug of etcd: {STALE_TXN}",
        ),
    ],
)
def test_the_last_line_says_whether_the_histories_are_linearizable(states, words):
    bugs = {"known bug": ("compare-only txn",)}
    runs = (
        valid(properties=(("linearizability", state),), linearizability_bugs=bugs.get(state, ()))
        for state in states
    )
    assert summary.verdict_clauses(findings_of(*runs)) == [words]


def test_a_known_bug_has_its_link_if_there_is_one():
    assert [*map(summary.titled, ("etcd#22209", "compare-only txn"))] == [KEYS_ONLY, STALE_TXN]


def test_a_guarantee_is_unjudged_only_if_no_run_has_judged_it():
    def run(check, **guarantees):
        result = CheckResult(check, Verdict.VALID, "", {"guarantees": guarantees})
        return valid(guarantees=guarantees_of([result]))

    findings = findings_of(
        run("watch", ordered={"judged": 3}, unique={"judged": 0}, atomic={"judged": 0, "excused": 5}),
        run("watch", ordered={"judged": 0}, unique={"judged": 0, "violations": 1}),
        run("mine:Check", kept={"judged": 0}),
    )
    unjudged = findings.properties.unjudged()
    assert unjudged[0] == "mine:Check.kept"
    assert {"watch.atomic", "lock.exclusion"} <= {*unjudged}
    assert not {"watch.ordered", "watch.unique", "application.fenced"} & {*unjudged}


@pytest.mark.integration
def test_a_run_whose_step_trips_over_a_stale_read_fails_the_hunt_and_its_recheck(monkeypatch, capsys):
    plans = session._plans
    monkeypatch.setattr(session, "_plans", lambda *given: islice(plans(*given), 4))
    stale = f"--target simulated --workload {__name__}:Orders --mutant stale-reads --faults none {LIGHT}"
    assert call(f"hunt {stale} --first 1012 --jobs 1 --no-shrink".split()) == 1
    *lines, verdict = capsys.readouterr().out.splitlines()
    assert verdict.startswith("INVALID: 4 runs, 1 new finding")
    assert "1 of 4 histories is not linearizable; the run also had an exception" in verdict
    assert any(line.endswith("--seed 1014") for line in lines)
    assert call(f"run {stale} --seed 1014 --out stale".split()) == 1
    capsys.readouterr()
    assert call(["recheck", "stale"]) == 1
    assert capsys.readouterr().out.splitlines()[-1].startswith("INVALID: stale ")


@pytest.mark.integration
def test_many_seeds_keep_the_caveat_of_one(tmp_path, capsys):
    (tmp_path / "refused.toml").write_text(REFUSED_KILL)
    simulate = f"simulate --plan refused.toml --workload register {LIGHT}".split()
    caveat = "kill (f2) was never injected: m1 is held by another fault"
    assert call([*simulate, "--seed", "7"]) == 0
    assert caveat in capsys.readouterr().out.splitlines()[-1]
    many = [*simulate, "--first", "7", "--seeds", "2", "--jobs", "1"]
    assert call(many) == 0
    verdict = capsys.readouterr().out.splitlines()[-1]
    assert verdict == f"VALID: nothing found; both histories are linearizable; {caveat} (in 2 runs)"
    assert call([*many, "--json"]) == 0
    result = json.loads(capsys.readouterr().out)
    assert (result["caveats"], result["tested"]) == ({caveat: 2}, "simulated (3.7.4)")
    assert "lock.exclusion" in result["unjudged_guarantees"]
    assert "etcd.reads" not in result["unjudged_guarantees"]


@pytest.mark.integration
def test_an_interrupted_hunt_is_unknown_in_the_terminal_and_on_its_page(tmp_path, monkeypatch, capsys):
    def note_and_interrupt(directory, outcome, note=HuntDirectory.note):
        note(directory, outcome)
        if len(directory.outcomes) == 1:
            signal.raise_signal(signal.SIGINT)

    monkeypatch.setattr(HuntDirectory, "note", note_and_interrupt)
    hunt = f"hunt --target simulated --workload register --faults none {LIGHT} --first 1 --jobs 1 --out hunt"
    assert call(hunt.split()) == 3
    verdict = capsys.readouterr().out.splitlines()[-1]
    assert verdict.startswith("UNKNOWN: ")
    assert "the search was cut short" in verdict
    page = (tmp_path / "hunt/index.html").read_text()
    assert '<p class="lead"><span class="chip unknown' in page
    assert "<b>1</b> <span>valid</span>" in page
