"""A simulated member as a process on its own machine. Each period from a start to an exit is a `Life`.

A life runs Gauntlet's node, or real etcd (etcd/life.py).

All of the node's code is real, from the flags to the WAL's records. Only the operating system services in
`server.host` are simulated. A worker's job takes effect at the end of its simulated duration. A process that
dies meanwhile dies between two of the job's file operations.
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

from gauntlet.harness.targets.machine.unsynced_file import in_words
from gauntlet.harness.text.member_log_parser import POWER_LOST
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
    """The shortest and longest simulated duration, in ns, of each kind of background job, such as a WAL
    write.
    """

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
    """Which of a member's syncs and log writes a fault currently blocks. Only real etcd can be stalled like
    this.
    """

    database: bool = False
    other_files: bool = False
    log: bool = False
    database_ms: int = 0  # for each sync
    held: int = 0  # how often something has waited


class Worker:
    """The simulated version of the node's `Worker` thread, which runs jobs in order after a simulated
    delay.
    """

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
        """Runs a random part of the job in progress, to simulate that the process died in the middle of
        it.
        """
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
    """One run of a simulated process from start to exit, with the event loop and open files that end with
    it.
    """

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
        """Delivers SIGTERM to the process. Returns False if it has no handler for the signal yet."""

    @property
    @abstractmethod
    def leads(self) -> int:
        """The Raft term in which this member believes that it is the leader, or 0 if it does not."""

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
    """A simulated member's process, with its machine, clock and disk, which persist across restarts.

    States: down -> running (start) -> paused (pause) -> running (resume) -> down (kill, lose_power, or by
    itself, in which case `ended` has the reason).
    """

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
        """Whether the code that is executing right now belongs to this simulated process."""
        return self.life is not None and events._get_running_loop() is self.life.loop

    @property
    def paused(self) -> bool:
        return self.life is not None and self.life.loop.paused

    @property
    def member(self) -> Member | None:
        """The node's `Member` object in the running process, or None if there is none (yet)."""
        return None if self.life is None else self.life.member

    def begin_anew(self, config: Config) -> None:
        """Erases the disk and sets a new configuration, so that a new member can start on this machine."""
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
        """Arranges for the process to be killed when it attempts a network send, after `sends` more have
        succeeded.
        """
        if self.life is not None:
            self.machine.sends_left, self.machine.on_silence = sends, self.life.die

    def lose_power(self) -> None:
        """Cuts the machine's power until the next `start`. The process ends, and unsynced data may be
        lost.
        """
        self.tell("loses its power")
        self.machine.powered = False
        self._end()
        before = Counter(self.files.fates)
        self.files.lose_power()
        self.log.write(f"{POWER_LOST}: {in_words(self.files.fates - before)}\n")

    def lose_power_after(self, syncs: int, trigger: Trigger | None = None) -> None:
        """Arranges for the machine to lose power at a sync, after `syncs` more have succeeded.

        With a `trigger`, the count starts only once that file system event has occurred.
        """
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
        """Sends SIGTERM, so that the member shuts down gracefully. Without a handler yet, it ends at once."""
        life = self.life
        if life is not None:
            life.told_to_end = True
            if not life.terminate():
                self._end()

    def disk_time(self, worker: str, random: Random) -> int:
        """Returns a random duration in ns for one job of the named worker, including any slow-disk delay."""
        time = random.randint(*self.speed.of(worker))
        if self.slow_ms and worker != "bcrypt":
            time += random.randint(0, self.slow_ms * MS)
            self.slowed += 1
        return time

    # What a life reports.

    def left(self, reason: str | None) -> None:
        """Records that the process has exited by itself. `reason` is the error, or None for a clean exit."""
        life = self.life
        assert life is not None
        if reason is not None and reason.startswith(DEFECT):
            self.errors.append(reason)
        if reason is not None or not life.told_to_end:
            self.ended = reason or "it was removed from the cluster"
        self.tell(f"ends: {reason or 'as it was told to'}")
        self._end()

    def died(self) -> None:
        """Ends the simulated process once it has reached the point at which it was set to crash.

        It is killed if that point was a network send, and otherwise its machine loses power.
        """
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
        """Ends the process and closes the coroutines of all its earlier runs, when the simulation is over."""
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
