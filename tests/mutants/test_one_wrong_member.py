"""One member of three keeps giving an error, or forgets a change. The run must fail, and name that member.

The cases are generated from the API's RPCs and errors. CI takes a few of them, and the nightly tier the rest.
"""

import os
import re

import pytest
from gauntlet.api import errors
from gauntlet.checkers.responses.errors import CAUSES
from gauntlet.harness.testing import Plan, Settings, run_once
from gauntlet.workloads.client import PATHS
from mutants.every_call import CULPRIT, EveryCall, keep_refusing
from mutants.forgetful import CHANGES, Forgetful, forget

SERVICES = ("KV", "Watch", "Lease", "Lock", "Election", "Cluster", "Maintenance", "Auth")
CANNOT_BE_TRIED = {"Auth/AuthDisable": "no request for it leaves a cluster with authentication as it was"}
RPCS = [rpc for rpc in PATHS if rpc.startswith(SERVICES) and rpc not in CANNOT_BE_TRIED]
RECOVERIES = {
    "restart": 'name = "restart"\nseconds = 0.1',
    "snapshot": 'name = "snapshot-recovery"\nseconds = 1\nby = "cut"\ncompact = "no"\nmore_entries = 1',
}
IN_CI = {
    "KV/Compact: too many requests",
    "Cluster/MemberAdd: unhealthy cluster",
    "Auth/UserGet: user name not found",
    "Lease/LeaseRevoke: requested lease not found",
    "new password at a restart",
    "update of a member at a snapshot",
}


def case(name, *values):
    return pytest.param(*values, id=name, marks=() if name in IN_CI else pytest.mark.nightly)


def refusals():
    """An error that many RPCs of a service may get goes to one of them, in turn, or to all with
    GAUNTLET_CAMPAIGN=1. The others, and those that the audit's own requests expect, go to every RPC."""
    for number, error in enumerate(errors.KNOWN):
        text = error.message.rpartition(": ")[2]
        pattern = CAUSES[text][0] if text in CAUSES else ""
        for service in SERVICES:
            rpcs = [rpc for rpc in RPCS if rpc.startswith(f"{service}/") and re.match(pattern, rpc)]
            is_special = pattern and len(rpcs) <= 3
            is_expected = service in ("Auth", "Cluster") and text.endswith(
                ("not found", "is empty", "exists")
            )
            for rpc in rpcs:
                is_its_turn = rpc == rpcs[number % len(rpcs)] or os.environ.get("GAUNTLET_CAMPAIGN")
                if is_special or is_expected or is_its_turn or f"{rpc}: {text}" in IN_CI:
                    yield case(f"{rpc}: {text}", rpc, error)


@pytest.fixture
def run(tmp_path):
    def run(workload, recovery, quiet, duration):
        plan_file = tmp_path / "plan.toml"
        fault = f'[[phase.fault]]\nmembers = ["{CULPRIT}"]\n{RECOVERIES[recovery]}'
        plan_file.write_text(f"[[phase]]\nquiet = {quiet}\n{fault}\n")
        plan = Plan(
            "simulated",
            workload=f"{workload.__module__}:{workload.__name__}",
            phases=str(plan_file),
            duration=duration,
            clients=1,
            rate=30,
            seed=1,
            unattended=True,
        )
        return run_once(Settings(plan), tmp_path)

    return run


def assert_blamed(result):
    assert result.verdict == "invalid", result.describe()
    assert result.diagnosis.member == CULPRIT, result.describe()
    assert CULPRIT in result.record.explanation["headline"]


@pytest.mark.integration
@pytest.mark.parametrize(("rpc", "error"), list(refusals()))
def test_a_member_that_keeps_giving_an_error_is_named(run, monkeypatch, rpc, error):
    monkeypatch.setattr(EveryCall, "service", rpc.partition("/")[0])
    refused = keep_refusing(monkeypatch, rpc, error)
    result = run(EveryCall, "restart", quiet=0.5, duration=5.0)
    assert refused
    assert_blamed(result)


@pytest.mark.parametrize(
    ("change", "recovery"),
    [case(f"{change} at a {recovery}", change, recovery) for change in CHANGES for recovery in RECOVERIES],
)
def test_a_member_that_forgets_a_change_is_named(run, monkeypatch, change, recovery):
    monkeypatch.setattr(Forgetful, "change", change)
    forgotten = forget(monkeypatch)
    result = run(Forgetful, recovery, quiet=3.0, duration=4.0)
    assert forgotten
    assert_blamed(result)


@pytest.mark.nightly
@pytest.mark.parametrize("service", SERVICES)
def test_every_call_is_valid_without_the_mutant(run, monkeypatch, service):
    monkeypatch.setattr(EveryCall, "service", service)
    run(EveryCall, "restart", quiet=0.5, duration=5.0).check()


@pytest.mark.nightly
@pytest.mark.parametrize("recovery", RECOVERIES)
@pytest.mark.parametrize("change", CHANGES)
def test_every_change_is_valid_without_the_mutant(run, monkeypatch, change, recovery):
    monkeypatch.setattr(Forgetful, "change", change)
    run(Forgetful, recovery, quiet=3.0, duration=4.0).check()


def test_the_cases_of_ci_exist():
    generated = {param.id for param in refusals()}
    generated |= {f"{change} at a {recovery}" for change in CHANGES for recovery in RECOVERIES}
    assert generated >= IN_CI
