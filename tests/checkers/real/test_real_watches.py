"""Watches of a real cluster under a writing load are judged valid; the same without one event are not."""

from __future__ import annotations

import asyncio
import copy
import random
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers.history import Run
from gauntlet.checkers.store.check import check_etcd
from gauntlet.checkers.watch.check import check_watch
from gauntlet.workloads.client import Client, put
from porcupine.search import Verdict

pytestmark = pytest.mark.integration

WRITERS, WRITES = 4, 60
REQUESTS: list[dict[str, Any]] = [
    {"key": "k", "range_end": "l", "prev_kv": True, "progress_notify": True},
    {"key": "k2", "range_end": "k6", "prev_kv": True},
    {"key": "k3", "prev_kv": True},
    {"key": "\0", "range_end": "\0", "filters": [pb.WatchCreateRequest.NOPUT], "prev_kv": True},
    {"key": "k", "range_end": "l", "filters": [pb.WatchCreateRequest.NODELETE]},
    {"key": "\0", "range_end": "\0", "fragment": True, "start_revision": 2, "prev_kv": True},
]


async def write(client: Client, rng: random.Random, number: int) -> None:
    for turn in range(WRITES):
        key, value = f"k{rng.randrange(9)}", f"{number}.{turn}"
        match rng.randrange(10):
            case 0 | 1:
                await client.delete(key)
            case 2:
                await client.delete(key, f"k{rng.randrange(9)}")
            case 3 | 4:
                await client.txn(success=[put(f"k{at}", value) for at in rng.sample(range(9), 3)])
            case _:
                await client.put(key, value)


def play_of(seed: int) -> Callable[[Any], Any]:
    async def play(cluster: Any) -> None:
        first = await cluster.connect()
        for turn in range(30):  # more than one answer can hold, so that it comes in fragments
            await first.put("big", f"{turn}" + "x" * 100_000)
        reached: dict[int, int] = {}
        told = asyncio.Event()
        following = []
        for number, request in enumerate(REQUESTS):

            def seen(answer: Any, number: int = number) -> None:
                reached[number] = max(reached.get(number, 0), answer.header.revision)
                told.set()

            client = await cluster.connect()
            following.append(asyncio.create_task(client.watch(**request, seen=seen)))
        writers = [await cluster.connect() for _ in range(WRITERS)]
        rngs = [random.Random(f"{seed}:{number}") for number in range(WRITERS)]
        await asyncio.gather(*(write(*each) for each in zip(writers, rngs, range(WRITERS), strict=True)))
        await first.put("k3", "last")
        last = (await first.delete("k3")).header.revision
        while min(reached.get(number, 0) for number in (0, 1, 2, 3, 5)) < last:
            told.clear()
            await told.wait()
        for task in following:
            task.cancel()
        await asyncio.gather(*following, return_exceptions=True)

    return play


def test_real_watches_are_valid_and_a_lost_event_is_seen(recorded: Callable[..., Run]) -> None:
    seed = random.SystemRandom().randrange(1 << 30)
    print(f"seed {seed}")
    run = recorded(play_of(seed))
    assert check_etcd(run).verdict is Verdict.VALID, check_etcd(run).explanation
    result = check_watch(run)
    assert result.verdict is Verdict.VALID, result.summary + str(result.details["findings"][:3])

    rng = random.Random(seed)
    told = [each for each in run.watches if sum(bool(delivery.events) for delivery in each.deliveries) > 1]
    for watcher in rng.sample(told, min(len(told), 8)):
        bent = copy.deepcopy(watcher)
        chosen = rng.choice([each for each in bent.deliveries if each.events][:-1])
        place = rng.randrange(len(chosen.events))
        del chosen.events[place], chosen.prev[place]
        others = [each if each is not watcher else bent for each in run.watches]
        result = check_watch(replace(run, watches=others))
        assert result.verdict is Verdict.INVALID, f"{watcher} without an event"
