"""Draws or plays one batch of sequences on simulated etcd, for harness_cost.py.

    python benchmarks/drawn_sequences.py TARGET FILE [--draw BATCH]

A batch is what `gauntlet conformance --for` plays in turn: seven sequences with drawn recoveries, and one of
another kind, each in a process of its own. The script has to run on any commit from 8e4f1ff2 on, so it draws
only the kinds of that commit. With `--draw` it saves the batch of that number in FILE, which a later commit
can play too. Otherwise it plays FILE, and prints a line of JSON with the CPU seconds of workers and members.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import pickle
from dataclasses import fields, is_dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

from gauntlet.harness.conformance.sequences import draw
from gauntlet.harness.conformance.sequences.pairs import Pairs
from gauntlet.harness.conformance.sequences.search import Search
from gauntlet.harness.conformance.sequences.steps import Script
from gauntlet.harness.hunt.simulate import warm_up
from gauntlet.harness.hunt.workers import LONGEST, Workers

WITH_RECOVERIES = 7
OTHER_KINDS = (draw.pairs_of_options, draw.crashes_during_writes, draw.without_a_quorum, draw.large_store)


def scripts_of(search: Search, batch: int) -> list[Script]:
    """Each has the same seed in every commit, which `draw.endless` would not give once it has more kinds."""
    random, pairs, abilities = Random(batch), Pairs(Random(batch)), search.abilities()
    scripts = [draw.any_recoveries(random.randrange(2**31), abilities, pairs) for _ in range(WITH_RECOVERIES)]
    other = OTHER_KINDS[batch % len(OTHER_KINDS)](random.randrange(2**31), abilities)
    on_any_cluster = getattr(draw, "on_any_cluster", None) or draw._on_any_cluster  # its name in 8e4f1ff2
    return [*scripts, on_any_cluster(other, abilities)]


class ByFieldNames(pickle.Pickler):
    """Saves a dataclass by the names of its fields, so that a later commit can add fields with defaults."""

    def reducer_override(self, value: Any) -> Any:
        if isinstance(value, type) or not is_dataclass(value):
            return NotImplemented
        return partial(type(value), **{each.name: getattr(value, each.name) for each in fields(value)}), ()


def play(search: Search, script: Script) -> str:
    """Returns why the sequence did not pass, or nothing."""
    judgement = asyncio.run(search.judge(script))
    return judgement.failure or judgement.undecided


async def play_all(workers: Workers, search: Search, scripts: list[Script]) -> list[str]:
    async with workers:
        return await asyncio.gather(*(workers.call(LONGEST, play, search, script) for script in scripts))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("target")
    parser.add_argument("file", type=Path)
    parser.add_argument("--draw", type=int, metavar="BATCH")
    asked = parser.parse_args()
    search = Search([asked.target])
    search.abilities()  # builds etcd, if that is needed
    if asked.draw is not None:
        with asked.file.open("wb") as file:
            ByFieldNames(file).dump(scripts_of(search, asked.draw))
        return
    scripts = pickle.loads(asked.file.read_bytes())  # noqa: S301 - this script has written it
    warm_up()
    before = sum(os.times()[:4])
    reasons = asyncio.run(play_all(Workers(), search, scripts))
    cpu_seconds = sum(os.times()[:4]) - before
    print(
        json.dumps({"played": len(scripts), "cpu_seconds": cpu_seconds, "failed": [*filter(None, reasons)]})
    )


if __name__ == "__main__":
    main()
