"""Sends a fault's administrative requests, with retries, as other faults may keep members from responding."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection
from typing import TYPE_CHECKING, Any, Final

from gauntlet.api.errors import RpcError
from gauntlet.harness.faults.fault import FaultContext, Params, Refused
from gauntlet.harness.targets.base import Member, NotServing

if TYPE_CHECKING:
    from gauntlet.workloads.client import Client


SECONDS: Final = 40.0  # for a change: it takes a quorum, and one of members five seconds without a break
REFUSED_SECONDS: Final = 10.0  # twice those five
AGAIN: Final = 0.5  # seconds between two tries
HASTY_AGAIN: Final = 0.02  # the same at first in a hasty procedure; it doubles with every try
HASTY: Final = "hasty"  # the parameter of a procedure that faults/planning/hasty_procedures.py describes


def is_hasty(params: Params) -> bool:
    return bool(params.get(HASTY))


def hastily(params: Params) -> str:
    """Returns the suffix for the description of a fault with several steps, such as replacing a member: ",
    hastily" if it does not wait for the members to catch up between steps, and otherwise "".
    """
    return ", hastily" if is_hasty(params) else ""


class NotYet(Exception):
    """Raised to request a retry when the cluster has responded, but is not in the desired state yet."""


class Administrator:
    """The client through which a fault sends administrative requests. Each is recorded in the history.

    It calls one member at a time. A member given as `without` is avoided unless a call names it.

    With `hasty=True`, each call goes to the next member. Once a procedure of several calls has failed, each
    retry keeps to one member, or a single member that clients cannot reach would make every retry fail.
    """

    def __init__(self, context: FaultContext, without: Member | None = None, hasty: bool = False) -> None:
        self._context = context
        self._without = without
        self._clients: dict[str, Client] = {}
        self._turn = 0
        self.lasting_refusals: Collection[RpcError] = ()
        """The errors that mean the cluster refuses the fault's request for good. If one still comes after
        REFUSED_SECONDS of retries, `until_done` gives up and raises Refused.
        """
        self._hasty = self._moves_on = hasty

    @property
    def reachable(self) -> list[str]:
        """The names of the members to send requests to: the running ones, or all if none is running. The
        member that this client was created to avoid is left out.
        """
        members = [each for each in self._context.target.members.values() if each is not self._without]
        return [each.name for each in [each for each in members if each.running] or members]

    def client(self, member: str = "") -> Client:
        """Returns a client of the named member, or of any reachable member if none is named."""
        member = member or self.reachable[self._turn % len(self.reachable)]
        if member not in self._clients:
            self._clients[member] = self._context.connect(member)
        return self._clients[member]

    async def ask(self, rpc: str, member: str = "", /, **fields: Any) -> Any:
        """Sends a unary request with these fields, and returns the response or raises RpcError.

        `rpc` is a name such as `Cluster/MemberRemove`.
        """
        from gauntlet.api.messages import services  # lists of faults do without
        from gauntlet.workloads.client import PATHS

        if self._moves_on and not member:
            self._turn += 1
        return await self.client(member).call(rpc, services[PATHS[rpc]].request(**fields))

    async def id_of(self, member: str) -> int:
        return int((await self.ask("Maintenance/Status", member)).header.member_id)

    async def until_done[T](
        self, change: Callable[[], Awaitable[T]], otherwise: str, seconds: float = SECONDS
    ) -> T:
        """Retries `change` while it raises RpcError or NotYet, and returns its result. It must be idempotent.

        After `seconds`, raises NotServing with the message `otherwise`.
        """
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
