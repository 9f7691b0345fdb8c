"""A short run against real etcd, with txns, ranges, leases and compactions, is judged valid."""

from __future__ import annotations

import asyncio
import random
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest
import support
from gauntlet.api.errors import RpcError
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.history import Run
from gauntlet.checkers.store.check import check_etcd
from gauntlet.harness.client import EtcdClient
from porcupine.history import Operation, Outcome
from porcupine.search import Verdict

pytestmark = pytest.mark.nightly

PATHS = {
    c.Range: "/etcdserverpb.KV/Range",
    c.Put: "/etcdserverpb.KV/Put",
    c.Delete: "/etcdserverpb.KV/DeleteRange",
    c.Txn: "/etcdserverpb.KV/Txn",
    c.Compact: "/etcdserverpb.KV/Compact",
    c.Grant: "/etcdserverpb.Lease/LeaseGrant",
    c.Revoke: "/etcdserverpb.Lease/LeaseRevoke",
}


def known_bug(finding: Finding, operations: Sequence[Operation]) -> str | None:
    """Three of etcd's: it takes txns that change a key twice, tells no lease with keys_only, and cuts a range
    with a limit before it sorts it, where no order is given."""
    if finding.label in ("txn changed a key twice", "range gave a wrong lease in keys_only"):
        return finding.label
    return "cut before the sort" if any("sort_target='key'" not in repr(e.call) for e in operations) else None


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[str]:
    """The client endpoint of a fresh member."""
    endpoint, flags = support.lone_member(tmp_path / "data")
    command = [str(support.etcd()), *flags, "--log-level", "error"]
    with (tmp_path / "log").open("wb") as log:
        process = subprocess.Popen(command, stdout=log, stderr=subprocess.STDOUT)
        try:
            yield endpoint
        finally:
            process.kill()
            process.wait(20)


async def record(
    endpoint: str,
    wire: Any,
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
                    response: Any = await session.call(PATHS[type(call)], wire.request(call))
                    answer = wire.answer(call, response)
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


def calm(random_calls: Any, ttl: tuple[int, int]) -> Any:
    """Calls whose leases have a TTL between these two."""

    class Calm(random_calls):  # type: ignore[misc]  # a class from a fixture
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
def test_real_etcd_is_judged_valid(seed: int, etcd: str, wire: Any, random_calls: Any) -> None:
    operations = asyncio.run(record(etcd, wire, calm(random_calls, (600, 600)), seed, 120))
    assert sum(operation.is_ok for operation in operations) > 400
    result = check_etcd(Run(operations, known=known_bug))
    assert result.verdict is Verdict.VALID, f"seed {seed}: {result.summary} {result.explanation}"


@pytest.mark.parametrize("seed", range(30))
def test_leases_that_run_out_and_answers_that_are_lost(
    seed: int, etcd: str, wire: Any, random_calls: Any
) -> None:
    """Leases of 2 to 5 s run out on the way, and are granted again under the same number; some answers come
    too late for their client."""
    calls = calm(random_calls, (2, 5))
    operations = asyncio.run(record(etcd, wire, calls, seed, 100, timeout=0.02, think=0.15))
    assert operations[-1].call_time_ns - operations[0].call_time_ns > 5_000_000_000
    assert sum(operation.is_ok for operation in operations) > 40
    result = check_etcd(Run(operations, known=known_bug))
    lost = sum(operation.is_unknown for operation in operations)
    told = f"seed {seed}: {lost} unknown, {result.summary} {result.explanation}"
    assert result.verdict is not Verdict.INVALID, told
    assert result.verdict is Verdict.VALID or lost > 20, told
