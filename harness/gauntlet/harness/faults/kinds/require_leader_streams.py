"""A fault that leaves a member without a leader until it has to end the streams that require a leader.

Rules:
1. The streams are opened before the member is isolated. One that it refuses or ends before then is left out.
2. Time counts only while the member runs, and promptly reports that it has no leader.
3. The fault polls until the member has ended the streams, or has kept one open for longer than the check
   allows. Only then does it record a measurement, and only then has it taken effect.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING, Any, Final

from gauntlet.api.errors import NO_LEADER, Code, RpcError
from gauntlet.harness.faults.declaration import Assumption, declares
from gauntlet.harness.faults.fault import note_failure, noting_failure, observer_of
from gauntlet.harness.faults.kinds.network import Isolate
from gauntlet.harness.targets.deadlines import ASSUMED_ELECTION_TIMEOUT
from gauntlet.harness.targets.learned_target_facts import state_of

if TYPE_CHECKING:
    from gauntlet.harness.client import Stream
    from gauntlet.harness.targets.external.examination.query_member import Call

ELECTION_TIMEOUTS: Final = 6  # for which a stream may stay open; etcd ends it after three or four
LOOK_SECONDS: Final = 0.2
OPEN: Final = "open_without_leader"  # the measured seconds
ENDED: Final = "ended_streams"  # the measured number, if the member ended all
_LOGIN_SECONDS: Final = 5.0
_PATIENCE: Final = 3  # times as long as the check needs, for the loss of the leader and for late statuses


@declares(exists_for=("liveness", "require_leader"), assumes=[Assumption.ANY_LINKS, Assumption.LEADER])
class Leaderless(Isolate):
    """One member is isolated until it ends the streams that require a leader. No group includes it."""

    whom = "one"
    seconds = (0.5, 1.0)
    in_groups = False

    async def begin(self) -> None:
        from gauntlet.harness.faults.observers.status_poller import view_of  # lists of faults do without

        async with AsyncExitStack() as stack:
            view = await stack.enter_async_context(view_of(self.target, observer_of(self.context)))
            if call := view.calls.get(self.members[0]):
                await self.__has_a_leader(call, _LOGIN_SECONDS)  # it logs in, which takes a quorum
            streams = await self.__open_streams(stack)
            await super().begin()
            if streams and call:
                await self.__measure(streams, call)

    async def took_effect(self) -> bool:
        is_isolated = await super().took_effect()
        if OPEN not in self.measured:
            self.proof.insert(0, f"no stream was judged while {self.who} had no leader")
        return is_isolated and OPEN in self.measured

    async def __open_streams(self, stack: AsyncExitStack) -> list[Stream[Any, Any]]:
        address = self.target.members[self.members[0]].direct
        client = await stack.enter_async_context(self.target.connect(address, 2.0))
        client.requires_leader = True
        streams: list[Stream[Any, Any]] = []
        for open_stream in (client.watch, client.lease_keep_alive):
            with noting_failure(self, "opening a stream"):
                stream: Stream[Any, Any] = await open_stream()
                stack.push_async_callback(stream.close)
                if error := await _end_of(stream):
                    raise error
                streams.append(stream)
        return streams

    async def __measure(self, streams: Sequence[Stream[Any, Any]], call: Call) -> None:
        now = asyncio.get_running_loop().time
        allowed = ELECTION_TIMEOUTS * (state_of(self.target).election_timeout or ASSUMED_ELECTION_TIMEOUT)
        deadline, without = now() + _PATIENCE * max(allowed, ELECTION_TIMEOUTS), 0.0
        for stream in streams:
            while (error := await _end_of(stream)) is None:
                if (has_a_leader := await self.__has_a_leader(call)) is not None:
                    without = 0.0 if has_a_leader else round(without + LOOK_SECONDS, 3)
                if without > allowed:
                    self.measured[OPEN] = without
                    return
                if now() > deadline:
                    return
            if error != NO_LEADER and await self.__has_a_leader(call) is not False:
                note_failure(self, "a stream", error)
                return
        self.measured |= {OPEN: without, ENDED: len(streams)}

    async def __has_a_leader(self, call: Call, seconds: float = LOOK_SECONDS / 2) -> bool | None:
        """Returns whether the member's status names a leader, or None if it does not respond in time."""
        from gauntlet.api.messages import etcdserverpb as pb  # lists of faults do without

        with noting_failure(self, "a request for the status"):
            return bool((await call("Maintenance/Status", pb.StatusRequest(), seconds)).leader)
        return None


async def _end_of(stream: Stream[Any, Any]) -> RpcError | None:
    """Waits briefly for the stream to end. Returns the error that ended it, or None if it is still open."""
    try:
        response = await stream.receive(LOOK_SECONDS)
    except RpcError as error:
        return error
    except TimeoutError:
        return None
    return RpcError(Code.UNAVAILABLE, "the member ended the stream") if response is None else None
