"""What a run says of the members that were away, and of its failovers."""

from types import SimpleNamespace

import pytest
from gauntlet.checkers.environment.effects import OUTSIDE
from gauntlet.checkers.facts import Facts
from gauntlet.checkers.history import Run
from gauntlet.harness.analysis.cluster_facts_for_checks import Cluster
from gauntlet.harness.analysis.disruption_counts import in_total, went_through
from gauntlet.harness.records.schema import FaultRecord, Members
from msgspec import convert
from support.history_lines import SECOND, answer, call, fault, run_of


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


@pytest.mark.parametrize(("last_write", "seconds"), [(8.0, 0.1), (5.0, 3.0), (1.0, 7.0)])
def test_a_failover_lasts_as_long_as_the_gap_between_writes(tmp_path, last_write, seconds):
    """The leader closes its port after 1 s, and its successor is seen after 8 s."""
    tenths = range(round(10 * last_write) + 1)
    run = run_of(*(call("KV/Put", tenth / 10, {"key": "a"}, answer(2), took=0) for tenth in tenths))
    run.faults = [fault("restart", "m1", 1, 11) | {"name": "outside-restart", "kind": OUTSIDE}]
    leaders = [{"member": "m1", "at_ns": 0}, {"member": "m2", "at_ns": 8 * SECOND}]
    directory = SimpleNamespace(
        leaders=lambda *kinds: [] if kinds else leaders, members=tmp_path, leaders_file=tmp_path / "none"
    )
    cluster = Cluster(Members(), convert(run.faults, list[FaultRecord]), {}, False, {})
    happened = went_through(directory, run, cluster, Facts(managed=False))
    assert (happened.failovers, happened.longest_failover_seconds) == (1, seconds)
