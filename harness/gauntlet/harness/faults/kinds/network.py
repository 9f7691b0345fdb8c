"""Network faults, which block or disturb directed links (targets/links.py).

Each change to a link is registered under the fault's id. A fault that would equal another fault on three
members requires a larger cluster.
"""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from collections.abc import Iterable, Sequence
from contextlib import suppress
from random import Random
from typing import Any, ClassVar

from gauntlet.checkers.environment.effects import Effect as Harm
from gauntlet.harness.faults.declaration import Assumption, declares
from gauntlet.harness.faults.fault import (
    LEADER,
    Causes,
    Fault,
    FaultContext,
    Params,
    Refused,
    came_into_force,
    some_of,
)
from gauntlet.harness.faults.kinds.process import wake
from gauntlet.harness.faults.link_traffic_check import LinkUse
from gauntlet.harness.targets.base import NETWORK, PEER_NETWORK
from gauntlet.harness.targets.external.is_etcd import is_another_store
from gauntlet.harness.targets.links import (
    BACKEND,
    HELD_MS,
    PEER,
    SWALLOW_DOWN,
    SWALLOW_UP,
    Link,
    Toxic,
    peer_links_of,
)
from gauntlet.harness.tools.cancel_safe_asyncio import ended
from gauntlet.harness.toxiproxy.toxic_schema import DOWNSTREAM, UPSTREAM

PROBED = 2  # links that are asked something, before and after
MEASURED = 0.5  # seconds for which traffic is counted before it is limited
BASELINE = 2.0  # seconds for an answer when nothing is in its way
LATE_BASELINE = 15.0  # seconds more in a scenario, if the member stands still by itself
PATIENCE = 0.8  # seconds until it counts as stalled, when something is
SILENT = 0.1  # seconds for which answers are lost before a connection breaks
TWO_LEADERS = 1.0  # seconds that a replaced leader stays cut off, at the least
LEAST_DELAY = 1.0  # ms: who is delayed by less feels nothing
Probe = dict[str, Any]
Effect = tuple[Link, Sequence[Toxic] | None]  # None switches the link off


@declares(assumes=[Assumption.ANY_LINKS])
class LinkFault(Fault):
    """Base class for faults that switch links off or put Toxiproxy toxics on them.

    Between members, the fault took effect if they used one of these links (faults/link_traffic_check.py). On
    a link whose traffic is not counted, such as a client link, a probe request has to show the expected
    disturbance, and must not have shown it before the fault.
    """

    causes: ClassVar[Causes] = (Harm.PARTITION,)
    kind = "network"
    needs = PEER_NETWORK
    least_members = 2

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self._effects: list[Effect] = []
        self._before: list[Probe] = []
        self._felt = False
        self._gauntlet_use = LinkUse(self.target, id, ())

    @abstractmethod
    def effects(self) -> Iterable[Effect]:
        """Returns the links to disturb, each with its toxics, or with None to switch the link off.

        It is evaluated once, when the fault starts.
        """

    async def start(self) -> None:
        await super().start()
        await self.begin()

    async def begin(self) -> None:
        self._effects = list(self.effects())
        self.links = sorted({f"{link.dialer}>{link.target}" for link, _ in self._effects})
        of_members = (link for link, _ in self._effects if link.kind in (PEER, BACKEND))
        self._gauntlet_use = await LinkUse.before_a_fault(self.target, self.id, of_members)
        await self.__put_telling_links_first()
        self._before = await self._probe(BASELINE)
        if self.context.scripted and self.__is_stalled_without_a_fault():
            self._before = await self._probe(LATE_BASELINE)
        elif is_another_store(self.target):
            await self.__wait_for_a_restart()
        await self.apply()
        came_into_force(self)
        self._felt = await self._look()

    async def __wait_for_a_restart(self) -> None:
        """Delays the fault, for up to BASELINE seconds, while its members seem to be restarting.

        They seem so while all probe requests find their connections closed. Few faults can act on a store
        other than etcd, so none should be wasted on members that are briefly down.
        """
        now = asyncio.get_running_loop().time
        deadline = now() + BASELINE
        while (
            self._before and all(probe["result"] == "closed" for probe in self._before) and now() < deadline
        ):
            await asyncio.sleep(SILENT)
            self._before = await self._probe(BASELINE)

    def __is_probed(self, link: Link) -> bool:
        return not (link.kind in (PEER, BACKEND) and self._gauntlet_use.is_counted)

    def __probed(self) -> list[Effect]:
        return [effect for effect in self._effects if self.__is_probed(effect[0])][:PROBED]

    def __is_stalled_without_a_fault(self) -> bool:
        """Returns whether the test requests sent before the fault failed only because the machine stalled a
        member.

        The fault cannot show its effect without an answered request to compare with, and a fault in a
        scenario's `with` block is not retried.
        """
        if any(probe["result"] == "answered" for probe in self._before):
            return False
        running = {name for name, member in self.target.members.items() if member.running}
        undisturbed = running.difference(self.context.down, *self.context.holding.values())
        return any(
            probe["result"] == "stalled"
            and link.target in undisturbed
            and not self.target.links.is_held(link)
            for (link, _), probe in zip(self.__probed(), self._before, strict=True)
        )

    async def __put_telling_links_first(self) -> None:
        """Reorders the links so that those on which a probe can show the fault's effect come first.

        Only the first links are probed, and a link that another fault holds, or whose member is gone, shows
        nothing.
        """
        gone = set(self.target.member_names) - set(self.target.members)  # a test has removed or stopped them

        def obstacles(effect: Effect) -> tuple[bool, bool]:
            link, _ = effect
            return link.dialer in gone or link.target in gone, self.target.links.is_held(link)

        self._effects.sort(key=obstacles)
        if not self.context.scripted:
            return
        # A test may also have paused or killed members, and each of its faults has to show an effect.
        for place, (link, _) in enumerate(self._effects):
            if not self.__is_probed(link):
                continue
            if (await self.target.links.probe(link, PATIENCE))["result"] == "answered":
                self._effects.insert(0, self._effects.pop(place))
                return

    async def apply(self) -> None:
        for link, toxics in self._effects:
            if toxics is None:
                await self.target.links.block(self.id, [link])
            else:
                await self.target.links.poison(self.id, [link], toxics)

    async def heal(self) -> None:
        await self.target.links.release(self.id)

    async def took_effect(self) -> bool:
        """Returns whether the fault had a visible effect, at its start or now.

        Another fault may have masked the effect at first.
        """
        return self._felt or await self._look()

    async def _look(self) -> bool:
        use, links = self._gauntlet_use, self.target.links
        if use.is_counted:
            changed = [link for link, toxics in self._effects if links.is_held(link) and can_be_felt(toxics)]
            is_shown = await use.is_shown(changed)
            self.proof = [use.proof if changed else "it changed nothing that members could notice"]
            if is_shown or not self.__probed():
                return is_shown
        now = await self._probe(PATIENCE)
        self.proof = [
            f"{link.dialer} to {link.target}: {told(before)} before, {told(after)} then"
            for (link, _), before, after in zip(self.__probed(), self._before, now, strict=True)
        ]
        return any(
            felt(toxics, before, after)
            for (_, toxics), before, after in zip(self.__probed(), self._before, now, strict=True)
        )

    async def _probe(self, patience: float) -> list[Probe]:
        """Sends a request over each probed link and returns the results. `patience` is the timeout in
        seconds.

        If all requests are answered, they are sent again and the faster result of each link counts: a busy
        machine can delay a response, but never speed it up.
        """
        links = [link for link, _ in self.__probed()]
        ask = self.target.links.probe
        first = await asyncio.gather(*(ask(link, patience) for link in links))
        if any(probe["result"] != "answered" for probe in first):
            return first
        again = await asyncio.gather(*(ask(link, patience) for link in links))
        return [min(pair, key=lambda probe: float(probe["ms"])) for pair in zip(first, again, strict=True)]

    def around(self, members: Iterable[str]) -> list[Link]:
        """All links from or to one of the members, except those of clients."""
        return peer_links_of(self.target.links, set(members))

    def between(self, some: Iterable[str], others: Sequence[str]) -> list[Link]:
        peer = self.target.links.peer
        return [link for a in some for b in others for link in (peer(a, b), peer(b, a))]

    def muted(self, source: str, target: str) -> list[Effect]:
        """Returns the toxics that drop everything that `source` sends to `target`.

        That traffic flows downstream on one of the two links between them, and upstream on the other.
        """
        links = self.target.links
        return [(links.peer(target, source), [SWALLOW_DOWN]), (links.peer(source, target), [SWALLOW_UP])]


def told(probe: Probe) -> str:
    result = str(probe["result"])
    return f"{result} after {probe['ms']:g} ms" if result == "answered" else result


def felt(toxics: Sequence[Toxic] | None, before: Probe, now: Probe) -> bool:
    """Returns whether the probes from before and during a fault show the effect of the toxics.

    `toxics` is None for a link that is switched off. A probe that was not answered before the fault shows
    nothing, since something else was blocking the link.
    """
    if before["result"] != "answered":
        return False
    if toxics is None:
        return bool(now["result"] == "refused")
    if any(toxic.type == "timeout" for toxic in toxics):
        return bool(now["result"] != "answered")
    added = delay(toxics, before["bytes"])
    slower = now["result"] != "answered" or now["ms"] - before["ms"] >= added / 2
    return added >= LEAST_DELAY and bool(slower)


def can_be_felt(toxics: Sequence[Toxic] | None) -> bool:
    """Returns whether the toxics can affect a link, which they cannot if all are latencies of zero.

    None stands for a link that is switched off, and gives True.
    """
    return toxics is None or any(
        toxic.type != "latency" or any(toxic.attributes.values()) for toxic in toxics
    )


def delay(toxics: Sequence[Toxic] | None, size: int) -> float:
    """Returns the least delay in ms that the toxics add to a request whose response has `size` bytes."""
    total = 0.0
    for toxic in toxics or ():
        value = toxic.attributes
        if toxic.type == "latency":
            total += value["latency"] - value["jitter"] / 2
        elif toxic.stream == DOWNSTREAM and toxic.type == "bandwidth" and value["rate"]:
            total += size / value["rate"]
        elif toxic.stream == DOWNSTREAM and toxic.type == "slicer":
            total += size / value["average_size"] * value["delay"] / 1000
    return total


def both_ways(type: str, **attributes: int) -> list[Toxic]:
    return [Toxic(type, stream, attributes) for stream in (UPSTREAM, DOWNSTREAM)]


@declares(assumes=())
class OfClients(LinkFault):
    """Base class for faults on the links from clients to members. Links between members stay intact."""

    causes = (Harm.CLIENTS,)
    kind = "client"
    needs = NETWORK
    whom = "one one minority majority"
    least_members = 1

    def around(self, members: Iterable[str]) -> list[Link]:
        return [self.target.links.client(name) for name in members]


@declares(assumes=[Assumption.PEER_LINKS])
class Cut(LinkFault):
    """Two members cannot reach each other; both still reach the rest."""

    least_members = 3

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        first, second = some_of(random, members, "one"), random.sample(members, 2)
        return {"members": [*first, *(name for name in second if name not in first)][:2]}

    def effects(self) -> Iterable[Effect]:
        first, second = self.members
        return [(link, None) for link in self.between([first], [second])]

    def words(self) -> str:
        return f"{' and '.join(self.members)} cut apart"


class Mute(Cut):
    """Messages from one member to another are dropped, in one direction only."""

    least_members = 2

    def effects(self) -> Iterable[Effect]:
        source, target = self.members
        return self.muted(source, target)

    def words(self) -> str:
        source, target = self.members
        return f"{target} cannot hear {source}"


@declares(severs_links=True)
class Isolate(LinkFault):
    """Members are cut off from all others, and from a backend; their clients still reach them."""

    whom = "one one minority majority"
    seconds = (1.0, 5.0)  # mostly longer than an election; `flap` is for what is shorter

    def effects(self) -> Iterable[Effect]:
        return [(link, None) for link in self.around(self.members)]

    def words(self) -> str:
        return f"{self.who} isolated"


@declares(severs_links=True, assumes=[Assumption.PEER_LINKS])
class Split(LinkFault):
    """The cluster is partitioned into two halves."""

    least_members = 4  # of three, one is isolated

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        shuffled = random.sample(members, len(members))
        half = len(shuffled) // 2
        return {"sides": [sorted(shuffled[:half]), sorted(shuffled[half:])]}

    def effects(self) -> Iterable[Effect]:
        left, right = self.params["sides"]
        return [(link, None) for link in self.between(left, [*right, *self.target.spares])]  # or they bridge

    def words(self) -> str:
        left, right = self.params["sides"]
        return f"{', '.join(left)} split from {', '.join(right)}"


@declares(severs_links=False)
class Bridge(Split):
    """Two halves reach each other only through the one member between them."""

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        bridge, *rest = random.sample(members, len(members))
        return {"bridge": bridge, **super().draw(random, rest)}

    def words(self) -> str:
        left, right = self.params["sides"]
        return f"{', '.join(left)} and {', '.join(right)} joined by {self.params['bridge']} only"


@declares(assumes=[Assumption.PEER_LINKS])
class Ring(LinkFault):
    """Each member receives only from its neighbours in a ring; with three, only from the previous one."""

    least_members = 3

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {"circle": random.sample(members, len(members))}

    def effects(self) -> Iterable[Effect]:
        circle: list[str] = list(self.params["circle"])
        size = len(circle)
        effects: list[Effect] = []
        for at, member in enumerate(circle):
            if size == 3:
                effects += self.muted(circle[(at + 1) % size], member)
                continue
            for other in range(at + 2, size):
                if (at, other) != (0, size - 1):
                    effects += [(link, None) for link in self.between([member], [circle[other]])]
        return effects

    def words(self) -> str:
        return f"ring of {', '.join(self.params['circle'])}"


class Latency(LinkFault):
    """Messages between members are delayed by 10 to 200 ms, with jitter."""

    whom = "one minority all"

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        ms = random.choice((10, 25, 50, 100, 200))
        jitter = random.choice((0, ms // 2, ms))
        return {**super().draw(random, members), "latency_ms": ms, "jitter_ms": jitter}

    def effects(self) -> Iterable[Effect]:
        ms, jitter = self.params["latency_ms"], self.params["jitter_ms"]
        toxics = both_ways("latency", latency=ms, jitter=jitter)
        return [(link, toxics) for link in self.around(self.members)]

    def words(self) -> str:
        slower = f"{self.who} {self.params['latency_ms']} ms slower"
        if any(link.kind == BACKEND for link, _ in self._effects):
            return f"{slower} to {'peers and ' if self.target.spec.has_peers else ''}the backend"
        return slower


class Slice(LinkFault):
    """Messages between members arrive in pieces of a few bytes."""

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {**super().draw(random, members), "piece_bytes": random.choice((5, 20, 60))}

    def effects(self) -> Iterable[Effect]:
        size = self.params["piece_bytes"]
        toxics = both_ways("slicer", average_size=size, size_variation=size // 2, delay=2000)
        return [(link, toxics) for link in self.around(self.members)]

    def words(self) -> str:
        return f"links of {self.who} cut into small pieces"


class Bandwidth(LinkFault):
    """One member's links are throttled to a fraction of their traffic."""

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self._rate = 0  # KB/s
        self._since = 0.0
        self._sent: dict[tuple[str, str], int] = {}

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {**super().draw(random, members), "percent": random.choice((1, 5, 20))}

    def effects(self) -> Iterable[Effect]:
        return [(link, both_ways("bandwidth", rate=self._rate)) for link in self.around(self.members)]

    async def apply(self) -> None:
        """Measures the member's busiest link, then limits its links to a percentage of that rate.

        The receiver of raft messages opens the connection, so the relevant traffic flows downstream.
        """
        await self._measure()
        await asyncio.sleep(MEASURED)
        carried = await self._measure()
        self._rate = max(1, round(carried * self.params["percent"] / 100))
        self._effects = list(self.effects())
        await super().apply()
        self.proof = [f"its busiest link carried {carried:.0f} KB/s before the limit of {self._rate} KB/s"]

    async def _look(self) -> bool:
        return False

    async def took_effect(self) -> bool:
        """Returns whether the limit held traffic back: the busiest link carried at least half of the
        limit.
        """
        carried = await self._measure()
        self.proof.append(f"it carried {carried:.1f} KB/s under the limit")
        if self._gauntlet_use.is_counted and not await self._gauntlet_use.is_shown():
            self.proof = [self._gauntlet_use.proof]
        return carried >= self._rate / 2

    async def _measure(self) -> float:
        """Returns the throughput of the member's busiest link since the previous call, in KB/s."""
        counts = await self.target.links.counts()
        before, since = self._sent, self._since
        self._since = asyncio.get_running_loop().time()
        self._sent = {pair: count.down for pair, count in counts.items() if self.members[0] in pair}
        sent = max((size - before.get(pair, size) for pair, size in self._sent.items()), default=0)
        return sent / 1000 / max(self._since - since, 1e-3)

    def words(self) -> str:
        return f"{self.who} limited to {self._rate} KB/s"


class Repeated(LinkFault):
    """Base class for faults that repeat an action on their links at a fixed interval."""

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self._task: asyncio.Task[None] | None = None

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {**super().draw(random, members), "every_seconds": random.choice((0.3, 0.7, 1.5))}

    def effects(self) -> Iterable[Effect]:
        return [(link, None) for link in self.around(self.members)]

    @abstractmethod
    async def once(self) -> None: ...

    async def apply(self) -> None:
        await self.once()
        self._task = asyncio.create_task(self._again())

    async def _again(self) -> None:
        while True:
            await asyncio.sleep(float(self.params["every_seconds"]))
            await self.once()

    async def took_effect(self) -> bool:
        if self._task is not None and self._task.done():
            self._task.result()
        return self._felt

    async def heal(self) -> None:
        if self._task is not None:
            await ended(self._task)
        await super().heal()  # what was done halfway leaves its link closed


class Reset(Repeated):
    """Connections between members are reset repeatedly."""

    whom = "one all"
    _broke = False

    async def once(self) -> None:
        await self.target.links.bounce(self.id, [link for link, _ in self._effects])

    async def apply(self) -> None:
        if self._gauntlet_use.is_counted:
            await super().apply()
        else:
            self._broke = not await self.target.links.survives(self._effects[0][0], super().apply)

    async def _look(self) -> bool:
        if self._gauntlet_use.is_counted:
            is_shown = await self._gauntlet_use.is_shown()
            self.proof = [self._gauntlet_use.proof]
            return is_shown
        self.proof = [f"a connection of ours {'broke' if self._broke else 'did not break'}"]
        return self._broke and self._before[0]["result"] == "answered"

    def words(self) -> str:
        return f"connections of {self.who} reset"


class Flap(Repeated):
    """One member's links go down and up repeatedly."""

    _down = False

    async def once(self) -> None:
        if self._down:
            await self.target.links.release(self.id)
        else:
            await self.target.links.block(self.id, [link for link, _ in self._effects])
        self._down = not self._down

    def words(self) -> str:
        return f"links of {self.who} up and down"


@declares(assumes=[Assumption.PEER_LINKS])
class Firewall(Repeated):
    """One member accepts no connections; those that it dials stall and break repeatedly.

    etcd's raft streams are dialed by the receiver, so the member has no stream to send on, and falls back to
    one request per message. If the response to such a request is lost, the member cannot know whether the
    message arrived.
    """

    seconds = (1.5, 4.0)

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        """Draws the parameters, picking any member with equal chance.

        That is more often a follower, which has to forward its clients' writes.
        """
        return {**super().draw(random, members), "members": [random.choice(members)]}

    def effects(self) -> Iterable[Effect]:
        return [(link, None) for link in self.around(self.members) if link.target in self.members]

    async def apply(self) -> None:
        await LinkFault.apply(self)
        await super().apply()

    async def once(self) -> None:
        """Briefly drops the responses on the connections that the member has dialed.

        Connections that lost data are closed afterwards.
        """
        outward = [link for link in self.around(self.members) if link.dialer in self.members]
        await self.target.links.poison(self._silence, outward, [SWALLOW_DOWN])
        await asyncio.sleep(SILENT)
        await self.target.links.release(self._silence)

    async def heal(self) -> None:
        await super().heal()
        await self.target.links.release(self._silence)

    @property
    def _silence(self) -> str:
        return f"{self.id}-silence"

    def words(self) -> str:
        return f"{self.who} behind a firewall"


@declares(assumes=[Assumption.PEER_LINKS])
class Late(LinkFault):
    """Messages between two members are held back until the fault ends."""

    seconds = (0.5, 3.0)  # members hang up after five

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return Cut.draw(random, members)

    def effects(self) -> Iterable[Effect]:
        first, second = self.members
        return [
            (link, both_ways("latency", latency=HELD_MS, jitter=0))
            for link in self.between([first], [second])
        ]

    def words(self) -> str:
        return f"messages between {' and '.join(self.members)} late"


@declares(assumes=[Assumption.PEER_LINKS, Assumption.LEADER])
class StaleCandidate(LinkFault):
    """A member that missed writes comes back just when the leader is cut off and the others were restarted.

    The stale member therefore campaigns first, and only raft's rule that a candidate's log must be up to date
    keeps it from winning: the others have forgotten their leader. The fault lasts until that election is
    over, however long they take to restart.
    """

    causes = (Harm.PARTITION, Harm.RESTART)
    least_members = 3
    seconds = (4.5, 6.0)
    takes_down = True

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self._restarting: list[str] = []  # members that this fault took down and has not brought back

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        """Draws the parameters. `members` lists the leader, the member to fall behind, then those to
        restart.
        """
        return {
            "members": [LEADER, *random.sample(members, len(members) - 1)],
            "lag_seconds": round(random.uniform(0.8, 1.5), 2),
        }

    async def start(self) -> None:
        await Fault.start(self)
        self.context.need_all_members()
        leader, stale, *others = self.members
        await self.target.links.block(self._lag, self.around([stale]))
        came_into_force(self)
        await asyncio.sleep(self.params["lag_seconds"])
        await self.begin()
        self._restarting = others
        self.context.down.update(others)
        for name in list(others):
            await self.target.members[name].kill()
            await self._bring_back(name)
        await self.target.links.release(self._lag)
        with suppress(Refused):
            await self._leader(other_than=leader)
            await asyncio.sleep(TWO_LEADERS)

    def effects(self) -> Iterable[Effect]:
        return [(link, None) for link in self.around(self.members[:1])]

    async def heal(self) -> None:
        await self.target.links.release(self._lag)
        await super().heal()
        for name in list(self._restarting):
            await self._bring_back(name)

    async def _bring_back(self, name: str) -> None:
        if self.target.members[name].pid is None:
            await self.target.members[name].restart()
        self._restarting.remove(name)
        self.context.down.discard(name)

    @property
    def _lag(self) -> str:
        return f"{self.id}-lag"

    def words(self) -> str:
        leader, stale, *_ = self.members
        return f"{leader} isolated as {stale} comes back"


@declares(severs_links=True, only_the_leader=True, assumes=[Assumption.ANY_LINKS, Assumption.LEADER])
class StaleLeader(LinkFault):
    """The leader is paused until another is elected, and resumes in isolation.

    The old leader has not noticed the time pass, so two members believe that they lead, and clients reach
    both. The fault took effect if the members used the old leader's links and another leader was elected
    meanwhile.
    """

    least_members = 3
    seconds = (3.0, 5.0)
    takes_down = True
    _holding = False
    _successor: str | None = None

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {"members": [LEADER], "oversleep_seconds": random.choice((0.0, 2.0))}

    async def start(self) -> None:
        name = await self._leader()
        self.members = [name]
        self.context.need_all_members()
        self._holding = True
        self.context.down.add(name)
        await self.begin()
        led = self.context.leader() == name
        await self.pause(name)
        with suppress(Refused):
            successor = await self._leader(other_than=name)
            self._successor = successor if led else None
        await asyncio.sleep(float(self.params["oversleep_seconds"]))
        await wake(self.target.members[name])
        await asyncio.sleep(TWO_LEADERS)

    def effects(self) -> Iterable[Effect]:
        return [(link, None) for link in self.around(self.members)]

    async def took_effect(self) -> bool:
        if self._gauntlet_use.is_counted and not await super().took_effect():
            return False
        self.proof = [f"{self._successor or 'no member'} was seen to take over while it was paused"]
        return self._successor is not None

    async def heal(self) -> None:
        await super().heal()
        if self._holding:
            await wake(self.target.members[self.members[0]])
            self.context.down.difference_update(self.members)

    def words(self) -> str:
        return f"{self.who} deposed without its knowledge"


class ClientCut(OfClients):
    """Clients cannot reach some of the members."""

    def effects(self) -> Iterable[Effect]:
        return [(link, None) for link in self.around(self.members)]

    def words(self) -> str:
        return f"clients of {self.who} cut off"


class ClientMute(OfClients):
    """Requests to some members, or their responses, are dropped."""

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {**super().draw(random, members), "lost": random.choice(("requests", "answers"))}

    def effects(self) -> Iterable[Effect]:
        toxic = SWALLOW_UP if self.params["lost"] == "requests" else SWALLOW_DOWN
        return [(link, [toxic]) for link in self.around(self.members)]

    def words(self) -> str:
        return f"{self.params['lost']} {'to' if self.params['lost'] == 'requests' else 'of'} {self.who} lost"


class ClientLatency(OfClients, Latency):
    """Client traffic of some members is delayed by 10 to 200 ms."""

    def words(self) -> str:
        return f"clients of {super().words()}"


class ClientSlice(OfClients, Slice):
    """Client traffic of some members arrives in pieces of a few bytes."""

    def words(self) -> str:
        return f"client {super().words()}"


class ClientBandwidth(OfClients):
    """Client links of some members are throttled to 1 to 16 KB/s."""

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {**super().draw(random, members), "rate_kb_s": random.choice((1, 4, 16))}

    def effects(self) -> Iterable[Effect]:
        toxics = both_ways("bandwidth", rate=self.params["rate_kb_s"])
        return [(link, toxics) for link in self.around(self.members)]

    def words(self) -> str:
        return f"clients of {self.who} limited to {self.params['rate_kb_s']} KB/s"


class ClientReset(OfClients, Reset):
    """Client connections to some members are reset repeatedly."""

    def words(self) -> str:
        return f"clients of {self.who} disconnected"


class ClientFlap(OfClients, Flap):
    """Client links of some members go down and up repeatedly."""

    def words(self) -> str:
        return f"client {super().words()}"
