"""Drives one real etcd process in the simulator, from its start to its exit.

Rules:
1. etcd gets a step when something has arrived for it, or when its next timer is due. A step takes no time.
2. The effects of a step are carried out in order, so a member can die between any two.
3. If goroutines are still busy after a step's quantum of work, time passes before the next one.
4. A goroutine spins if it stays busy for BUSY_SECONDS, or never ends a step. That ends the member, with the
   stack in its log.
5. Once a trap (a breakpoint) has made a file operation fail, an exit does not count as a crash.
6. Input that is not urgent (see `sockets`) gets no step of its own. It waits for the next one, which a
   member's timers bring within a heartbeat.
"""

from __future__ import annotations

import re
import signal
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from gauntlet.harness.settings.instrumented_etcd_environment import COUNTERS, counters_file
from gauntlet.simulation.etcd.disk import Disk, copy_out
from gauntlet.simulation.etcd.protocol import DELAY_LOCKS, FRAME, HOLD_LOG, STEP, Child
from gauntlet.simulation.etcd.sockets import Sockets
from gauntlet.simulation.etcd.trap import EtcdTrap
from gauntlet.simulation.loop import Handle
from gauntlet.simulation.process import MS, Life, Process
from gauntlet.simulation.world import SECOND

BUSY_SECONDS: Final = 20
SPINS: Final = "a goroutine spins"
_ROLE: Final = re.compile(r"became (leader|follower|candidate|pre-candidate) at term (\d+)")
_BUSY: Final = re.compile(r"^goroutine .*\[runn(?:ing|able).*\n(?:.+\n)+", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Launch:
    """The settings with which a simulated member's etcd process is started. `data` is its real data
    directory.
    """

    binary: Path
    flags: Sequence[str]
    environment: Mapping[str, str]
    data: Path
    coverage: bool = False
    trap: EtcdTrap = field(default_factory=EtcdTrap)


class EtcdLife(Life):
    def __init__(self, process: Process, launch: Launch) -> None:
        super().__init__(process)
        self._launch = launch
        self._child: Child | None = None
        self._inbox: list[bytes] = []
        self._step_due = True
        self._now = self._next = 0  # by the machine's monotonic clock, ns
        self._busy_since: int | None = None
        self._timer: Handle | None = None
        self._leads = 0
        self._handlers: dict[bytes, Callable[[int, int, bytes], object]] = {
            **Sockets(self.loop, process.machine, self._send, self._queue).handlers,
            **Disk(self, self._send).handlers,
            **launch.trap.handlers,
            b"g": self._logged,
            b"h": self._log_waits,
            b"!": lambda _id, _number, said: self._fail(f"{launch.data}: {said.decode()}"),
        }

    def begin(self) -> None:
        launch, process = self._launch, self.process
        random = process.world.random(f"{self.name} interleaving {process.interleaving}")
        environment = {**launch.environment, "GAUNTLET_SCHEDULE": str(random.getrandbits(63))}
        if launch.coverage:
            environment[COUNTERS] = f"../{counters_file(process.name, process.lives)}"
        process.files.journaled = True
        copy_out(process.files, launch.data)
        self._child = Child(launch.binary, launch.flags, environment, launch.data)
        launch.trap.life_began(self._send)
        self.loop.call_later(random.uniform(0.01, 0.05), self._step)  # or all members would tick together

    def terminate(self) -> bool:
        self._send(b"T", 0, 0, b"")
        return True

    def end(self) -> None:
        super().end()
        self._launch.trap.life_ended()
        if self._child is not None:
            self._child.end(gently=self._launch.coverage)

    @property
    def leads(self) -> int:
        return self._leads

    def goroutines(self) -> str:
        assert self._child is not None
        return self._child.goroutines()

    def _queue(self, kind: bytes, id: int, number: int, data: bytes) -> None:
        self._inbox += FRAME.pack(kind, id, number, len(data)), data

    def _send(self, kind: bytes, id: int, number: int, data: bytes) -> None:
        self._queue(kind, id, number, data)
        if not self._step_due:
            self._step_due = True
            self.loop.call_soon(self._step)

    def _wake(self) -> None:
        self._now, self._next = max(self._now, self._next), 0  # seconds as floats may fall short of it
        if not self._step_due:
            self._step()

    def _step(self) -> None:
        process, loop, child = self.process, self.loop, self._child
        assert child is not None
        data, self._inbox, self._step_due = b"".join(self._inbox), [], False
        now = self._now = max(self._now, int(process.clock.monotonic() * SECOND))
        flags = (DELAY_LOCKS if process.delays_locks else 0) | (HOLD_LOG if process.stalls.log else 0)
        head = STEP.pack(now, process.clock.wall_ns(now), len(data), flags, process.files.failing or 0)
        frames, due = child.step(head + data)
        for kind, id, number, data in frames:
            self._handlers[kind](id, number, data)
            if loop.dying:
                return
        if due is None:
            self._exited(child)
            return
        if due > now:
            self._busy_since = None
        else:
            self._busy_since = self._busy_since or now
            if now - self._busy_since > BUSY_SECONDS * SECOND:
                self._spins(child.goroutines())
                return
            due = now + MS + (now - self._busy_since) // 20
        if due != self._next:
            if self._timer is not None:
                self._timer.cancel()
            # One that waits to log its first line has no timer yet, and nothing tells it when it may.
            self._next = min(due, now + (1 if process.stalls.log else 60) * SECOND)
            self._timer = loop.call_at(self._next / SECOND, self._wake)

    def _logged(self, _id: int, _number: int, data: bytes) -> None:
        process, line = self.process, data.decode(errors="replace")
        process.log.write(line)
        process.world.note(data)
        if " became " in line and (found := _ROLE.search(line)):
            self._leads = int(found[2]) if found[1] == "leader" else 0
            process.tell(found[0])

    def _log_waits(self, _id: int, _number: int, _data: bytes) -> None:
        self.process.stalls.held += 1

    def _exited(self, child: Child) -> None:
        code = child.wait()
        if child.spun:
            self._spins(child.printed())
        elif code < 0:
            self._fail(f"its process got {signal.Signals(-code).name} from outside the simulator")
        else:
            self.process.log.write(child.printed())
            may_exit = self._launch.trap.has_failed
            self.process.left(None if self.told_to_end else f"exit code {code}")
            if may_exit:
                self.process.ended = None

    def _spins(self, stacks: str) -> None:
        self.process.log.write("\n".join([f"fatal error: {SPINS}", *(_BUSY.findall(stacks) or [stacks])]))
        self.process.left(SPINS)

    def _fail(self, why: str) -> None:
        self.process.failure = why
        self.die()

    def unhandled(self, what: str, error: BaseException | None) -> None:
        """Records an unhandled exception as a failure of the simulator, and ends the process.

        It cannot be etcd's fault, because the only Python code in this event loop is the simulator's.
        """
        self._fail(f"{what}: {error!r}")
