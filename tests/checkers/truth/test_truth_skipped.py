"""Under the trait `skipped-revisions`, spreading a history's revisions apart does not change its verdict."""

import json
import random
import runpy
from pathlib import Path

import pytest
from gauntlet.checkers.history import decoded
from gauntlet.checkers.registry import by_name
from gauntlet.checkers.traits import Trait, apply_traits
from gauntlet.checkers.verdict import overall
from support.history_lines import answer, call, kv, run_of, watcher
from support.simulated_clients import EVERYTHING, simulated
from support.simulated_etcd import SEEDS

ALTERATIONS = runpy.run_path(str(Path(__file__).with_name("test_truth_store.py")))["ALTERATIONS"]
SOME_SEEDS = SEEDS[: max(2 * len(ALTERATIONS), len(SEEDS) // 4)]


def spread(lines, step):
    """Returns the lines as a store would give them that skips `step` numbers before every other revision."""
    compacted = {line["request"].get("revision") for line in lines if line["rpc"] == "KV/Compact"}

    def moved(revision):
        """Nothing is skipped before a compacted revision, where a watch could not start."""
        return revision + step * sum(even not in compacted for even in range(2, min(revision, 500) + 1, 2))

    def fields(message):
        changed = {name: moved(value) for name, value in message.items() if name.endswith("revision")}
        if start := message.get("start_revision"):
            changed["start_revision"] = moved(start - 1) + 1  # a client adds one to what it has seen
        return message | changed

    return json.loads(json.dumps(lines), object_hook=fields)


def verdict(run, checks=("etcd", "watch"), traits=(Trait.SKIPPED_REVISIONS,)):
    apply_traits(run, traits)
    return overall([result for name in checks if (result := by_name(name)(run)).exercised])


def run_from(lines):
    return decoded(enumerate(lines, 1))


def test_a_correct_store_is_valid_however_far_it_skips():
    for seed in SOME_SEEDS:
        lines = spread(simulated(seed).lines, (1, 3, 1 << 40)[seed % 3])
        assert verdict(run_from(lines)) == "valid", seed


def test_it_is_not_accused_where_nobody_watched():
    runs = (run_from(spread(simulated(seed, watched=False).lines, 1)) for seed in SOME_SEEDS)
    verdicts = [verdict(run, ["etcd"]) for run in runs]
    assert "invalid" not in verdicts
    assert verdicts.count("valid") > 0.8 * len(verdicts)


def test_a_violation_stays_one():
    violations = 0
    for seed in SOME_SEEDS:
        lines = json.loads(json.dumps(simulated(seed, repeats=False).lines))
        ALTERATIONS[seed % len(ALTERATIONS)](random.Random(seed), lines)
        if verdict(run_from(lines), traits=()) == "invalid":
            violations += 1
            assert verdict(run_from(spread(lines, (1, 1 << 40)[seed % 2]))) == "invalid", seed
    assert violations > len(SOME_SEEDS) / 2


@pytest.mark.parametrize(
    ("is_acknowledged", "is_sent", "is_read", "expected"),
    [
        (True, True, True, "valid"),
        (False, True, True, "valid"),
        (False, False, False, "valid"),
        (True, False, True, "invalid"),
        (False, False, True, "invalid"),
        (True, True, False, "invalid"),
        (False, True, False, "invalid"),
        (True, False, False, "invalid"),
    ],
)
def test_a_lost_event_or_write_is_not_taken_for_a_skip(is_acknowledged, is_sent, is_read, expected):
    pair = kv("a", "1", 5, 5, 1)
    events = [(1.2, answer(5, events=[{"kv": pair}]))] if is_sent else []
    run = run_of(
        watcher(
            {**EVERYTHING, "start_revision": 2}, (0.1, answer(1, created=True)), *events, (3.0, answer(9))
        ),
        call("KV/Put", 1.0, {"key": "a", "value": "1"}, answer(5) if is_acknowledged else None),
        call("KV/Range", 2.0, {"key": "a"}, answer(7, kvs=[pair], count=1) if is_read else answer(7)),
    )
    assert verdict(run) == expected
