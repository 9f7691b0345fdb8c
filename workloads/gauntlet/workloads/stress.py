"""The base of the stress workloads, which limits heavy steps so that a faster store gives no larger
history.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import wraps
from typing import Any, ClassVar, Final

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads.client import Avoided, Client, put
from gauntlet.workloads.workload import NothingToDo, Step, Swarm, Workload, step

RETRIES: Final = 6  # of a limited step in a run
LATE_ATTEMPTS: Final = 2  # after the load
PAUSE: Final = 4.0  # seconds before a limited step is repeated, times the number of its successes
CONFINED_DIVISOR: Final = 50
TXN_OPERATIONS: Final = 128  # etcd's default limit


@dataclass(slots=True)
class _Progress:
    started: int = 0
    completed: int = 0
    late: int = 0
    round: int = 0
    running: bool = False
    not_before: float = 0.0


def limited(times: int) -> Callable[[Step], Step]:
    """Returns a decorator that lets a heavy workload step complete only `times` times, over all clients, in
    each period of `ROUND` seconds. Use it below `@step`.

    Only one client at a time takes the step. After a failure, the next client whose member is serving retries
    it.
    """

    def limit(method: Step) -> Step:
        @wraps(method)
        async def take(self: Workload) -> None:
            now = asyncio.get_running_loop().time
            progress: _Progress = self.place.shared.setdefault(method.__qualname__, _Progress())
            if progress.round < self.swarm.round:
                progress.round, progress.started, progress.completed = self.swarm.round, 0, 0

            def is_due() -> bool:
                left = progress.completed < times and progress.started < times + RETRIES
                return left and not progress.running and now() >= progress.not_before

            if not is_due():
                raise NothingToDo
            await self.etcd.range(self.a_key())  # a member that is down must not use up the retries
            if not is_due():
                return
            progress.started += 1
            progress.running = True
            try:
                await method(self)
            finally:
                progress.running = False
            progress.completed += 1
            progress.not_before = now() + PAUSE * progress.completed

        return take

    return limit


def small_requests(swarm: Swarm) -> Sequence[str]:
    """Returns member flags that, in half of the runs, lower the request size limit and so the watch fragment
    size.
    """
    return ["--max-request-bytes=32768"] if swarm.share("small requests", (0.0, 1.0)) else []


class Stress(Workload):
    """The base class of workloads with heavy steps.

    Clients that have no heavy step to take send light traffic.
    """

    checks: ClassVar[tuple[str, ...]] = ("etcd", "watch")
    stress = True
    completes_steps: ClassVar[bool] = True

    def scaled(self, size: int) -> int:
        """Returns `size`, a count or a number of bytes, scaled down if the cluster is shared with other
        users.
        """
        return max(1, size // CONFINED_DIVISOR) if self.place.confined else size

    def span(self, name: str) -> tuple[str, str]:
        """Returns the key and range end that cover all keys below `<prefix>/<name>/`."""
        return f"{self.prefix}/{name}/", f"{self.prefix}/{name}0"

    def probe(self) -> Client:
        """Returns a new client of the same member, for calls that are expected to fail or are read slowly on
        purpose.
        """
        etcd = self.place.probe(self.etcd.member)
        etcd.only = self.etcd.only
        return etcd

    async def fill(self, prefix: str, count: int, **fields: Any) -> None:
        """Writes `count` keys under `prefix`, in txns of the maximum size.

        `fields` are those of PutRequest.
        """
        puts = [put(f"{prefix}{number}", self.fresh(), **fields) for number in range(self.scaled(count))]
        for first in range(0, len(puts), TXN_OPERATIONS):
            await self.etcd.insist("KV/Txn", pb.TxnRequest(success=puts[first : first + TXN_OPERATIONS]))

    async def finish(self, etcd: Client) -> None:
        """Runs the `@limited` steps that faults or a slow machine kept from ever completing, then reads all
        keys.
        """
        if self.completes_steps and etcd.member == self.etcd.member:
            for method in filter(None, (getattr(each, "__wrapped__", None) for each in self._steps)):
                progress: _Progress = self.place.shared.setdefault(method.__qualname__, _Progress())
                while not progress.completed and progress.late < LATE_ATTEMPTS:
                    progress.late += 1
                    with suppress(RpcError, TimeoutError, Avoided, NothingToDo):
                        await method(self)
                        progress.completed += 1
        await super().finish(etcd)

    @step(1)
    async def write_and_read(self) -> None:
        await self.etcd.put(self.a_key(), self.fresh())
        await self.etcd.range(self.a_key())
        await asyncio.sleep(self.random.uniform(0.0, 0.04 * self.settings.clients))
