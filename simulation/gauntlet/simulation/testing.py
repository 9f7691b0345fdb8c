"""An in-process etcd cluster for users' own tests, with fault injection and simulated time.

    async def test_mine():
        async with simulated_cluster(members=3, seed=7) as cluster:
            client = cluster.client()
            await client.put(b"k", b"v")
            await cluster.pause(cluster.leader)
            await asyncio.sleep(60)                 # a minute of the cluster's time, and none of yours

Inside the `async with`, the running event loop uses the cluster's time, and so do the sleeps, timeouts and
deadlines of the code under test. Any client that connects through asyncio reaches the members by their
addresses. grpcio does not, because it has its own threads and clocks, so the client is Gauntlet's. The seed
decides everything that is not in the test, so a failing run fails again when repeated.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from gauntlet.harness.client import EtcdClient
from gauntlet.harness.targets.base import TargetOptions
from gauntlet.harness.targets.links import PEER
from gauntlet.harness.tools.signal_handler_exceptions import cancelled_by_signal_errors
from gauntlet.simulation.etcd.target import SimulatedEtcd
from gauntlet.simulation.options import Options
from gauntlet.simulation.process import Process
from gauntlet.simulation.target import SimulatedMember, SimulatedTarget

FAULT = "test"  # who holds what the test does to links


class SimulatedCluster:
    """A simulated cluster, with methods that inject and heal faults.

    Members are named `m1`, `m2` and so on. A fault lasts until the test heals it.
    """

    def __init__(self, target: SimulatedTarget, clients: contextlib.AsyncExitStack) -> None:
        self._target = target
        self._clients = clients

    @property
    def members(self) -> list[str]:
        """The names of the members: `m1`, `m2` and so on."""
        return list(self._target.members)

    @property
    def endpoints(self) -> dict[str, str]:
        """HOST:PORT of each member, for any client that connects through asyncio in this loop."""
        return self._target.endpoints

    @property
    def leader(self) -> str | None:
        """The name of the leader, or None. If several members believe that they lead, the one with the
        highest term.
        """
        leading = [
            (life.leads, name) for name in self.members if (life := self._process(name).life) and life.leads
        ]
        return max(leading)[1] if leading else None

    def client(self, member: str = "m1", timeout: float = 5.0) -> EtcdClient:
        """Returns a client of one member, which is closed with the cluster.

        `timeout` is the default timeout of its calls, in seconds.
        """
        client = EtcdClient(self.endpoints[member], timeout=timeout, dial=self._target.dial)
        self._clients.push_async_callback(client.close)
        return client

    # Processes and machines.

    async def kill(self, member: str) -> None:
        """Ends the member's process at once. Its files stay for `restart`."""
        await self._target.members[member].kill()

    async def lose_power(self, member: str) -> None:
        """Cuts the member's power: its process ends as with `kill`, and data that it had not synced may be
        lost.
        """
        self._process(member).lose_power()

    async def restart(self, member: str) -> None:
        """Starts a member again with its data, after `kill` or `lose_power`. Use `healthy` to wait until it
        serves.
        """
        await self._target.members[member].restart()

    async def pause(self, member: str) -> None:
        """Freezes the member's process until `resume`."""
        await self._target.members[member].pause()

    async def resume(self, member: str) -> None:
        """Lets a paused member continue."""
        await self._target.members[member].resume()

    # Network.

    async def isolate(self, member: str) -> None:
        """Partitions the member from all other members, in both directions. Its clients still reach it."""
        links = self._target.links
        around = [link for link in links.all(PEER) if member in (link.dialer, link.target)]
        await links.block(FAULT, around)

    async def cut_clients(self, member: str) -> None:
        """Blocks clients from reaching the member. The other members still reach it."""
        await self._target.links.block(FAULT, [self._target.links.client(member)])

    async def reconnect(self) -> None:
        """Heals all network faults, which undoes every `isolate` and `cut_clients`."""
        await self._target.links.release(FAULT)

    async def healthy(self, timeout: float = 30.0) -> None:
        """Waits until every member serves requests.

        Raises TargetError after `timeout` seconds, unless the member in question is still catching up.
        """
        await self._target.wait_healthy(timeout)

    def log(self, member: str) -> str:
        """Returns everything that the member has logged so far."""
        return "".join(self._process(member).log.lines)

    def _process(self, member: str) -> Process:
        found = self._target.members[member]
        assert isinstance(found, SimulatedMember)
        return found.simulated


@contextlib.asynccontextmanager
async def simulated_cluster(
    members: int = 3,
    seed: int = 1,
    *,
    flags: Sequence[str] = (),
    options: Options | None = None,
    etcd: str = "",
) -> AsyncIterator[SimulatedCluster]:
    """Starts a simulated cluster, and waits until it serves.

    `flags` are etcd flags for every member, and `options` configure the simulated machines and network. With
    `etcd`, a version or the path of a checkout, members run real etcd instead of Gauntlet's node.

    Raises MemberDied if a member exited by itself although the test did nothing to it.
    """
    async with contextlib.AsyncExitStack() as clients:
        clients.enter_context(cancelled_by_signal_errors())
        folder = Path(clients.enter_context(TemporaryDirectory(prefix="gauntlet-")) if etcd else "")
        settings = TargetOptions(directory=folder, nodes=members, seed=seed, flags=tuple(flags))
        kind, name = (SimulatedEtcd, f"simulated:etcd:{etcd}") if etcd else (SimulatedTarget, "simulated")
        target = await clients.enter_async_context(kind(name, settings, options or Options(), keep=False))
        yield SimulatedCluster(target, clients)
        target.check()
