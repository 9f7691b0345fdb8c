"""The result for each property: what earns a "held", who decides, and that every reader gets the same."""

import json
import tarfile
from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest
from gauntlet.checkers import Check, CheckResult
from gauntlet.checkers.by_property import OF_THE_RUN, is_users_own, property_of
from gauntlet.checkers.codes import Code
from gauntlet.checkers.properties import APPLICATION, MEANINGS, Property
from gauntlet.checkers.registry import CHECKERS
from gauntlet.harness.analysis.cluster_checks import MEMBER_CHECKS
from gauntlet.harness.analysis.many_runs_verdict import brief_caveats
from gauntlet.harness.analysis.property_verdicts import derive
from gauntlet.harness.cli import call
from gauntlet.harness.cli.terminal.result import headline
from gauntlet.harness.hunt.property_result_counts import PropertyCounts, linearizability_bugs
from gauntlet.harness.hunt.simulate import campaign
from gauntlet.harness.plan import SIMULATED, PlanError
from gauntlet.harness.records.property_results import UNREQUIRED
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import WentThrough, results_of
from gauntlet.harness.run import summary_of
from gauntlet.harness.settings.options import OPTIONS
from gauntlet.harness.testing import ClusterUnderTest, Settings, run_once
from gauntlet.workloads.register import Register
from porcupine.search import Verdict

SAVED = Path(__file__).parent / "saved"
STALE = {"mutant": "stale-reads", "faults": "isolate", "duration": 2, "rate": 10}


def run(folder, **changes):
    usual = {"workload": "register", "faults": "none", "duration": 1, "rate": 40, "seed": 1}
    return run_once(Settings(SIMULATED.changed(usual | changes)), folder)


def states(result):
    return {name: found.state for name, found in result.properties.items()}


def test_every_code_and_every_built_in_check_has_a_property():
    assert {code.violates for code in Code} == {*Property, APPLICATION}
    for name in {*CHECKERS, *MEMBER_CHECKS} - {*OF_THE_RUN}:
        assert not is_users_own(name)
        assert {property_of(name, code.id) for code in Code} == {*Property, APPLICATION}
    assert MEANINGS.keys() == {*Property}
    assert ", ".join(Property) in OPTIONS["require"].help


def passed(name, **details):
    return CheckResult(name, Verdict.VALID, "fine", details)


def failed(name, code):
    finding = {"code": code.id, "label": str(code), "text": "wrong", "brief": "wrong", "operations": [7]}
    return CheckResult(name, Verdict.INVALID, "wrong", {"findings": [finding]}, finding)


def suppressed(name, code, cause):
    met = {"times": 1, "first": {"code": code.id, "text": "wrong"}, "codes": {code.id: 1}, "responses": [7]}
    return passed(name, known_bugs={cause: met})


GAVE_UP = CheckResult("by-values", Verdict.UNKNOWN, "not decided", {"undecided": "budget"}, exercised=False)


@pytest.mark.parametrize("name", Property)
def test_a_code_breaks_its_property_and_no_other(name):
    for code in (code for code in Code if code.violates == name):
        for check, state in (
            (failed("cluster", code), "violated"),
            (suppressed("cluster", code, code.id), "accepted"),
            (suppressed("cluster", code, "etcd#22209"), "known bug"),
        ):
            properties = derive([passed("etcd"), passed("by-values"), check])
            assert [each for each, found in properties.items() if found.state == state] == [name], code


@pytest.mark.parametrize(
    ("by_values", "by_revisions", "state", "words"),
    [
        (passed("by-values"), passed("etcd"), "held", "the history is linearizable"),
        (GAVE_UP, passed("etcd"), "held", "the history is linearizable"),
        (
            passed("by-values"),
            failed("etcd", Code.STALE_RESPONSE),
            "held",
            "some responses are not (#7 in the history)",
        ),
        (
            passed("by-values"),
            failed("etcd", Code.RANGE_WRONG_COUNT),
            "held",
            "wrong fields or errors (#7 in the history)",
        ),
        (
            passed("by-values"),
            suppressed("etcd", Code.STALE_RESPONSE, "stale-response"),
            "held",
            "are not (#7 in the history)",
        ),
        (passed("by-values"), CheckResult("etcd", Verdict.UNKNOWN, "not proven"), "held", "are not proven"),
        (GAVE_UP, failed("etcd", Code.STALE_RESPONSE), "not tested", "the values alone do not decide"),
        (failed("by-values", Code.VALUES_NOT_LINEARIZABLE), passed("etcd"), "violated", "not linearizable"),
        (
            GAVE_UP,
            suppressed("etcd", Code.STALE_RESPONSE, "compare-only txn"),
            "known bug",
            "stale state)",
        ),
    ],
)
def test_only_two_checks_without_an_objection_give_a_plain_yes(by_values, by_revisions, state, words):
    found = derive([by_revisions, by_values])["linearizability"]
    assert found.state == state
    assert words in found.summary
    assert found.held == (words == "the history is linearizable")


@pytest.mark.parametrize(
    ("went_through", "durability", "availability"),
    [
        (WentThrough(), "no member was killed", "no failover happened"),
        (WentThrough(crashes=None), "no crash was seen", "no failover happened"),
        (WentThrough(failovers=1, crashes=2), "through 2 crashes of members", "through 1 failover"),
    ],
)
def test_durability_needs_a_crash_and_availability_a_failover(went_through, durability, availability):
    found = derive([passed(name) for name in ("etcd", "by-values", "members")], went_through)
    assert (found["durability"].summary, found["availability"].summary) == (durability, availability)
    assert found["durability"].held == found["availability"].held == bool(went_through.failovers)


@pytest.mark.parametrize(("writes_first", "state"), [(True, "held"), (False, "not tested")])
def test_durability_needs_a_write_before_the_crash(writes_first, state):
    went_through = WentThrough(crashes=1, writes_before_a_crash=int(writes_first))
    assert derive([passed("etcd"), passed("by-values")], went_through)["durability"].state == state


def test_the_application_is_a_property_only_if_something_was_checked_or_asked_for():
    idle = CheckResult(APPLICATION, Verdict.VALID, "nothing to check", exercised=False)
    assert APPLICATION not in derive([idle])
    assert derive([idle], required=[APPLICATION])[APPLICATION].state == "not tested"
    violated = replace(failed(APPLICATION, Code.VERIFY_FAILED), exercised=False)
    assert derive([violated])[APPLICATION].state == "violated"


def test_permissions_are_tested_only_by_a_request_that_lacks_one():
    judged = {"denied": {"judged": 3}}
    for calls_of_users, refused, state in ((0, 0, "not tested"), (9, 0, "not tested"), (9, 1, "held")):
        auth = passed("auth", guarantees=judged, calls_of_users=calls_of_users, refused=refused)
        assert derive([auth], WentThrough())["administration"].state == state


def test_durability_does_not_hold_beside_wrong_values():
    checks = [passed("etcd"), failed("by-values", Code.VALUES_NOT_LINEARIZABLE)]
    assert derive(checks, WentThrough(crashes=3))["durability"].state == "not tested"


@pytest.mark.parametrize(
    "spoiler",
    [
        CheckResult("stats", Verdict.UNKNOWN, "no write succeeded"),
        suppressed("hashes", Code.MEMBERS_DIFFER, "etcd#18667"),
    ],
)
def test_nothing_holds_in_a_run_that_proves_nothing(spoiler):
    checks = [passed(name) for name in ("etcd", "by-values", "watch", "lease", "responses", "members")]
    found = derive([*checks, spoiler], WentThrough(failovers=1, crashes=1))
    assert "held" not in {result.state for result in found.values()}


def test_a_run_saves_what_it_has_tested(tmp_path):
    result = run(tmp_path, workload="mixed", faults="kill", clients=12, duration=4, rate=30)
    assert {name for name, state in states(result).items() if state != "held"} == {"administration"}
    saved = json.loads(result.directory.results_file.read_text())["properties"]
    assert result.record.went_through.writes_before_a_crash > 0
    assert saved["administration"]["summary"].startswith("no permission checks")
    assert headline(result) == "VALID: the history is linearizable, and no guarantee was violated"


@pytest.mark.parametrize(
    ("require", "exit_code"), [((), 1), (("linearizability",), 1), (("watches",), 0), (("durability",), 2)]
)
def test_only_the_required_properties_decide(tmp_path, capsys, require, exit_code):
    result = run(tmp_path, **STALE, require=require)
    assert (result.exit_code, states(result)["linearizability"]) == (exit_code, "violated")
    if exit_code != 1:
        assert "violated, but not required: linearizability, revisions" in headline(result)
        assert [label for label, _ in summary_of(result).setting][:2] == ["tested", "faults"], "not survived"
    path = str(result.directory.path)
    of_the_history = 0 if exit_code == 2 else exit_code  # which cannot test durability
    assert call(["check", path]) == of_the_history
    assert (
        call(["check", path, "--verify-certificate", str(result.directory.certificate_file)])
        == of_the_history
    )
    assert "the history is linearizable" not in capsys.readouterr().out
    assert call(["recheck", path, "--require", "revisions,watches"]) == 1


def test_an_unknown_property_is_refused_with_the_one_that_was_meant(tmp_path):
    with pytest.raises(PlanError, match="did you mean leases"):
        run(tmp_path, require=["locks"])
    assert call(["recheck", str(run(tmp_path, nodes=1).directory.path), "--require", "speed"]) == 3


class Never(Check):
    """Nothing passes."""

    promises = ("nothing",)

    def judge(self, run, tally):
        tally.accuse("nothing", Code.STALE_RESPONSE, "It is wrong.", run.history[0])


def test_a_users_check_is_a_property_of_its_own(tmp_path):
    name = f"{Never.__module__}:Never"
    result = run(tmp_path, nodes=1, checks=[Never])
    assert (result.exit_code, states(result)[name], states(result)["revisions"]) == (1, "violated", "held")
    assert run(tmp_path, nodes=1, checks=[Never], require=["linearizability"]).exit_code == 0
    assert run(tmp_path, nodes=1, checks=[Never], require=[name]).exit_code == 1


class OnlyWatched(Register):
    checks = ("watch",)


def test_a_workload_that_does_not_ask_for_an_order_is_told_and_still_passes(tmp_path):
    stale = STALE | {"workload": OnlyWatched, "duration": 4, "rate": 20, "known": ["revision-went-back"]}
    result = run(tmp_path, **stale)
    assert (result.exit_code, states(result)["linearizability"]) == (0, "violated")
    assert headline(result).startswith("VALID: the values are not linearizable")
    assert run(tmp_path, **stale, require=["linearizability"]).exit_code == 1


def test_a_long_run_needs_a_required_property_in_one_epoch_only(tmp_path):
    long = {"duration": 8, "epoch": 4, "rate": 5, "unattended": False, "require": ["availability"]}
    result = run(tmp_path, faults="isolate", **long)
    assert (result.exit_code, states(result)["availability"]) == (0, "held")
    assert len(result.record.epochs) > 1
    result = run(tmp_path, **long)
    assert (
        result.record.undecided.reason == "availability is required, but was not tested: no failover happened"
    )


def test_check_gives_a_long_run_the_properties_of_all_its_epochs(tmp_path, capsys):
    long = {"duration": 8, "epoch": 4, "unattended": False, "require": ["watches"]}
    result = run(tmp_path, **(STALE | long))
    of_epochs = [results_of(epoch).properties["revisions"].state for epoch in result.directory.epochs()]
    assert of_epochs.count("violated") > 1
    assert call(["check", str(result.directory.path), "--json"]) == 0
    checked = json.loads(capsys.readouterr().out)["properties"]
    assert checked["revisions"]["violations"] == result.properties["revisions"].violations


def test_many_runs_name_each_unrequired_property_once():
    caveats = Counter({f"{UNREQUIRED}revisions, watches": 2, f"{UNREQUIRED}watches": 1})
    assert brief_caveats(caveats) == [f"{UNREQUIRED}watches (in 3 runs), revisions (in 2 runs)"]


@pytest.mark.integration
def test_a_search_reports_every_property_and_finds_only_what_is_required():
    plan = SIMULATED.changed({"workload": "register", **STALE})
    found = campaign(plan, [1], jobs=1, shrink=False)
    assert len(found.counting) == 1
    unrequired = campaign(plan.changed({"require": ["watches"]}), [1], jobs=1, shrink=False)
    assert not unrequired.counting
    assert (
        found.properties.state("linearizability")
        == unrequired.properties.state("linearizability")
        == "violated"
    )


def test_over_many_runs_the_gravest_state_stands_and_one_test_is_enough():
    counts = PropertyCounts()
    counts.add([("linearizability", "held"), ("leases", "held in part"), ("durability", "not tested")])
    counts.add([("linearizability", "held in part"), ("leases", "held"), ("durability", "known bug")])
    assert list(counts.lines()) == [
        "broken by known bugs: durability (1 run)",
        "held: leases",
        "held in part: linearizability",
    ]


@pytest.fixture
def on_etcd(tmp_path):
    """A run of etcd 3.7.4 that met its stale txn without operations, and its wrong lease in keys_only."""
    with tarfile.open(SAVED / "stale-txn-on-etcd.tar.xz") as archive:
        archive.extractall(tmp_path)
    return tmp_path


@pytest.mark.parametrize(
    "command", ["recheck {}", "check {}", "check {0} --verify-certificate {0}/certificate.jsonl"]
)
def test_a_known_bug_that_breaks_linearizability_is_named_with_its_response(on_etcd, capsys, command):
    assert call(command.format(on_etcd).split()) == 0
    printed = capsys.readouterr().out
    [verdict] = (line for line in printed.splitlines() if line.startswith("VALID"))
    assert "not linearizable, because of a known bug of etcd (a txn without operations reads stale" in verdict
    assert "it broke linearizability and revisions once (#507 in the history)" in printed


def test_a_known_bug_in_a_field_leaves_the_history_linearizable(on_etcd, capsys):
    history = on_etcd / "history.jsonl"
    lines = [json.loads(line) for line in history.read_text().splitlines()]
    [stale] = (line for line in lines if line["id"] == 507)
    del stale["response"]
    stale.update(outcome="unknown", error={"code": "DEADLINE_EXCEEDED", "message": "timeout"})
    history.write_text("".join(json.dumps(line) + "\n" for line in lines))
    assert call(["recheck", str(on_etcd)]) == 0
    said = "VALID: the history is linearizable; only a known bug of etcd was found"
    assert capsys.readouterr().out.splitlines()[-1] == said
    assert "etcd#22209" in (on_etcd / "certificate.jsonl").read_text()


def test_a_search_keeps_only_the_known_bug_that_broke_linearizability(on_etcd):
    assert call(["recheck", str(on_etcd)]) == 0
    properties = results_of(RunDirectory(on_etcd)).properties
    assert properties["exactness"].known_bugs
    assert linearizability_bugs(properties) == ("compare-only txn",)


def test_a_cluster_that_has_been_used_holds_values_that_this_run_did_not_write(tmp_path):
    plan = SIMULATED.changed(
        {"workload": "register", "faults": "none", "duration": 1, "rate": 40, "nodes": 1}
    )
    with ClusterUnderTest(Settings(plan), tmp_path) as cluster:
        for result in (cluster.run(shared=False), cluster.run(shared=False)):
            assert (result.exit_code, result.properties["linearizability"].held) == (0, True)
