"""Procedures that take their next step at the first response."""

import asyncio
from random import Random

import pytest
from gauntlet.harness.faults import FaultSpecError, known_faults, make_plan
from gauntlet.harness.faults.kinds.disaster_recovery import Disaster
from gauntlet.harness.faults.kinds.process import Downgrade, Kill, Restart, Upgrade
from gauntlet.harness.faults.planning import hasty_procedures
from gauntlet.harness.faults.planning.hasty_procedures import PROCEDURES
from gauntlet.harness.faults.planning.resolve_requested_fault import params_of
from gauntlet.harness.faults.planning.shorten_and_target_fault import aimed
from gauntlet.harness.plan import SIMULATED
from gauntlet.harness.records.rundir import read_lines
from gauntlet.harness.run import run

MEMBERS = ["m1", "m2", "m3"]


def carried_out(folder, kind, hasty=True, **changes):
    """Returns the fault's record, and the calls of the run."""
    more = "rolling = true\nmembers = ['m1', 'm2', 'm3']\n" if issubclass(kind, Restart) else ""
    fault = f"name = '{kind.name()}'\nseconds = 0.3\nhasty = {str(hasty).lower()}\n{more}"
    folder.mkdir(exist_ok=True)
    (folder / "plan.toml").write_text(f"[[phase]]\nquiet = 0.3\n[[phase.fault]]\n{fault}")
    values = {"workload": "register", "clients": 1, "rate": 5.0, "duration": 1.0, "nodes": 3}
    values |= {"phases": str(folder / "plan.toml"), "unattended": True}
    result = asyncio.run(run(SIMULATED.changed(values | changes), folder / "run"))
    result.check()
    [record] = result.directory.faults()
    assert record["evidence"]["took_effect"], record
    return record, [line for line in read_lines(result.directory.history_file) if "call_ns" in line]


@pytest.mark.parametrize("kind", PROCEDURES)
def test_the_seed_decides_and_changes_nothing_else_in_its_plan(kind, monkeypatch):
    faults = make_plan([kind], MEMBERS, "1", 200.0).faults
    assert {fault.params.get("hasty", False) for fault in faults} == {False, True}
    monkeypatch.setattr(hasty_procedures, "SHARE", 0.0)
    for fault, patient in zip(faults, make_plan([kind], MEMBERS, "1", 200.0).faults, strict=True):
        assert (fault.end, fault.params | {"hasty": True}) == (patient.end, patient.params | {"hasty": True})


def test_episodes_have_hasty_procedures_too():
    faults = [
        aimed(kind, "f1", MEMBERS, Random(seed), 0.5)
        for kind in known_faults().values()
        for seed in range(20)
    ]
    # An episode restarts its members together.
    assert {fault.fault for fault in faults if fault.params.get("hasty")} == {*PROCEDURES} - {Restart}


@pytest.mark.parametrize("kind", PROCEDURES)
def test_a_written_fault_is_hasty_only_if_it_says_so(kind):
    assert not any("hasty" in params_of(kind, {}, MEMBERS, Random(seed)) for seed in range(10))
    assert params_of(kind, {"hasty": True}, MEMBERS, Random(1))["hasty"]


def test_a_fault_of_one_step_cannot_be_hasty():
    with pytest.raises(FaultSpecError, match="hasty"):
        params_of(Kill, {"hasty": True}, MEMBERS, Random(1))


def cases():
    for kind in PROCEDURES:
        if issubclass(kind, Disaster):
            yield pytest.param(kind, "etcd:3.7.4", marks=[pytest.mark.nightly, pytest.mark.needs("etcd")])
        elif kind in (Upgrade, Downgrade):
            first, last = ("3.6.17", "3.7.4") if kind is Upgrade else ("3.7.4", "3.6.17")
            target = f"simulated:etcd:{first},{first},{first},{last}"
            yield pytest.param(kind, target, marks=[pytest.mark.nightly, pytest.mark.needs("go")])
        else:
            yield pytest.param(kind, "simulated", marks=pytest.mark.integration)
            yield pytest.param(
                kind, "simulated:etcd:3.7.4", marks=[pytest.mark.nightly, pytest.mark.needs("go")]
            )


@pytest.mark.parametrize(("kind", "target"), list(cases()))
def test_a_correct_store_bears_haste_and_the_record_names_it(kind, target, tmp_path):
    record, _ = carried_out(tmp_path, kind, target=target)
    assert record["params"]["hasty"]
    assert record["words"].endswith(", hastily")


@pytest.mark.integration
@pytest.mark.parametrize("hasty", [False, True])
def test_only_a_patient_procedure_asks_every_member_before_it_starts_a_newcomer(hasty, tmp_path):
    _, calls = carried_out(tmp_path, known_faults()["grow"], hasty)
    start = next(call for call in calls if call.get("call") == ["start"])
    within = (call for call in calls if start["call_ns"] <= call["call_ns"] < start["return_ns"])
    asked = {call["member"] for call in within if call.get("rpc") == "Cluster/MemberList"}
    assert asked == (set() if hasty else {*MEMBERS})
