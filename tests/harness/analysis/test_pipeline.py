"""Every check goes through one pipeline: known bugs, time budget, exceptions."""

import asyncio
import shutil
import threading
import time
from dataclasses import replace

import pytest
from gauntlet.checkers import Check, Finding, Run
from gauntlet.checkers.check import of_class
from gauntlet.checkers.codes import Code
from gauntlet.checkers.registry import CHECKERS, apply
from gauntlet.harness.analysis.check_budget import limit
from gauntlet.harness.analysis.cluster_checks import MEMBER_CHECKS
from gauntlet.harness.analysis.load_run_directory import read_run
from gauntlet.harness.known_bugs.matching import affecting, recognise
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import RunDirectory, RunDirectoryError
from gauntlet.harness.run import conclude, record
from porcupine import Verdict
from porcupine.history import Operation, Outcome


@pytest.fixture(scope="module")
def broken(tmp_path_factory):
    plan = Plan("simulated", "lost-apply", faults="none", duration=2.0, rate=60.0, seed=2)
    return asyncio.run(record(plan, tmp_path_factory.mktemp("pipeline") / "run"))


class Complains(Check):
    promises = ("nothing",)

    def judge(self, run, tally):
        tally.saw("nothing")
        tally.accuse("nothing", "complaint", "It complains.")


def test_known_bugs_apply_to_every_check(broken):
    whole = read_run(broken)
    cases = [(check, whole) for check in (*CHECKERS.values(), of_class("own", Complains))]
    for name, call, response in [
        ("set", "read", frozenset({1})),
        ("counter", "read", 1),
        ("queue", "dequeue", 1),
    ]:
        wrong = Operation(1, (call,), 0, 1, response=response, outcome=Outcome.OK)
        cases.append((CHECKERS[name], Run(objects=[wrong])))
    failing = [(check, run) for check, run in cases if apply(check, run).verdict is Verdict.INVALID]
    assert {check.name for check, _ in failing} >= {"etcd", "txn", "set", "counter", "queue", "own"}
    for check, run in failing:
        result = apply(check, replace(run, known=lambda finding, operations: "the bug"))
        assert result.verdict is not Verdict.INVALID
        assert "known bugs found: the bug" in result.summary
        assert result.known_bugs["the bug"]["code"]


def test_known_bugs_match_codes_and_not_labels():
    name, code = recognise(affecting(["3.7.4"])), Code.LEFTOVER_OF_CANCELLED_WATCH
    assert name(Finding("ended", "any other words", "", code=code.id), ()) == "watch ID used again"
    assert name(Finding("ended", code.value, ""), ()) is None


@pytest.mark.parametrize(
    ("name", "error"), [("cluster", KeyError), ("stats", ValueError), ("faults", asyncio.CancelledError)]
)
def test_an_exception_costs_only_its_own_check(broken, monkeypatch, name, error):
    def fails(*_arguments):
        raise error("boom")

    table = CHECKERS if name in CHECKERS else MEMBER_CHECKS
    monkeypatch.setitem(table, name, replace(table[name], body=fails))
    result = conclude(broken)
    (failed,) = [each for each in result.record.checks if each.name == name]
    assert (result.verdict, failed.verdict) == (Verdict.INVALID, Verdict.UNKNOWN)
    assert f"the check failed: {error.__name__}" in broken.report_file.read_text()


def test_what_cannot_be_stored_is_the_failure_of_its_check():
    class Odd(Complains):
        def judge(self, run, tally):
            tally.fail(Finding("nothing", "odd", "Odd.", [{"it": object()}]))

    assert "the check failed: TypeError" in apply(of_class("odd", Odd), Run()).summary


@pytest.mark.parametrize("in_a_thread", [False, True])
def test_a_check_that_never_ends_is_stopped(in_a_thread):
    stopped = threading.Event()

    class Spins(Complains):
        def judge(self, run, tally):
            try:
                while True:
                    tally.saw("nothing")
                    time.sleep(0.001)  # stands for work, without its CPU
            finally:
                stopped.set()

    limit(run := Run(), 0.01)
    check = of_class("spins", Spins)
    result = asyncio.run(asyncio.to_thread(apply, check, run)) if in_a_thread else apply(check, run)
    assert (result.verdict, result.summary) == (Verdict.UNKNOWN, "not decided within 0.01 s")
    assert stopped.wait(30)


def test_a_record_of_the_wrong_shape_is_named(broken, tmp_path):
    copy = RunDirectory(shutil.copytree(broken.path, tmp_path / "run"))
    copy.write_members({**copy.read_members(), "died": [{"error": 7}]})
    with pytest.raises(RunDirectoryError, match=r"members.json is damaged: .*died\[0\].error"):
        conclude(copy)
