"""What a run says of the members that were away."""

from types import SimpleNamespace

from gauntlet.checkers.environment.effects import OUTSIDE
from gauntlet.checkers.facts import Facts
from gauntlet.checkers.history import Run
from gauntlet.harness.analysis.cluster import Cluster
from gauntlet.harness.analysis.went_through import in_total, went_through
from gauntlet.harness.records.schema import FaultRecord, Members


def absences(folder, *spans):
    faults = [
        FaultRecord(kind=kind, targets=[member], end_ns=int(seconds * 1e9), effects=[effect])
        for member, seconds, effect, kind in spans
    ]
    directory = SimpleNamespace(leaders=lambda *_: [], members=folder, leaders_file=folder / "none")
    return went_through(directory, Run(), Cluster(Members(), faults, {}, False, {}), Facts())


def test_each_member_has_its_longest_absence_that_no_fault_of_the_run_caused(tmp_path):
    first = absences(
        tmp_path,
        ("m1", 7.2, "clients", OUTSIDE),
        ("m1", 1, "restart", OUTSIDE),
        ("m2", 9, "restart", "process"),
        ("m3", 4, "stall", OUTSIDE),
    )
    second = absences(tmp_path, ("m1", 3, "restart", OUTSIDE), ("m2", 2, "restart", OUTSIDE))
    assert str(in_total([first, second])).endswith("; longest absence: m1 7.2 s, m2 2.0 s")
