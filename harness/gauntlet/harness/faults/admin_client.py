"""Makes the calls of a fault, while other faults may keep members from answering."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection
from typing import TYPE_CHECKING, Any, Final, TypeVar

from gauntlet.api.errors import RpcError
from gauntlet.harness.faults.fault import FaultContext, Params, Refused
from gauntlet.harness.targets.base import Member, NotServing

if TYPE_CHECKING:
    from gauntlet.workloads.client import Client

T = TypeVar("T")

SECONDS: Final = 40.0  # for a change: it takes a quorum, and one of members five seconds without a break
REFUSED_SECONDS: Final = 10.0  # twice those five
AGAIN: Final = 0.5  # seconds between two tries
HASTY_AGAIN: Final = 0.02  # the same at first in a hasty procedure; it doubles with every try
HASTY: Final = "hasty"  # the parameter of a procedure that faults/planning/hasty_procedures.py describes


def is_hasty(params: Params) -> bool:
    return bool(params.get(HASTY))


def hastily(params: Params) -> str:
    """Returns the end of a procedure's `words`."""
    return ", hastily" if is_hasty(params) else ""


class NotYet(Exception):
    """The cluster has answered, but is not as it is wanted."""


class Administrator:
    """One call to a member at a time, each a line of the history. `without` is asked only by name.

    A `hasty` one sends each call to the next member. Once a try has failed it stays with one for the whole of
    each try, or a single member that clients cannot reach would spoil them all."""

    def __init__(self, context: FaultContext, without: Member | None = None, hasty: bool = False) -> None:
        self._context = context
        self._without = without
        self._clients: dict[str, Client] = {}
        self._turn = 0
        self.lasting_refusals: Collection[RpcError] = ()
        """`until_done` raises Refused for one of these, once it has tried for REFUSED_SECONDS."""
        self._hasty = self._moves_on = hasty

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

        if self._moves_on and not member:
            self._turn += 1
        return await self.client(member).call(rpc, services[PATHS[rpc]].request(**fields))

    async def id_of(self, member: str) -> int:
        return int((await self.ask("Maintenance/Status", member)).header.member_id)

    async def until_done(
        self, change: Callable[[], Awaitable[T]], otherwise: str, seconds: float = SECONDS
    ) -> T:
        """Tries while it raises RpcError or NotYet, so it must bear being done twice. NotServing in the end,
        with the words of `otherwise`."""
        now = asyncio.get_running_loop().time
        began = now()
        pause = HASTY_AGAIN if self._hasty else AGAIN
        self._moves_on = self._hasty
        while True:
            try:
                return await change()
            except (RpcError, NotYet) as error:
                if error in self.lasting_refusals and now() > began + REFUSED_SECONDS:
                    raise Refused(str(error)) from error
                if now() > began + seconds:
                    raise NotServing(f"{otherwise}: {error}") from error
                self._turn += 1  # clients may be cut off from one of them
                self._moves_on = False
                await asyncio.sleep(pause)
                pause = min(2 * pause, AGAIN)
