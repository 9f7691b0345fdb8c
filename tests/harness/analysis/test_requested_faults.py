"""A run says what became of each fault that was asked for, and tries a hindered one again."""

import pytest
from gauntlet.harness.analysis.requested_faults import account
from gauntlet.harness.faults import Refused
from gauntlet.harness.faults.kinds.process import Pause
from gauntlet.harness.hunt.attempt import _begun
from gauntlet.harness.records.schema import Evidence, FaultRecord, RequestedFault
from gauntlet.harness.testing import Settings, run_once

LIGHT = {"target": "simulated", "workload": "register", "rate": 5, "clients": 3, "seed": 1, "nodes": 1}
WORKED, MISSED, REFUSED = Evidence(took_effect=True), Evidence(proof="nothing"), Evidence(refused="no leader")


class Shy(Pause):
    async def start(self):
        raise Refused("not today")


class Hesitant(Pause):
    async def start(self):
        if not self.id.endswith("b"):
            raise Refused("not yet")
        await super().start()


def outcomes(result):
    return {request["name"]: request["outcome"] for request in result.results["requested_faults"]}


@pytest.mark.parametrize(
    ("turns", "outcome"),
    [
        ([], "not reached"),
        ([REFUSED, REFUSED], "refused"),
        ([MISSED, REFUSED], "no effect"),
        ([REFUSED, WORKED, MISSED], "took effect"),
    ],
)
def test_the_best_turn_counts(turns, outcome):
    others = [
        FaultRecord(name="cut", evidence=WORKED),
        FaultRecord(name="kill", evidence=WORKED, unplanned=True),
    ]
    faults = [FaultRecord(name="kill", evidence=evidence) for evidence in turns]
    assert account([RequestedFault("kill")], faults + others)[0].outcome == outcome


def test_each_fault_of_a_schedule_file_counts_and_none_is_repeated(tmp_path):
    kill = '[[phase.fault]]\nname = "kill"\nmembers = ["m1"]\nseconds = 1\n'
    (path := tmp_path / "plan.toml").write_text(f"[[phase]]\n{kill}{kill}start = 0.5\n")
    result = run_once(Settings.of(LIGHT | {"phases": str(path), "duration": 2}), tmp_path)
    assert (result.exit_code, len(result.directory.faults())) == (0, 2)
    assert result.record.caveats == ["kill (f2) was never injected: m1 is held by another fault"]
    assert "was never injected" in result.report.read_text()


@pytest.mark.parametrize("epochs", [{}, pytest.param({"epoch": 4}, marks=pytest.mark.integration)])
def test_a_refused_fault_gets_one_more_turn(epochs, tmp_path):
    given = LIGHT | epochs | {"faults": ["kill", Shy, Hesitant], "duration": 12}
    result = run_once(Settings.of(given), tmp_path)
    assert outcomes(result) == {"kill": "took effect", "shy": "refused", "hesitant": "took effect"}
    assert result.record.caveats == ["shy was never injected: not today"]
    again = {fault["id"]: fault["name"] for fault in result.directory.faults() if fault["id"].endswith("b")}
    assert sorted(again.values()) == ["hesitant", "shy"]
    assert not again.keys() & _begun(result.directory)


@pytest.mark.parametrize(
    ("given", "requested"),
    [({"faults": "client"}, 0), ({"only": "f1"}, 1), ({"left_out": "pause"}, 1), ({"until": 2}, 0)],
)
def test_what_the_user_has_not_asked_for_is_not_missed(given, requested, tmp_path):
    result = run_once(Settings.of(LIGHT | {"faults": "kill,pause", "duration": 3} | given), tmp_path)
    assert (len(outcomes(result)), result.record.caveats) == (requested, [])
