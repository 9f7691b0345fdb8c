"""A short run against real etcd, with txns, ranges, leases and compactions, is judged valid."""

from __future__ import annotations

import asyncio
import random
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import support
from gauntlet.api.errors import RpcError
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.history import Run
from gauntlet.checkers.registry import by_name
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.known_bugs.matching import affecting, recognise
from porcupine.history import Operation, Outcome
from porcupine.search import Verdict
from support.random_calls import PATHS, RandomCalls, Wire
from support.tiers import retried

pytestmark = pytest.mark.nightly


def judged(operations):
    """With etcd's known bugs."""
    return by_name("etcd")(Run(operations, known=recognise(affecting(["3.7.4"])), flags=()))


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[str]:
    with member(tmp_path / "data") as endpoint:
        yield endpoint


@contextmanager
def member(data: Path) -> Iterator[str]:
    """The client endpoint of a fresh member."""
    endpoint, flags = support.lone_member(data)
    command = [str(support.etcd()), *flags, "--log-level", "error"]
    with data.with_suffix(".log").open("wb") as log:
        process = subprocess.Popen(command, stdout=log, stderr=subprocess.STDOUT)
        try:
            yield endpoint
        finally:
            process.kill()
            process.wait(20)


async def record(
    endpoint: str,
    random_calls: Any,
    seed: int,
    count: int,
    timeout: float = 10,
    think: float = 0,
) -> list[Operation]:
    """Four clients, `count` random calls each, with up to `think` seconds between them."""
    rng = random.Random(f"{seed}:pace")
    chooser = random_calls(random.Random(f"{seed}:upstream"))
    operations: list[Operation] = []

    async def client(number: int) -> None:
        async with EtcdClient(endpoint, timeout=timeout) as session:
            await session.ready(30)
            for _ in range(count):
                await asyncio.sleep(think * rng.random())
                call = chooser.next()
                called = time.monotonic_ns()
                answer: c.Answer | None = None
                outcome = Outcome.OK
                try:
                    response: Any = await session.call(PATHS[type(call)], Wire().request(call))
                    answer = Wire().answer(call, response)
                    chooser.revision = max(chooser.revision, response.header.revision)
                except RpcError as error:
                    answer = c.Refused(error.message)
                    if answer not in c.REFUSALS:
                        answer, outcome = None, Outcome.FAILED if error.definite else Outcome.UNKNOWN
                returned = time.monotonic_ns()
                operations.append(Operation(number, call, called, returned, outcome, answer))

    await asyncio.gather(*map(client, range(4)))
    operations.sort(key=lambda operation: operation.call_time_ns)
    for number, operation in enumerate(operations):
        operation.id = number
    return operations


def calm(ttl: tuple[int, int]) -> Any:
    """Calls whose leases have a TTL between these two."""

    class Calm(RandomCalls):
        """Without the puts that bring etcd down: keeping a value in a txn that deletes as well."""

        def next(self) -> c.Call:
            call: c.Call = super().next()
            if isinstance(call, c.Grant) and call.ttl < 600:
                return c.Grant(call.id, self.rng.randint(*ttl))
            return call

        def txn(self, depth: int = 0) -> c.Txn:
            txn: c.Txn = super().txn(depth)
            while "Delete(" in repr(txn) and ("value=True" in repr(txn) or "lease=True" in repr(txn)):
                txn = super().txn(depth)
            return txn

    return Calm


@pytest.mark.parametrize("seed", range(3))
def test_real_etcd_is_judged_valid(seed: int, etcd: str) -> None:
    operations = asyncio.run(record(etcd, calm((600, 600)), seed, 120))
    assert sum(operation.is_ok for operation in operations) > 400
    result = judged(operations)
    assert result.verdict is Verdict.VALID, f"seed {seed}: {result.summary} {result.explanation}"


@pytest.mark.parametrize("seed", range(4))
def test_losing_responses_makes_no_history_invalid(seed: int, etcd: str) -> None:
    """Scattered ones, and all of a stretch, as when the machine stalls."""
    operations, rng = asyncio.run(record(etcd, calm((600, 600)), seed, 100)), random.Random(seed)
    stretches = [range(first, first + 100) for first in range(0, 300, 25)]
    for lost in (*stretches, *(rng.sample(range(400), 40) for _ in range(8))):
        unknown = {at: replace(operations[at], outcome=Outcome.UNKNOWN, response=None) for at in lost}
        result = judged([unknown.get(at, operation) for at, operation in enumerate(operations)])
        assert result.verdict is not Verdict.INVALID, f"seed {seed}, lost {lost}: {result.explanation}"


@pytest.mark.parametrize("seed", range(30))
def test_leases_that_run_out_and_answers_that_are_lost(seed: int, tmp_path: Path) -> None:
    """Leases of 2 to 5 s run out on the way, and are granted again under the same number; some answers come
    too late for their client. A stall loses a dozen in a row, and then the search may give up."""
    for attempt in ("first", "second"):
        with member(tmp_path / attempt) as etcd:
            operations = asyncio.run(record(etcd, calm((2, 5)), seed, 100, timeout=0.02, think=0.15))
        assert operations[-1].call_time_ns - operations[0].call_time_ns > 5_000_000_000
        assert sum(operation.is_ok for operation in operations) > 40
        result = judged(operations)
        lost = sum(operation.is_unknown for operation in operations)
        told = f"seed {seed}: {lost} unknown, {result.summary} {result.explanation}"
        assert result.verdict is not Verdict.INVALID, told
        if result.verdict is Verdict.VALID or lost > 20:
            return
        assert lost >= 8, told
        retried(f"UNKNOWN with {lost} responses lost")
    pytest.fail(told)
