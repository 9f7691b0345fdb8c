"""What faults can do to a simulated member."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from contextlib import suppress

from gauntlet.api import errors
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.targets.base import (
    DiskCounts,
    Member,
    TargetError,
)
from gauntlet.harness.targets.joining import TURNED_AWAY
from gauntlet.harness.targets.unsynced import in_words
from gauntlet.reference.server.release import VERSION
from gauntlet.simulation.cluster import CLIENT_PORT, LINK_PORT, peer_url
from gauntlet.simulation.files import Trigger
from gauntlet.simulation.process import Process

MOST_MISSED = 100  # entries: a thousand cost five seconds of CPU
AIM_SECONDS = 0.1
POWER_TRIES = 20  # looks, 50 ms apart, at whether the power has failed by itself


class SimulatedMember(Member):
    def __init__(self, process: Process, host: str, join: Callable[[str, str], None], aims: bool) -> None:
        super().__init__(process.name, f"{host}:{LINK_PORT}", f"{host}:{CLIENT_PORT}", None)
        self.peer_url = peer_url(host)
        self._join = join
        self._aims = aims
        self.process = process
        self.in_episodes = False  # then it crashes at once, and after a pause reads its connections in turn
        self.version = VERSION
        held = process.config.snapshot_count + process.config.catch_up_entries
        self.log_entries = held if held <= MOST_MISSED else None
        self.excused = False  # from ending by itself, while its disk is broken
        self._random = process.world.random(f"{process.name} power")
        self._ended_before: str | None = None
        self._refused_before = 0  # writes, in its earlier lives

    @property
    def ended(self) -> str | None:
        """Why it first died without an excuse. A fault that restarts it does not hide that."""
        return self._ended_before or (None if self.excused or self.turned_away else self.process.ended)

    @property
    def flags(self) -> list[str]:
        """Of its etcd; none where it runs our node, which gets its settings directly."""
        return []

    @property
    def turned_away(self) -> bool:
        return bool(TURNED_AWAY.search(self.process.ended or ""))

    @property
    def pid(self) -> int | None:
        """Of this life; each has its own."""
        return self.process.lives if self.process.running else None

    @property
    def running(self) -> bool:
        return self.process.running and not self.process.paused

    @property
    def paused(self) -> bool:
        return self.process.paused

    def state(self, pid: int) -> str | None:
        if pid != self.pid:
            return None
        return "T" if self.process.paused else "S"

    async def status(self, *, timeout: float | None = None) -> pb.StatusResponse:
        member = self.process.member
        if member is None or self.paused:
            raise errors.STOPPED.fresh()
        node = member.node
        header = pb.ResponseHeader(member_id=node.config.member_id)
        return pb.StatusResponse(header=header, leader=node.leader, raftTerm=node.term)

    async def kill(self) -> None:
        """Where the seed decides about the machines, every other time between two sends. One whose disk has
        failed is not waited for: it would end by itself meanwhile."""
        process = self._living()
        try:
            aims = self._aims and not self.in_episodes
            if aims and self._random.random() < 0.5 and process.files.refused == self._refused_before:
                await self._aim()
        finally:
            if process.running:
                process.kill()

    async def _aim(self) -> None:
        self.process.kill_after(self._random.randrange(4))
        await asyncio.sleep(AIM_SECONDS)

    async def restart(self) -> None:
        if self.process.running:
            raise TargetError(f"{self.name} is running")
        self._ended_before, self._refused_before = self.ended, self.process.files.refused
        self.process.start()

    async def pause(self) -> None:
        self._living().pause()

    async def resume(self) -> None:
        process = self._living()
        if self.in_episodes:
            process.machine.read_in_turn(self._random)
        process.resume()

    @property
    def must_stop_in_time(self) -> bool:
        """Our node guarantees that; etcd waits for its clients and for a new leader."""
        return True

    async def terminate(self, grace: float = 10.0) -> int:
        process = self._living()
        slowed, life = process.slowed, process.life
        process.terminate()
        with suppress(TimeoutError):
            async with asyncio.timeout(grace):
                while process.life is life:  # noqa: ASYNC110 - there is no event for it
                    await asyncio.sleep(0.01)
        if process.life is life:
            if self.must_stop_in_time and not process.paused and process.slowed == slowed:
                process.errors.append(f"it did not exit within {grace:g} s of the signal")
            process.kill()
        return 0

    async def join(self, cluster: str) -> None:
        await self.leave()
        self._join(self.name, cluster)

    async def leave(self) -> None:
        if self.process.running:
            self.process.kill()

    async def lose_power(self, syncs: int) -> str:
        process = self._living()
        before = Counter(process.files.fates)
        # A member that is just starting will catch up, and then its writes to the log are longest.
        weights = (1, 1, 4 if process.member is None else 1)
        [trigger] = self._random.choices((None, Trigger.RENAME, Trigger.LONG_WRITE), weights)
        process.lose_power_after(syncs, trigger)
        for _ in range(0 if self.in_episodes else POWER_TRIES):
            if not process.running:
                break
            await asyncio.sleep(0.05)
        else:
            process.lose_power()
        return in_words(process.files.fates - before)

    async def break_disk(self, error: int) -> None:
        self.process.files.failing = error
        self.excused = True

    async def flip_bit(self) -> str:
        self.excused = True
        return self.process.files.flip_bit()

    async def mend_disk(self) -> bool:
        self.process.files.failing = None
        if self.excused:
            self.excused, self.process.ended = False, None
        if not self.process.running:
            self.process.files.flip_back()
        return True

    async def slow_disk(self, ms: int) -> None:
        self.process.slow_ms = ms

    def disk_counts(self) -> DiskCounts:
        return DiskCounts(self.process.files.refused, self.process.slowed, self.process.stalls.held)

    def log_mark(self) -> object:
        return self.process.files.syncs

    async def set_clock(self, ahead: float, rate: float) -> None:
        self.process.clock.jump(ahead)
        self.process.clock.run_at(rate)

    async def wall_clock(self) -> float:
        return self.process.clock.wall()

    def log_tail(self, lines: int = 20) -> list[str]:
        return "".join(self.process.log.lines).splitlines()[-lines:]

    def _living(self) -> Process:
        if not self.process.running:
            raise TargetError(f"{self.name} is not running")
        return self.process
