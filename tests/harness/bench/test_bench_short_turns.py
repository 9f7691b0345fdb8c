"""Short turns give what one long turn gives, or say that they cannot."""

import asyncio
import os
import signal
import subprocess
import sys
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import pytest
from gauntlet.harness import cli
from gauntlet.harness.bench import baseline
from gauntlet.harness.bench.alternating_turns import Turns, distortion
from gauntlet.harness.bench.generator_job import Turn
from gauntlet.harness.bench.measure_one_target import Visit
from gauntlet.harness.bench.request_loops import Loop, Window
from gauntlet.harness.bench.results import Results
from support.moved_time import Time

SECONDS = 4.0
BENCHMARKS = Path(__file__).parents[3] / "benchmarks"


def one_request():
    yield "/KV/Put", b""


class Store:
    """Takes the place of the generators and the members: a real loop, on a time that passes only in turns."""

    def __init__(self, response_seconds, callers=1, idle_cpu=0.0):
        self.clock, self.jobs = Time(), [SimpleNamespace(callers=callers)]
        self._response_seconds, self._numbers = response_seconds, count(1)
        self.idle_cpu, self.cpu = idle_cpu, 0.0
        self._is_idle = False

    def call(self, _path, _request, done):
        self.clock.call_at(self.clock.now + self._response_seconds(next(self._numbers)), lambda: done(b""))

    def begin_turns(self, seconds, takes_turns=True):
        def over():
            self._is_idle = True

        window, callers = Window(0.0, 0.4, 0.4 + seconds), self.jobs[0].callers
        self.loop = Loop(
            one_request, [self], self.clock, window, over, callers=callers, takes_turns=takes_turns
        )
        return window

    async def take_turn(self, until):
        tally, began = self.loop.tally, self.clock.now
        operations, overtime = tally.operations, tally.overtime
        self._is_idle = False
        self.loop.begin_turn(until)
        while not self._is_idle:
            self.clock.pass_until(self.clock.now + 0.0001)
        assert not self.loop.under_way
        self.cpu += self.clock.now - began
        return [Turn(tally.operations - operations, tally.overtime - overtime)]


def in_short_turns(store):
    async def take_all(turns):
        while not turns.are_over:
            await turns.take()
            store.cpu += store.idle_cpu
        return turns

    return asyncio.run(take_all(Turns(store, SECONDS, lambda: store.cpu)))


def in_a_long_turn(store):
    store.begin_turns(SECONDS, takes_turns=False)
    store.clock.pass_until(2 * SECONDS)
    return store.loop.tally


@pytest.mark.parametrize(
    ("response_seconds", "callers"),
    [
        (lambda _number: 0.001, 1),
        (lambda number: 0.001 if number % 300 else 0.5, 1),
        (lambda number: 0.005 + number % 7 / 1000, 10),
        (lambda number: 0.05 + number % 7 / 100, 100),
    ],
)
def test_short_turns_add_up_to_a_long_one(response_seconds, callers):
    store = Store(response_seconds, callers)
    turns, long = in_short_turns(store), in_a_long_turn(Store(response_seconds, callers))
    assert store.loop.tally.within == pytest.approx(long.within, rel=0.025)
    assert max(store.loop.tally.latencies) == pytest.approx(max(long.latencies))
    assert not distortion({"a": turns})


def test_callers_that_wait_for_a_straggler_are_a_distortion():
    turns = in_short_turns(Store(lambda number: 0.001 if number % 997 else 0.3, callers=10))
    assert "the callers of a waited for each other" in distortion({"a": turns})


@pytest.mark.parametrize(
    ("idle_cpu", "is_distorted"), [((0, 0.004), False), ((0, 0.1), True), ((0.1, 0.1), False)]
)
def test_unequal_work_between_turns_is_a_distortion(idle_cpu, is_distorted):
    stores = {
        name: Store(lambda _number: 0.01, idle_cpu=cpu) for name, cpu in zip("ab", idle_cpu, strict=True)
    }
    why = distortion({name: in_short_turns(store) for name, store in stores.items()})
    assert why.startswith("b used 2") if is_distorted else not why


@pytest.mark.parametrize(
    ("about", "is_suspended"),
    [
        ({}, False),
        ({"turns": "long"}, False),
        ({"turns": "short"}, True),
        ({"turns": "short", "suspends": False}, False),
    ],
)
def test_a_baseline_says_how_it_was_measured(about, is_suspended):
    before = Results(about, ["a"], [])
    assert baseline.suspended(before) is is_suspended
    assert (
        any("stalls look shorter" in note for note in baseline.notes_on_methods(before, before))
        is is_suspended
    )


@pytest.mark.nightly
@pytest.mark.alone  # beside other work, the node with the timer hardly serves in its short turns
def test_a_baseline_is_compared_by_its_own_method(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    timer = tmp_path / "timer"
    timer.write_text(f'#!/bin/sh\nexec {sys.executable} {BENCHMARKS}/altered_node.py timer "$@"\n')
    timer.chmod(0o755)
    command = (
        f"bench --target reference --target etcd:{timer} --load put --in-flight 1 --rates none --keys 10"
    )

    def about(options):
        assert cli.call(f"{command} --rounds 1 --seconds 1 --threshold 900% {options}".split()) == 0
        return Results.load(tmp_path / options.split()[1]).about

    first = about("--save first")
    assert (first["turns"], len(first["long_turns"])) == ("long", 1)
    assert "outside its turns" in first["caveats"][0]
    assert "distorts" in about("--save forced --turns short")["caveats"][0]
    forced = Results.load(tmp_path / "forced")
    del forced.about["suspends"]
    forced.save(tmp_path / "released")
    again = about("--save again --baseline released")
    assert (again["turns"], again["suspends"]) == ("short", True)


@pytest.mark.nightly
def test_a_member_that_dies_in_short_turns_fails_the_benchmark(tmp_path, monkeypatch, capsys):
    async def kill_and_take_turn(visit):
        if visit.name == "reference #2" and visit.turns.seconds and visit.cluster.members[0].running:
            os.kill(visit.cluster.members[0].pid, signal.SIGKILL)
        await visit.turns.take()

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(Visit, "take_turn", kill_and_take_turn)
    options = (
        "--target reference --target reference --load put --in-flight 2 --rates none --keys 10 --rounds 1"
    )
    assert cli.call(["bench", *options.split()]) == 3
    assert "died with signal 9" in capsys.readouterr().err


@pytest.mark.nightly
@pytest.mark.alone
def test_a_stall_is_measured_in_full(tmp_path):
    command = [sys.executable, BENCHMARKS / "calibration.py", "--alterations", "stalls", "--nodes", "1"]
    done = subprocess.run(
        [*command, "--rounds", "2"], cwd=tmp_path, capture_output=True, text=True, check=True
    )
    assert "the least max, ms | 5" in done.stdout
