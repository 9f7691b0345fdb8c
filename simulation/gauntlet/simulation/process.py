"""A member of the cluster as a process on a machine of its own: its lives, one after the other.

A life runs our node, or real etcd (etcd/life.py).

What is real: all of the node, from the flags to the log's records. What is simulated is what `server.host`
asks of the world. A worker's piece of work takes effect at the end of the time it takes; a process that dies
meanwhile dies between two effects of it.
"""

from __future__ import annotations

import asyncio
import io
from abc import ABC, abstractmethod
from asyncio import events
from collections import Counter, deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Any, cast

from gauntlet.harness.targets.base import POWER_LOST
from gauntlet.harness.targets.machine.unsynced_file import in_words
from gauntlet.reference.server.config import Config
from gauntlet.reference.server.host import Clock, Host
from gauntlet.reference.server.life import REFUSALS, live_in
from gauntlet.reference.server.log import Logger
from gauntlet.reference.server.member import DEFECT, Member
from gauntlet.simulation.clock import MachineClock
from gauntlet.simulation.files import Directory, FileSystem, ProcessFiles, Trigger
from gauntlet.simulation.loop import Killed, Loop
from gauntlet.simulation.net import Network
from gauntlet.simulation.story import Story
from gauntlet.simulation.world import World

MS = 1_000_000
MOST_EFFECTS = 12  # of a piece of work that a dying process may still bring about


@dataclass(slots=True)
class DiskSpeed:
    """How long a piece of work takes, shortest and longest, in ns."""

    log: tuple[int, int] = (MS // 5, 2 * MS)
    database: tuple[int, int] = (MS, 10 * MS)
    snapshot: tuple[int, int] = (2 * MS, 40 * MS)
    password: tuple[int, int] = (40 * MS, 60 * MS)

    def of(self, worker: str) -> tuple[int, int]:
        return {"disk": self.log, "database": self.database, "snapshots": self.snapshot}.get(
            worker, self.password
        )


@dataclass(slots=True)
class Stalls:
    """What waits until a fault is over: syncs, or lines of the log. Only real etcd can wait like that."""

    database: bool = False
    other_files: bool = False
    log: bool = False
    database_ms: int = 0  # for each sync
    held: int = 0  # how often something has waited


class Worker:
    """The node's port `Worker` without a thread."""

    def __init__(self, life: Life, name: str, on_failure: Callable[[Exception], None]) -> None:
        self._life = life
        self._name = name
        self._on_failure = on_failure
        self._random = life.process.world.random(f"{life.name} {name}")
        self._queue: deque[tuple[Callable[[], None], Callable[[], None]]] = deque()
        self._busy = self._failed = False
        self._idle: asyncio.Future[None] | None = None

    def submit(self, work: Callable[[], None], then: Callable[[], None], /) -> None:
        self._queue.append((work, then))
        self._next()

    async def close(self) -> None:
        while (self._busy or self._queue) and not self._failed:
            self._idle = self._life.loop.create_future()
            await self._idle

    def interrupt(self) -> None:
        """The process dies: part of what it was at has been done."""
        if self._busy:
            files = self._life.process.files
            files.effects_left, files.syncs_left = self._random.randrange(MOST_EFFECTS), None
            with suppress(Killed, Exception):
                self._queue[0][0]()
            files.effects_left = None

    def _next(self) -> None:
        if self._queue and not (self._busy or self._failed):
            self._busy = True
            process = self._life.process
            time = process.disk_time(self._name, self._random)
            process.world.after(time, self._life.loop.call_soon, self._do)
        elif not self._busy and self._idle is not None and not self._idle.done():
            self._idle.set_result(None)

    def _do(self) -> None:
        work, then = self._queue.popleft()
        self._busy = False
        try:
            work()
        except Exception as error:
            self._failed = True
            self._on_failure(error)
        else:
            then()
        self._next()


class LogFile(io.StringIO):
    """A member's log, in memory."""

    def __init__(self) -> None:
        super().__init__()
        self.lines: list[str] = []

    def write(self, text: str, /) -> int:
        self.lines.append(text)
        return len(text)


class Life(ABC):
    """What ends with the process."""

    def __init__(self, process: Process) -> None:
        self.process = process
        self.name = f"{process.name} life {process.lives}"
        self.files = ProcessFiles(process.files, self.die)
        self.loop = Loop(  # type: ignore[abstract]  # asyncio asks for no more than this
            process.world,
            process.machine,
            process.clock,
            self.unhandled,
            process.storm,
            process.died,
        )
        self.member: Member | None = None
        self.told_to_end = False

    @abstractmethod
    def begin(self) -> None: ...

    @abstractmethod
    def terminate(self) -> bool:
        """Delivers SIGTERM. False if nothing handles it yet."""

    @property
    @abstractmethod
    def leads(self) -> int:
        """The term in which it believes that it leads, or 0."""

    def unhandled(self, what: str, error: BaseException | None) -> None:
        self.process.unhandled(what, error)

    def die(self) -> None:
        self.loop.dying = True

    def end(self) -> None:
        self.loop.kill()
        self.files.process_ended()


class NodeLife(Life):
    def __init__(self, process: Process) -> None:
        super().__init__(process)
        if process.story is not None:
            self.loop.on_turn = partial(process.story.turned, process)
        self.stop: asyncio.Event | None = None
        self.workers: list[Worker] = []

    def begin(self) -> None:
        self.loop.call_soon(lambda: self.loop.create_task(self._run()))

    async def _run(self) -> None:
        process = self.process
        self.stop = asyncio.Event()
        host = Host(
            Clock(process.clock.monotonic, process.clock.wall),
            self.files,
            process.world.random(self.name),
            self._make_worker,
            cast(Any, process.machine.open_socket),
            lambda host: host,
            lambda registry: None,  # it would be ours
        )
        try:
            reason = await live_in(
                process.config, process.logger, host, self.stop, partial(setattr, self, "member")
            )
        except Exception as error:  # whatever it is, it ends the process
            reason = f"{type(error).__name__}: {error}"
            if not isinstance(error, (*REFUSALS, OSError)):
                reason = f"{DEFECT}: {reason}"
        process.left(reason)

    def _make_worker(self, name: str, on_failure: Callable[[Exception], None], /) -> Worker:
        worker = Worker(self, name, on_failure)
        self.workers.append(worker)
        return worker

    def terminate(self) -> bool:
        if self.stop is None or self.member is None:
            return False
        self.loop.call_soon(self.stop.set)
        return True

    @property
    def leads(self) -> int:
        return self.member.node.term if self.member is not None and self.member.node.is_leader else 0

    def end(self) -> None:
        for worker in self.workers:
            worker.interrupt()
        super().end()


class Process:
    """States: down -> running (start) -> paused (pause) -> running (resume) -> down (kill, lose_power, or by
    itself: then `ended` says how)."""

    def __init__(
        self,
        world: World,
        network: Network,
        name: str,
        address: str,
        config: Config,
        rate: float,
        speed: DiskSpeed,
    ) -> None:
        self.world = world
        self.name = name
        self.config = config
        self.machine = network.add_machine(name, address)
        self.clock = MachineClock(world, rate)
        self.files = FileSystem(world.random(f"{name} files"), world.note)
        self.speed = speed
        self.log = LogFile()
        self.logger = Logger(config.log_level, [self.log], config.log_format, None, self.clock.wall)
        self.ended: str | None = None
        self.errors: list[str] = []  # that nothing in the node handled, and that no fault excuses
        self.slow_ms = 0  # that every write may take longer
        self.slowed = 0
        self.stalls = Stalls()
        self.delays_locks = False
        self.interleaving = 0
        self.failure = ""  # of the simulator or the real machine, which says nothing about the member
        self.new_life: Callable[[Process], Life] = NodeLife
        self.lives = 0
        self.story: Story | None = None
        self.life: Life | None = None
        self._graves: list[Life] = []

    @property
    def running(self) -> bool:
        return self.life is not None

    @property
    def is_current(self) -> bool:
        """Whether it is this process that runs at the moment."""
        return self.life is not None and events._get_running_loop() is self.life.loop

    @property
    def paused(self) -> bool:
        return self.life is not None and self.life.loop.paused

    @property
    def member(self) -> Member | None:
        """The member of this life, once there is one."""
        return None if self.life is None else self.life.member

    def begin_anew(self, config: Config) -> None:
        """Another member is to run here: nothing is left on the disk."""
        assert self.life is None
        self.config = config
        self.files.root = Directory()

    def start(self) -> None:
        assert self.life is None
        self.machine.powered = True
        self.ended = None
        self.lives += 1
        self.life = self.new_life(self)
        self.life.begin()
        self.tell("starts")

    def kill(self) -> None:
        self.tell("is killed")
        self._end()

    def kill_after(self, sends: int) -> None:
        """It is killed when it is to send something once more than so often."""
        if self.life is not None:
            self.machine.sends_left, self.machine.on_silence = sends, self.life.die

    def lose_power(self) -> None:
        """The machine is off until the next `start`, and has only what was synced."""
        self.tell("loses its power")
        self.machine.powered = False
        self._end()
        before = Counter(self.files.fates)
        self.files.lose_power()
        self.log.write(f"{POWER_LOST}: {in_words(self.files.fates - before)}\n")

    def lose_power_after(self, syncs: int, trigger: Trigger | None = None) -> None:
        """The machine goes off when the member is to sync its files once more than so often, counted from the
        trigger."""
        self.files.syncs_left, self.files.trigger = syncs, trigger

    def pause(self) -> None:
        if self.life is not None:
            self.tell("is paused")
            self.life.loop.pause()

    def resume(self) -> None:
        if self.life is not None:
            self.tell("goes on")
            self.life.loop.resume()

    def terminate(self) -> None:
        """SIGTERM: the member ends in its own time."""
        life = self.life
        if life is not None:
            life.told_to_end = True
            if not life.terminate():
                self._end()

    def disk_time(self, worker: str, random: Random) -> int:
        """How long a piece of work takes, in ns."""
        time = random.randint(*self.speed.of(worker))
        if self.slow_ms and worker != "bcrypt":
            time += random.randint(0, self.slow_ms * MS)
            self.slowed += 1
        return time

    # What a life reports.

    def left(self, reason: str | None) -> None:
        """The process has come to its own end."""
        life = self.life
        assert life is not None
        if reason is not None and reason.startswith(DEFECT):
            self.errors.append(reason)
        if reason is not None or not life.told_to_end:
            self.ended = reason or "it was removed from the cluster"
        self.tell(f"ends: {reason or 'as it was told to'}")
        self._end()

    def died(self) -> None:
        """In the middle of something, because it was killed there or the power failed."""
        if self.machine.silenced:
            self.kill()
        else:
            self.lose_power()

    def storm(self, what: str) -> None:
        self.ended = what
        self.errors.append(what)
        self.tell(what)
        self._end()

    def unhandled(self, what: str, error: BaseException | None) -> None:
        self.errors.append(f"{what}: {type(error).__name__}: {error}" if error is not None else what)

    def bury(self) -> None:
        """At the end of the world: nothing of this process is left to run."""
        self._end()
        for life in self._graves:
            life.loop.bury()
        self._graves.clear()

    def tell(self, what: str) -> None:
        if self.story is not None:
            self.story.event(self.name, what)

    def _end(self) -> None:
        life, self.life = self.life, None
        if life is not None:
            life.end()
            self.files.syncs_left = None  # the next life is not to lose its power for this one
            self.machine.process_ended()
            self._graves.append(life)
