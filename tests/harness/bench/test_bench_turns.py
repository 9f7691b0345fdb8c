"""In short turns one measurement runs at a time, and each has a time of its own."""

import asyncio
from unittest.mock import Mock

import pytest
import support
from gauntlet.harness import cli
from gauntlet.harness.bench import pausable_clock
from gauntlet.harness.bench.legacy_alternation import SHORTEST_TURN, Participant, alternating, turn_seconds
from gauntlet.harness.bench.plan import BenchPlan
from gauntlet.harness.bench.results import Results


def test_a_generator_does_not_see_the_time_of_a_pause(tmp_path, monkeypatch):
    monkeypatch.setattr(pausable_clock, "time", wall := Mock())
    harness, generator = (
        pausable_clock.Clock(tmp_path / "clock"),
        pausable_clock.Clock(tmp_path / "clock"),
    )
    wall.monotonic.return_value = 10.0
    harness.pause()
    wall.monotonic.return_value = 15.0
    assert harness.time() == generator.time() == 10
    harness.resume()
    wall.monotonic.return_value = 16.0
    assert harness.time() == generator.time() == 11


def test_one_participant_runs_at_a_time_and_all_after_an_error():
    running, states = set("abc"), []

    async def run():
        enough = asyncio.Event()

        def participant(name):
            def resume():
                running.add(name)
                states.append("".join(sorted(running)))
                if len(states) == 6:
                    enough.set()

            return Participant(
                [Mock(suspend=lambda: running.remove(name), resume=resume)], pausable_clock.Clock()
            )

        async with alternating([participant(name) for name in "abc"], 0):
            await enough.wait()
            raise ValueError("the load failed")

    with pytest.raises(ValueError, match="the load failed"):
        asyncio.run(run())
    assert states[:6] == list("abcabc")
    assert running == set("abc")


def test_slow_responses_get_longer_turns():
    assert turn_seconds([0.001, 0.002]) == SHORTEST_TURN
    assert turn_seconds([0.001, 0.03]) == pytest.approx(0.6)
    assert turn_seconds([0.001, 0.1]) is None
    assert turn_seconds([0.001] * 8) is None


@pytest.mark.parametrize(
    ("other", "options", "alternates"),
    [
        ("etcd:3.7.4 --snapshot-count=5", {}, True),
        ("reference", {"turns": "long"}, False),
        ("reference", {"delay": 5}, True),
        ("endpoints:127.0.0.1:1", {}, False),
        ("proxy:reference", {}, False),
        ("docker:etcd", {}, False),
        ("command:store {port}", {}, False),
        ("command:store {port}", {"turns": "short"}, True),
    ],
)
def test_only_targets_that_can_be_metered_whole_alternate(other, options, alternates):
    assert BenchPlan(targets=("reference", other), **options).alternates is alternates


@pytest.mark.nightly
def test_targets_that_share_a_port_take_long_turns(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    target = ["--target", f"reference --listen-metrics-urls=http://127.0.0.1:{support.free_ports(1)[0]}"]
    load = "--load put --in-flight 1 --rates none --keys 10 --rounds 1 --seconds 0.1 --save saved"
    assert cli.call(["bench", *target, *target, *load.split()]) == 0
    found = Results.load(tmp_path / "saved")
    assert (found.about["turns"], len(found.samples)) == ("long", 2)
