"""The advice for a run that proves nothing follows from the cause, and following it helps."""

import re

import pytest
from gauntlet.checkers.facts import Facts
from gauntlet.checkers.verdict import CheckResult, UnknownCause
from gauntlet.harness.analysis.cluster_facts_for_checks import Cluster
from gauntlet.harness.analysis.undecided import add_untested, why_undecided
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.property_results import PropertyResult, State
from gauntlet.harness.records.schema import Account, Incident, Machine, Members, Results, WentThrough
from gauntlet.harness.settings.options import OPTIONS
from gauntlet.harness.testing import Settings, run_once
from gauntlet.workloads.register import Register
from porcupine.search import Verdict


@pytest.mark.parametrize(("budget", "is_for_space"), [(1 << 20, False), (5000, True)])
def test_a_cluster_that_is_short_of_space_is_not_called_disposable(budget, is_for_space):
    account = Account("/p", budget, budget, True, {"KV/Put exceeds the write budget": 1}, "")
    cluster = Cluster(Members(guard=account), [], {}, False, {})
    guard = CheckResult("guard", Verdict.UNKNOWN, "requests were not sent")
    said = str(why_undecided([guard], Plan(write_budget=1), Facts(), cluster))
    assert ("quota" in said, "--disposable" in said) == (is_for_space, not is_for_space)


def unknown(name, cause=None, summary="why", **details):
    return CheckResult(name, Verdict.UNKNOWN, summary, details | (cause.details if cause else {}))


def advice_for(check, members=None, calls=10_000, epoch_seconds=0.0, **plan):
    checked = {"stats": CheckResult("stats", Verdict.VALID, "", {"operations": calls})}
    cluster = Cluster(members or Members(), [], {}, False, checked, epoch_seconds=epoch_seconds)
    return why_undecided([check], Plan(**plan), Facts(), cluster).advice


def options_in(advice):
    return re.findall(r"--[a-z-]+ [\w.]+", " ".join(advice))


BUSY = {"end": Machine(2, [13.0])}


@pytest.mark.parametrize(
    ("name", "cause", "plan", "options"),
    [
        ("stats", UnknownCause.TOO_FEW_CALLS, {"rate": 5, "calls": 356}, ["--rate 20", "--duration 80"]),
        ("stats", UnknownCause.TOO_FEW_CALLS, {"rate": 0.1, "calls": 50}, ["--rate 15", "--duration 3000"]),
        ("stats", UnknownCause.TOO_FEW_CALLS, {"duration": 1, "calls": 300}, ["--duration 4"]),
        ("stats", UnknownCause.TOO_FEW_CALLS, {"scripted": True}, []),
        ("stats", UnknownCause.CALLS_TIMED_OUT, {}, ["--timeout 3", "--rate 250"]),
        ("stats", UnknownCause.CALLS_TIMED_OUT, {"calls": 30}, ["--timeout 3"]),
        ("stats", UnknownCause.CALLS_TIMED_OUT, {"timeout": 0.01}, ["--timeout 1.5"]),
        ("stats", UnknownCause.CALLS_TIMED_OUT, {"standing": True, "workload": "none"}, []),
        ("stats", UnknownCause.STORE_UNAVAILABLE, {}, []),
        ("stats", UnknownCause.ONE_MEMBER_FAILS, {}, []),
        ("stats", UnknownCause.HISTORY_TOO_LARGE, {}, ["--duration 10"]),
        ("etcd", UnknownCause.HISTORY_TOO_LARGE, {"epoch_seconds": 60}, ["--epoch 30"]),
        ("etcd", UnknownCause.INDETERMINATE_WRITES, {}, ["--timeout 3"]),
        ("txn", UnknownCause.TOO_MANY_ORDERS, {}, ["--clients 15", "--keys 16"]),
        ("liveness", UnknownCause.MAYBE_ONLY_SLOW, {}, []),
    ],
)
def test_each_cause_gets_only_the_options_that_act_on_it(name, cause, plan, options):
    assert options_in(advice_for(unknown(name, cause), **plan)) == options


@pytest.mark.parametrize(
    "name", ["stats", "members", "faults", "hashes", "liveness", "logs", "lease", "mine"]
)
def test_without_a_known_cause_there_is_no_advice_whatever_the_words(name):
    check = unknown(name, summary="only 1 of 10 operations succeeded; not decided within 3 s")
    assert advice_for(check, Members(machine=BUSY)) == []


@pytest.mark.parametrize("cause", [UnknownCause.TOO_FEW_CALLS, UnknownCause.CALLS_REFUSED])
def test_a_busy_machine_is_not_blamed_for_what_it_cannot_cause(cause):
    assert "quieter" not in str(advice_for(unknown("stats", cause), Members(machine=BUSY)))


def test_a_member_that_does_not_serve_gets_no_longer_run():
    members = Members(unhealthy=Incident("m2 does not serve"), unserved_member="m2", machine=BUSY)
    advice = advice_for(unknown("members"), members)
    assert "the log of m2" in advice[0]
    assert "quieter machine" in advice[1]
    assert options_in(advice) == ["--serve-timeout 120"]


@pytest.mark.parametrize(
    ("bug", "versions", "fix"),
    [
        ("users read during a snapshot", ("3.7.4",), None),
        ("update of a removed member", ("3.5.16",), "3.5.31"),
        ("update of a removed member", ("3.5.16", "3.6.0"), "3.6.1"),
        ("update of a removed member", ("3.5.16", "3.6.17"), "3.5.31"),
    ],
)
def test_after_a_crash_from_a_known_bug_a_release_is_advised_only_if_it_has_the_fix(bug, versions, fix):
    logs = CheckResult("logs", Verdict.VALID, "", {"known_bugs": {bug: {"times": 1, "first": {}}}})
    cluster = Cluster(Members(died=[Incident("m2 died with exit code 2")]), [], {}, False, {"logs": logs})
    advice = why_undecided([unknown("members")], Plan(), Facts(etcd_versions=versions), cluster).advice
    assert advice[0] == "another seed"
    assert advice[1:] == ([f"etcd {fix}, which has fixed {bug}"] if fix else [])


@pytest.mark.parametrize(
    ("name", "plan", "words"),
    [
        ("durability", {"target": "endpoints:127.0.0.1:1"}, "--shell"),
        ("durability", {"scripted": True}, 'cluster.fault("kill", "leader")'),
        ("availability", {"nodes": 1}, "--nodes 3"),
        ("watches", {"scripted": True}, 'scenario(workload="watch")'),
        ("watches", {}, "--workload watch"),
        ("watches", {"calls": "KV/Put"}, "without --calls"),
        ("watches", {"workload": "watch"}, "--duration 80"),
        ("administration", {"target": "endpoints:127.0.0.1:1"}, "--disposable"),
    ],
)
def test_the_remedy_for_an_untested_property_fits_the_run(name, plan, words):
    properties = {name: PropertyResult(State.NOT_TESTED, "it lacked something")}
    results = Results(Verdict.VALID, 0, went_through=WentThrough(), properties=properties)
    add_untested(results, Plan(require=(name,), **plan), Facts(managed="target" not in plan), Members())
    assert words in results.undecided.advice[0]


SMALL = Plan(target="simulated", workload="register", faults="none", duration=2, rate=40, clients=1, seed=1)


def followed(plan, advice):
    """Returns the plan with the options that one piece of advice names."""
    changes = {}
    for option, value in map(str.split, options_in([advice])):
        [name] = [name for name, known in OPTIONS.items() if option in known.usage.split()]
        changes[name] = type(getattr(Plan(), name))(value)
    assert changes, advice
    return plan.changed(changes)


def assert_each_advice_helps(plan, folder):
    """Returns the reason why the plan's own run is unknown."""
    result = run_once(Settings(plan), folder)
    assert result.verdict is Verdict.UNKNOWN
    assert result.record.undecided.advice
    for advice in result.record.undecided.advice:
        again = run_once(Settings(followed(plan, advice)), folder)
        assert again.verdict is Verdict.VALID, f"{advice}: {again.describe()}"
    return result.record.undecided.reason


@pytest.mark.integration
def test_too_few_calls_get_more_calls(tmp_path):
    reason = assert_each_advice_helps(Plan(target="simulated", rate=5, faults="none", seed=1), tmp_path)
    assert re.fullmatch(r"the run made only \d+ operations, too few to come to \w+/\w+.*", reason)


@pytest.mark.parametrize("changes", [{"rate": 0.1}, {"timeout": 0.0001}], ids=str)
def test_following_the_advice_gives_a_pass(changes, tmp_path):
    assert_each_advice_helps(SMALL.changed(changes | {"nodes": 1, "duration": 1}), tmp_path)


@pytest.mark.parametrize("name", ["durability", "availability", "leases", "administration"])
def test_following_the_advice_tests_a_required_property(name, tmp_path):
    nodes = 3 if name == "availability" else 1
    plan = SMALL.changed({"require": [name], "nodes": nodes, "unattended": True, "duration": 2, "rate": 20})
    assert assert_each_advice_helps(plan, tmp_path).startswith(f"{name} is required, but was not tested")


class NeedsALease(Register):
    needs = ("Lease/LeaseGrant",)


def test_a_call_that_no_step_makes_gets_no_higher_rate(tmp_path):
    undecided = run_once(
        Settings(SMALL.changed({"workload": NeedsALease, "rate": 150, "nodes": 1})), tmp_path
    ).record.undecided
    assert undecided.reason.startswith("no Lease/LeaseGrant succeeded")
    assert undecided.advice == ["a step in the workload that makes the missing call"]
