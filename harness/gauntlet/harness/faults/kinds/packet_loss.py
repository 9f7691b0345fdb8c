"""Faults that drop packets on links (targets/network/packet_loss.py).

TCP retransmits the packets, so all data still arrives, but with irregular delays.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from random import Random
from typing import Any, Final

from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.faults.declaration import Assumption, declares
from gauntlet.harness.faults.fault import Fault, FaultContext, Params, Refused
from gauntlet.harness.targets.base import PACKETS, PEER_PACKETS, TargetError
from gauntlet.harness.targets.links import BACKEND, CLIENT, PEER, Link
from gauntlet.harness.targets.network import packet_loss
from gauntlet.harness.targets.network.packet_loss import End
from gauntlet.harness.tools.cancel_safe_asyncio import ended, shielded

LOOK_SECONDS: Final = 0.2  # from one look at the sockets to the next: new connections lose packets too
CATCH_UP_SECONDS: Final = 20.0  # for TCP to send again what was lost


@declares(assumes=[Assumption.ANY_LINKS])
class PacketLoss(Fault):
    """Some packets between members are dropped, and TCP retransmits them."""

    causes = (Effect.PARTITION,)
    kind = "network"
    needs = PEER_PACKETS
    whom = "one minority all"
    least_members = 2
    seconds = (1.0, 4.0)
    joins = True  # a seed of root's means the same to everybody else
    on = PEER

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self._hit: set[Link] = set()
        self._over = False  # at its time, and not because the run ends
        self._ends: set[End] = set()  # that lose what arrives
        self._before: dict[int, int] = {}  # what each sender had lost when it was first seen
        self._now: dict[int, int] = {}
        self._task: asyncio.Task[None] | None = None

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        loss = {"percent": random.choice((5, 20, 50)), "way": random.choice(("to", "from", "both"))}
        return {**super().draw(random, members), **loss}

    async def start(self) -> None:
        await super().start()
        links = self.target.links.all(self.on)
        if self.on == PEER:
            links += self.target.links.all(BACKEND)
        hit = {link: ends for link in links if (ends := self._ends_of(link))}
        if not self.target.links.lossy.isdisjoint(hit):
            raise Refused("another fault loses packets on one of its links")
        self._hit = set(hit)
        self.target.links.lossy |= self._hit
        self._ends = set().union(*hit.values())
        self.links = [f"{link.dialer}>{link.target}" for link in hit]
        await self._lose()
        self._task = asyncio.create_task(self._again())

    def _ends_of(self, link: Link) -> set[End]:
        ways = {True: (link.dialer, link.target), False: (link.target, link.dialer)}
        return {End(link.listen, accepted) for accepted, way in ways.items() if self._loses(*way)}

    def _loses(self, sender: str, receiver: str) -> bool:
        hit = {"to": {receiver}, "from": {sender}, "both": {sender, receiver}}[self.params["way"]]
        return not hit.isdisjoint(self.members)

    async def _again(self) -> None:
        while True:
            await asyncio.sleep(LOOK_SECONDS)
            await self._lose()

    async def _lose(self) -> None:
        senders = await self._to_sockets(packet_loss.senders, {end.other for end in self._ends})
        lost = {inode: each.lost for inode, each in senders.items()}
        self._before = lost | self._before
        self._now |= lost
        await self._to_sockets(packet_loss.lose, self._ends, float(self.params["percent"]))

    async def took_effect(self) -> bool:
        """Returns whether any packet had to be retransmitted during the fault.

        A lost acknowledgement that the next one supersedes has no effect, and does not count.
        """
        if self._task is not None and self._task.done():
            self._task.result()
        await self._lose()
        self._over = True
        before, now = sum(self._before.values()), sum(self._now.values())
        self.proof = [f"{len(self._now)} connections had lost {before} packets before, and {now} then"]
        return now > before

    async def heal(self) -> None:
        if self._task is not None:
            await ended(self._task)
        await self._to_sockets(packet_loss.lose_none, self._ends)
        self.target.links.lossy -= self._hit
        if self._over:
            await self._until_caught_up()

    async def _until_caught_up(self) -> None:
        """Waits up to CATCH_UP_SECONDS until all lost data has arrived, since the fault lasts until then."""
        both = self._ends | {end.other for end in self._ends}
        for _ in range(round(CATCH_UP_SECONDS / LOOK_SECONDS)):
            if not any(each.waits for each in (await self._to_sockets(packet_loss.senders, both)).values()):
                return
            await asyncio.sleep(LOOK_SECONDS)
        self.proof.append(f"{CATCH_UP_SECONDS:g} s later something was still being sent again")

    async def _to_sockets[T](self, do: Callable[..., T], *arguments: Any) -> T:
        """Runs `do(processes, *arguments)` in a thread to work on the proxies' sockets, and returns its
        result.

        `processes` are those that own the sockets of the proxied links. The call is shielded from
        cancellation, so that no filter that drops packets is attached after the fault has healed.
        """
        processes = self.target.links.processes
        try:
            return await shielded(asyncio.to_thread(do, processes, *arguments))
        except OSError as error:
            if processes != self.target.links.processes:  # a hung Toxiproxy was replaced meanwhile
                return await self._to_sockets(do, *arguments)
            raise TargetError(f"cannot access the links' sockets: {error}") from error

    def words(self) -> str:
        way = self.params["way"].replace("both", "to and from")
        return f"{self.params['percent']}% of packets {way} {self.who} lost"


@declares(assumes=())
class ClientPacketLoss(PacketLoss):
    """Some packets between clients and members are dropped, and TCP retransmits them."""

    causes = (Effect.CLIENTS,)
    kind = "client"
    needs = PACKETS
    whom = "one one minority majority"
    least_members = 1
    on = CLIENT

    def words(self) -> str:
        return f"on clients' links, {super().words()}"
