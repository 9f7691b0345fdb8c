"""The faults `kill`, `pause`, `isolate` and `cut` for an external cluster, injected through a shell.

They replace the built-in faults of the same names, and only where the user has named one. They are in no
group, and a generated schedule never lets them take more than a minority.
"""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any, ClassVar, Final

from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.errors import printable
from gauntlet.harness.faults.declaration import declares
from gauntlet.harness.faults.fault import Fault, FaultContext, Params, Refused
from gauntlet.harness.faults.kinds import network, process
from gauntlet.harness.faults.shell import firewall
from gauntlet.harness.faults.shell.find_member_process import Machine, Wanted, survey
from gauntlet.harness.faults.shell.heartbeat import Hold, Steps
from gauntlet.harness.faults.shell.member_machine_shell import Shell
from gauntlet.harness.faults.shell.placeholders import fill_shell, values_of
from gauntlet.harness.records.external_cluster_status import ListedMember
from gauntlet.harness.targets.base import SHELL, TargetError, examination_of

if TYPE_CHECKING:
    from gauntlet.harness.faults.quorum_guard import Roll

LOOKS: Final = 5  # further heartbeats for a proof: followers send each other nothing for almost two seconds


class ShellFault(Fault):
    """Base class for faults that run shell commands on the members' machines.

    The fault begins only after it has opened a shell at each of its members and found their processes.
    """

    needs = SHELL
    whom = "one minority"
    takes_down = True
    in_groups = False
    overhead = 1.0
    tools: ClassVar[tuple[str, ...]] = ()  # that it needs there, beside those of every fault

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self._holds: dict[str, Hold] = {}
        self._machines: dict[str, Machine] = {}
        self._listed: Sequence[ListedMember] = ()
        self._began = 0.0

    @abstractmethod
    def _steps(self, name: str) -> Steps:
        """Returns the shell commands that apply, prove and undo the fault at one member. May raise
        Refused.
        """

    def _taken(self) -> list[str]:
        """Returns the members that this fault makes unavailable for a quorum."""
        return self.members

    async def start(self) -> None:
        # These load protobuf, which help and Tab must not wait for.
        from gauntlet.harness.faults.quorum_guard import protect_quorum
        from gauntlet.workloads.workload import together

        await super().start()
        for name in self.members:
            if examination_of(self.target).endpoint(name).leads_to_several:
                raise Refused(f"{name} leads to several members: give each member's own address")
        roll = await protect_quorum(self, self._taken(), trust_unseen=False)
        self._listed = roll.members
        members = {name: _member_at(name, roll, self.context) for name in self.members}
        for name, member in members.items():
            self._holds[name] = Hold(name, partial(self._open, name, self._command(name, member)))
        await together(self._survey(name, member) for name, member in members.items())
        steps = {name: self._steps(name) for name in self.members}
        self._began = asyncio.get_running_loop().time()
        await together(hold.begin(steps[name]) for name, hold in self._holds.items())

    async def took_effect(self) -> bool:
        """Returns whether the shells reported evidence of the fault, and it did not end early at any
        member.
        """
        holds = self._holds.values()
        for _ in range(LOOKS):
            if not self._is_proven([hold.proof for hold in holds]):
                await asyncio.gather(*(hold.next_heartbeat() for hold in holds))
        for name, hold in self._holds.items():
            self.proof.append(printable(f"{name}: {hold.proof or 'nothing was seen'}"))
            if hold.lost_at is not None:
                self.proof.append(f"it ended after {hold.lost_at - self._began:.1f} s, because {hold.lost}")
        return self._is_proven([hold.proof for hold in holds]) and not any(hold.lost for hold in holds)

    def _is_proven(self, proofs: Sequence[str]) -> bool:
        return all(proofs)

    async def heal(self) -> None:
        ends = await asyncio.gather(*(hold.end() for hold in self._holds.values()), return_exceptions=True)
        self.context.holding[self.id] = []
        for error in filter(None, ends):
            raise error

    def _command(self, name: str, member: ListedMember) -> str:
        values = values_of(name, self.target.members[name].direct, member.name)
        return fill_shell(self.target.options.shell, values)

    async def _open(self, name: str, command: str) -> Shell:
        return await Shell.open(name, command, self.target.options.directory / f"shell-{name}.log")

    async def _survey(self, name: str, member: ListedMember) -> None:
        from gauntlet.harness.targets.external.examination.query_member import (
            start_time,  # late, as in `start`
        )

        wanted = Wanted(name, member, await start_time(self.target, name))
        shell = await self._holds[name].connect()
        self._machines[name] = await survey(shell, wanted, self._listed, self.tools)


def _member_at(name: str, roll: Roll, context: FaultContext) -> ListedMember:
    member = next((member for member in roll.members if member.id == roll.ids[name]), None)
    if member is None:
        raise Refused(f"the cluster lists no member for {name}, which may be a proxy")
    is_ours = sum(name in held for held in context.holding.values()) > 1
    if name not in roll.responding and not is_ours:
        raise Refused(f"{name} does not respond")
    return member


@declares(kills=True)
class Kill(ShellFault):
    """Members are killed (SIGKILL), and their supervisors restart them."""

    kind = "process"
    causes = (Effect.RESTART,)
    seconds = process.Kill.seconds

    def _steps(self, name: str) -> Steps:
        pid = self._machines[name].pid
        return Steps(
            do=f"kill -KILL {pid}",
            undo="true",
            prove=f"grep -qs '^State:.[^ZX]' /proc/{pid}/status || echo process {pid} is gone",
        )

    def words(self) -> str:
        return f"{self.who} killed"


class Pause(ShellFault):
    """Members are paused (SIGSTOP), then resumed; their sockets still accept."""

    kind = "process"
    causes = (Effect.PAUSE,)
    only_holds = True
    seconds = process.Pause.seconds

    async def start(self) -> None:
        await super().start()
        self.paused += self.members

    def _steps(self, name: str) -> Steps:
        pid = self._machines[name].pid
        return Steps(
            do=f"kill -STOP {pid}",
            undo=f"kill -CONT {pid} 2>/dev/null || test ! -e /proc/{pid}",
            prove=f"grep -qs '^State:.T' /proc/{pid}/status && echo process {pid} is stopped",
        )

    async def heal(self) -> None:
        """Resumes the members, and records when each pause ended if it ended early. The lease checks need
        that.
        """
        for name, hold in self._holds.items():
            if hold.lost_at is not None:
                self.spans[name] = self._began, hold.lost_at
        await super().heal()

    def words(self) -> str:
        return f"{self.who} paused"


class _Partition(ShellFault):
    kind = "network"
    causes = (Effect.PARTITION,)
    only_holds = True
    tools = ("nft",)

    def _peers_of(self, name: str) -> list[ListedMember]:
        """Returns the other members. Raises Refused if one is on the same machine."""
        machine = self._machines[name]
        peers = [peer for peer in self._listed if peer.id != machine.member.id]
        for peer in peers:
            if machine.also_runs(peer):
                raise Refused(
                    f"{name} shares its network with {printable(peer.name)}, so a firewall cannot tell their"
                    " connections apart"
                )
        return peers

    def _note_links(self, name: str, others: Iterable[str]) -> None:
        links = {link for other in others for link in (f"{name}>{other}", f"{other}>{name}") if other != name}
        self.links = sorted({*self.links, *links})


@declares(severs_links=True)
class Isolate(_Partition):
    """Members are cut off from all others; their clients still reach them."""

    seconds = network.Isolate.seconds

    def _steps(self, name: str) -> Steps:
        machine, peers = self._machines[name], self._peers_of(name)
        if not peers:
            raise Refused(f"{name} is the only member")
        self._note_links(name, self.target.members)
        routes = machine.dialled(peers).union(*map(machine.routes_to, peers))
        return firewall.drop(routes, machine.listeners)

    def words(self) -> str:
        return f"{self.who} isolated"


class Cut(_Partition):
    """Two members cannot reach each other; both still reach the rest.

    Each side drops the connections that it dials, because NAT may hide where others come from.
    """

    least_members = 2

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return network.Cut.draw(random, members)

    def _taken(self) -> list[str]:
        """Returns only the first of the two members, because a quorum can still include one of them."""
        return self.members[:1]

    def _is_proven(self, proofs: Sequence[str]) -> bool:
        """Returns whether at least one side has dropped packets. The other side may have sent nothing."""
        return any(proofs)

    def _steps(self, name: str) -> Steps:
        self._peers_of(name)
        (other,) = set(self.members) - {name}
        here, there = self._machines[name], self._machines[other]
        dialled = {route for route in here.dialled([there.member]) if route[0] in there.addresses}
        routes = dialled | here.routes_to(there.member)
        if not routes:
            raise TargetError(f"the shell at {name} cannot tell at which address it reaches {other}")
        self._note_links(name, [other])
        return firewall.drop(routes)

    def words(self) -> str:
        return f"{' and '.join(self.members)} cut apart"


BY_SHELL: Final[Mapping[type[Fault], type[Fault]]] = {
    process.Kill: Kill,
    process.Pause: Pause,
    network.Isolate: Isolate,
    network.Cut: Cut,
}


def by_shell(kind: type[Fault]) -> type[Fault]:
    """Returns the shell-based variant of a fault for an external cluster, or the fault itself if it has
    none.
    """
    return BY_SHELL.get(kind, kind)
