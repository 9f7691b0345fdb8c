"""Makes the calls of a fault, while other faults may keep members from answering."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Final, TypeVar

from gauntlet.api.errors import RpcError
from gauntlet.harness.faults.fault import FaultContext
from gauntlet.harness.targets.base import Member, NotServing

if TYPE_CHECKING:
    from gauntlet.workloads.client import Client

T = TypeVar("T")

SECONDS: Final = 40.0  # for a change: it takes a quorum, and one of members five seconds without a break
AGAIN: Final = 0.5  # seconds between two tries


class NotYet(Exception):
    """The cluster has answered, but is not as it is wanted."""


class Administrator:
    """One call to a member at a time, each a line of the history. `without` is asked only by name."""

    def __init__(self, context: FaultContext, without: Member | None = None) -> None:
        self._context = context
        self._without = without
        self._clients: dict[str, Client] = {}
        self._turn = 0

    @property
    def reachable(self) -> list[str]:
        """The members that run; all, when none does."""
        members = [each for each in self._context.target.members.values() if each is not self._without]
        return [each.name for each in [each for each in members if each.running] or members]

    def client(self, member: str = "") -> Client:
        """Of this member, or of any."""
        member = member or self.reachable[self._turn % len(self.reachable)]
        if member not in self._clients:
            self._clients[member] = self._context.connect(member)
        return self._clients[member]

    async def ask(self, rpc: str, member: str = "", /, **fields: Any) -> Any:
        """A unary call by its name, `Cluster/MemberRemove`, with the fields of its request. RpcError."""
        from gauntlet.api.messages import services  # lists of faults do without
        from gauntlet.workloads.client import PATHS

        return await self.client(member).call(rpc, services[PATHS[rpc]].request(**fields))

    async def id_of(self, member: str) -> int:
        return int((await self.ask("Maintenance/Status", member)).header.member_id)

    async def until_done(
        self, change: Callable[[], Awaitable[T]], otherwise: str, seconds: float = SECONDS
    ) -> T:
        """Tries while it raises RpcError or NotYet, so it must bear being done twice. NotServing in the end,
        with the words of `otherwise`."""
        deadline = asyncio.get_running_loop().time() + seconds
        while True:
            try:
                return await change()
            except (RpcError, NotYet) as error:
                if asyncio.get_running_loop().time() > deadline:
                    raise NotServing(f"{otherwise}: {error}") from error
                self._turn += 1  # clients may be cut off from one of them
                await asyncio.sleep(AGAIN)
