"""Determines whether the members really use the links that a fault breaks.

A probe request cannot show that: a store may ignore these links, and a member that uses them need not respond
to the probe.

Rules:
1. A link is in use if the members have sent bytes over it recently, and since they last all served. Earlier
   traffic may have served only to join the cluster.
2. A fault waits briefly for one of its links to be in use, because followers exchange little.
3. Bytes that members send during the fault count too.
4. So does a connection that only this fault refuses, if the member had none. One that merely replaces an idle
   connection shows no use.
5. A link that another fault blocks, or at whose ends no member runs, is not in use.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable
from typing import Final, Self

from gauntlet.harness.targets.base import Target
from gauntlet.harness.targets.links import BACKEND, Link, Links, blockers_of, served_at
from gauntlet.harness.targets.network.peer_switchboard_client import LinkCount

RECENT_SECONDS: Final = 5.0  # etcd gives up a stream that is silent for so long
PATIENCE_SECONDS: Final = 2.5  # etcd's followers send each other a heartbeat every 1.7 s
UNUSED: Final = "no member used these links"
_LOOK_AGAIN: Final = 0.01


class LinkUse:
    """The members' traffic on the links of one fault. `holder` is the fault's ID."""

    def __init__(self, target: Target, holder: str, links: Iterable[Link]) -> None:
        self.is_counted = False
        """Whether the target counts the traffic between members. If not, the use of links is unknown."""
        self.proof = UNUSED
        self._target, self._holder, self._links = target, holder, list(links)
        self._before: dict[Link, LinkCount] = {}
        self._in_use: list[Link] = []

    @classmethod
    async def before_a_fault(cls, target: Target, holder: str, links: Iterable[Link]) -> Self:
        """Counts the traffic on `links` before a network fault, to tell later whether members really used
        them.

        `holder` is the fault's ID. Waits up to PATIENCE_SECONDS for one of the links to carry traffic, unless
        all are already cut or have no running member at their ends.
        """
        use, now = cls(target, holder, links), asyncio.get_running_loop().time
        deadline = now() + PATIENCE_SECONDS
        while True:
            asked = now()
            use._before = await use._counts()
            if not (usable := list(filter(use._is_usable, use._before))):
                if use._before:
                    use.proof = "these links were already cut, or no member ran at their ends"
                return use
            recent = min(RECENT_SECONDS, asked - served_at(target.links))
            use._in_use = [link for link in usable if use._before[link].silent < recent]
            if use._in_use or asked >= deadline:
                return use
            await asyncio.sleep(_LOOK_AGAIN)

    async def is_shown(self, among: Collection[Link] | None = None) -> bool:
        """Returns whether the members used one of the fault's links, and puts the evidence in `proof`.

        With `among`, only those links count.
        """
        links = [link for link in self._before if among is None or link in among]
        if in_use := [link for link in links if link in self._in_use]:
            link = min(in_use, key=lambda link: self._before[link].silent)
            return self._shown_by(link, f"used {1000 * self._before[link].silent:.0f} ms before the fault")
        for link, now in (await self._counts()).items():
            if link not in links:
                continue
            before = self._before[link]
            if (sent := now.up + now.down - before.up - before.down) > 0:
                return self._shown_by(link, f"carried {sent} bytes during the fault")
            is_the_cause = blockers_of(self._target.links, link) == {self._holder}
            if is_the_cause and not before.active and now.refused > before.refused:
                return self._shown_by(link, f"refused {link.dialer} a connection")
        return False

    def _shown_by(self, link: Link, observation: str) -> bool:
        whose = "the" if link.kind == BACKEND else "the members'"
        self.proof = f"{whose} link from {link.dialer} to {link.target}: {observation}"
        return True

    def _is_usable(self, link: Link) -> bool:
        members = self._target.members | self._target.spares
        runs = any(name in members and members[name].running for name in (link.dialer, link.target))
        return runs and not blockers_of(self._target.links, link)

    async def _counts(self) -> dict[Link, LinkCount]:
        if not (self._links and isinstance(self._target.links, Links)):  # a user's target may have its own
            return {}
        counts = await self._target.links.counts()
        self.is_counted = self.is_counted or bool(counts)
        ends = {link: (link.dialer, link.target) for link in self._links}
        return {link: counts[pair] for link, pair in ends.items() if pair in counts}
