"""Epochs are how a run is stored and checked, and nothing more. All in simulated time."""

import asyncio
import itertools

import pytest
from gauntlet.checkers.by_values import UNDECIDED
from gauntlet.checkers.registry import judge
from gauntlet.harness.analysis.load_run_directory import read_run
from gauntlet.harness.analysis.planned_checks import planned_checks
from gauntlet.harness.engine.steps.split_history_into_epochs import Borders
from gauntlet.harness.records.rundir import read_lines
from gauntlet.harness.testing import Plan, Settings, run_once
from gauntlet.reference.lease import Lessor
from gauntlet.reference.node import Node
from gauntlet.reference.services.watch import WatchStream

EPOCHS = (1.5, 2.5, 4.0)
SMALL = Plan("simulated", faults="none", nodes=1, clients=3, rate=20.0, seed=1)


@pytest.fixture
def run(tmp_path):
    return lambda **changes: run_once(Settings(SMALL.changed(changes)), tmp_path)


def codes(result):
    return {finding["code"] for check in result.record.checks for finding in check.findings}


def fields(result):
    """The names in what the public readers give, down to the details of each check."""
    results, directory = result.results, result.directory
    return {
        "results": set(results),
        "stats": {name: type(value) for name, value in results["stats"].items()},
        # The search by values has this field only if it gives up, which depends on the history.
        "checks": {each["name"]: set(each["details"]) - {UNDECIDED} for each in results["checks"]},
        "guarantees": {
            each["name"]: set(each["details"].get("guarantees", ())) for each in results["checks"]
        },
        # Faults that overlap may end, and so be recorded, in either order.
        "faults": {each["id"]: (each["name"], set(each)) for each in directory.faults()},
        "number of faults": len(directory.faults()),
        "leaders": set(map(frozenset, directory.leaders())),
        "members": set(directory.read_members()),
    }


def borders_in_faults(directory):
    borders = [epoch.read_members()["border"]["at_ns"] for epoch in directory.epochs()[:-1]]
    return sum(any(each["start_ns"] < at < each["end_ns"] for each in directory.faults()) for at in borders)


@pytest.mark.integration
@pytest.mark.parametrize(
    ("seed", "rate", "epochs"),
    [(1, 10, (1.0, 1.2)), *(pytest.param(n, 20, EPOCHS, marks=pytest.mark.nightly) for n in range(1, 22))],
)
def test_the_node_has_the_same_result_with_and_without_epochs(run, seed, rate, epochs):
    plan = {"workload": "lease,lock,watch,set", "faults": "kill,pause,isolate", "nodes": 3, "clients": 4}
    whole, *divided = (run(duration=9, epoch=epoch, seed=seed, rate=rate, **plan) for epoch in (0, *epochs))
    assert not whole.record.epochs
    assert seed > 1 or sum(borders_in_faults(each.directory) for each in divided) > 1
    for result in divided:
        assert len(result.record.epochs) > 1
        assert result.verdict == whole.verdict == "valid"
        assert fields(result) == fields(whole)
    directory = result.directory
    assert judge(joined := read_run(directory), planned_checks(directory))[0] == "valid"
    assert len(joined.history) == result.results["stats"]["operations"] + result.results["stats"]["probes"]
    ids = [line["id"] for line in read_lines(directory.history_file)]
    assert len(ids) == len(set(ids))


def test_a_write_that_lands_in_a_later_epoch_was_requested(run, monkeypatch):
    propose, count = Node.propose, itertools.count(1)

    def late(node, name, body, answer, *more, **named):
        if name == "put" and next(count) == 10:
            asyncio.get_running_loop().call_later(5, propose, node, name, body, lambda _: None)
        else:
            propose(node, name, body, answer, *more, **named)

    monkeypatch.setattr(Node, "propose", late)
    result = run(workload="register", duration=9, epoch=3, unattended=True)
    result.check()
    assert result.results["stats"]["outside_faults"]["seen"] == 0  # its own epoch ended before
    assert result.results["stats"]["counts"]["put"]["unknown"] == 1


def test_a_lease_has_its_deadline_in_later_epochs(run, monkeypatch):
    expired = Lessor.expired

    def only_short_ones(lessor, *more):
        return [each for each in expired(lessor, *more) if lessor._leases[each].ttl < 60]

    monkeypatch.setattr(Lessor, "expired", only_short_ones)
    result = run(workload="register", duration=130, epoch=20, clients=1, rate=0.5, unattended=True)
    assert codes(result) == {"lease-outlived-ttl"}


def test_a_stream_grows_old(run, monkeypatch):
    deliver, opened = WatchStream._deliver, {}

    def unless_old(stream, *more):
        now = stream._node.now()
        return now - opened.setdefault(stream, now) > 100 or deliver(stream, *more)

    monkeypatch.setattr(WatchStream, "_deliver", unless_old)
    assert "watch-stalled" in codes(
        run(workload="register", duration=130, rate=2, clients=1, unattended=True)
    )


def test_an_event_that_is_lost_before_a_border_is_missed_after_it(run, monkeypatch):
    """The last event of the long-lived watch in the first epoch, which only the next one goes past."""
    deliver, is_due, lost = WatchStream._deliver, Borders._is_due, []

    def lose(stream, watch_id, watcher, *more):
        if watcher.key.endswith(b"/guarded") and stream._node.now() > 5 and not lost:
            return not lost.append(watcher)
        return deliver(stream, watch_id, watcher, *more)

    monkeypatch.setattr(WatchStream, "_deliver", lose)
    monkeypatch.setattr(Borders, "_is_due", lambda self: (lost and self._epochs.count == 1) or is_due(self))
    result = run(workload="register", duration=130, rate=3, clients=1, unattended=True)
    assert (codes(result), result.record.deciding) == ({"lost-watch-event"}, 2)


def test_a_session_and_its_lock_last_for_the_whole_run(run):
    result = run(workload="register", duration=125, rate=0.5, clients=1, unattended=True)
    result.check()
    stores = [next(read_lines(each.history_file))["response"] for each in result.directory.epochs()[1:]]
    holders = [next(kv for kv in store["kvs"] if "/longlived/lock/" in kv["key"]) for store in stores]
    assert len(holders) == 2
    assert holders[0] == holders[1]
