"""Records stalls: periods in which a member gave no status, although no fault had stopped it.

This applies to clusters that Gauntlet starts. The machine may have delayed the member, or it may have hung by
itself. So a stall is not a fault, and excuses nothing. It can satisfy the precondition of a known bug, and
the diagnosis uses it to name the unresponsive member.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.faults.injector_dependencies import Clock, Writer
from gauntlet.harness.targets.base import Target
from gauntlet.harness.targets.external.examination.query_member import is_disconnection, is_silence
from gauntlet.harness.targets.learned_target_facts import state_of

LEAST_SECONDS: Final = 1.0  # of a stall, unless the election timeout is shorter


class Stalls:
    """Detects members that stop responding, and writes each stall to the leader records once it has ended."""

    def __init__(self, target: Target, clock: Clock, writer: Writer) -> None:
        self._target, self._clock, self._writer = target, clock, writer
        self._least_ns = 1e9 * min(LEAST_SECONDS, state_of(target).election_timeout or LEAST_SECONDS)
        self._responded: dict[str, tuple[int, int | None]] = {}  # when it last did, and its process then
        self._silent: set[str] = set()

    async def note(self, asked_ns: int, outcomes: Mapping[str, pb.StatusResponse | RpcError]) -> None:
        """Updates the stalls from one poll: each member's status or error, requested at `asked_ns`."""
        if all(map(is_silence, outcomes.values())):  # Gauntlet itself may have stood still
            return
        for name, outcome in outcomes.items():
            member = self._target.members.get(name)
            if member is None or member.paused or is_disconnection(outcome):
                self._end(name)
            elif not is_silence(outcome):
                self._end(name)
                self._responded[name] = asked_ns, member.pid
            elif name in self._responded and self._responded[name][1] == member.pid:
                self._silent.add(name)

    def close(self) -> None:
        for name in sorted(self._silent):
            self._end(name)

    def _end(self, name: str) -> None:
        now = self._clock.ns()
        start_ns, _ = self._responded.pop(name, (now, None))
        if name in self._silent and now - start_ns >= self._least_ns:
            self._writer.write({"type": "stall", "at_ns": now, "since_ns": start_ns, "stalled": name})
            self._writer.flush()
        self._silent.discard(name)
