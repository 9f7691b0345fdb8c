"""The `set`, `counter` and `queue` workloads, which build these objects from keys and txns as applications
do.
"""

from __future__ import annotations

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads import client
from gauntlet.workloads.retiring import Retiring
from gauntlet.workloads.workload import Workload, step

ELEMENTS = 32  # of one set
TAKERS = 4  # clients for each queue


class Set(Workload):
    """Sets whose elements are keys: clients add elements and read whole sets."""

    checks = ("set", "etcd")
    needs = ("KV/Put", "KV/Range")

    @step(3)
    async def add(self) -> None:
        key, element = Retiring.of(self, ELEMENTS).to_write(self.a_key()), self.fresh()
        async with self.etcd.operation("set", key, "add", element):
            await self.etcd.put(f"{key}/{element}")

    @step(1)
    async def read(self) -> None:
        key = Retiring.of(self, ELEMENTS).current(self.a_key())
        async with self.etcd.operation("set", key, "read") as found:
            answer = await self.etcd.range(f"{key}/", f"{key}0", keys_only=True)
            found.answer = [kv.key.decode().rpartition("/")[2] for kv in answer.kvs]


class Counter(Workload):
    """Counters that clients raise by compare-and-swap."""

    checks = ("counter", "etcd")
    needs = ("KV/Put", "KV/Range")

    @step(2)
    async def add(self) -> None:
        key, amount = self.a_key(), self.random.randint(1, 5)
        async with self.etcd.operation("counter", key, "add", amount) as added:
            answer = await self.etcd.range(key)
            value, revision = (int(answer.kvs[0].value), answer.kvs[0].mod_revision) if answer.kvs else (0, 0)
            unchanged = client.compare(key, "mod", "=", revision)
            done = await self.etcd.txn([unchanged], [client.put(key, str(value + amount))])
            added.happened = done.succeeded

    @step(1)
    async def read(self) -> None:
        key = self.a_key()
        async with self.etcd.operation("counter", key, "get") as found:
            answer = await self.etcd.range(key)
            found.answer = int(answer.kvs[0].value) if answer.kvs else 0


class Queue(Workload):
    """Queues of keys in order of creation: clients add an item, or take the oldest."""

    checks = ("queue", "etcd")
    needs = ("KV/Put", "KV/DeleteRange")

    async def begin(self) -> None:
        self.lengths: dict[str, int] = self.place.shared.setdefault("lengths", {})

    @property
    def __queues(self) -> tuple[str, ...]:
        """The keys of the queues in use. There are more queues when there are more clients.

        All consumers of a queue compete for one element, and each lost response could explain away a lost
        element.
        """
        return self.keys[: max(2, self.settings.clients // TAKERS)]

    @step(1)
    async def enqueue(self) -> None:
        """Appends a unique value to a queue that is below this run's length limit.

        Consumers conflict with each other, so they would never reach the end of a long queue.
        """
        most = self.swarm.share("longest queue", (1, 10, 100))
        key = self.pick(*(each for each in self.__queues if self.lengths.get(each, 0) < most))
        value = self.fresh()
        async with self.etcd.operation("queue", key, "enqueue", value):
            await self.etcd.put(f"{key}/{value}", value)

    @step(1)
    async def dequeue(self) -> None:
        key = self.pick(*self.__queues)
        async with self.etcd.operation("queue", key, "dequeue") as taken:
            oldest = {"sort_target": pb.RangeRequest.CREATE, "sort_order": pb.RangeRequest.ASCEND, "limit": 1}
            answer = await self.etcd.range(f"{key}/", f"{key}0", **oldest)
            self.lengths[key] = answer.count
            if not answer.kvs:
                return
            first = answer.kvs[0]
            still_there = client.compare(first.key, "mod", "=", first.mod_revision)
            done = await self.etcd.txn([still_there], [client.delete(first.key)])
            taken.happened, taken.answer = done.succeeded, first.value.decode()
