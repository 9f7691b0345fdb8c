"""The live state of a run, the observer that is notified of its progress, and the request to stop it."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from gauntlet.harness.engine.recorder import Counts, RunClock
from gauntlet.harness.plan import Plan
from gauntlet.harness.tools.cancel_safe_asyncio import ended

if TYPE_CHECKING:
    from gauntlet.harness.transport.tls import Tls


LOAD = "load"  # the phase with clients and faults


@dataclass(slots=True)
class View:
    """The state of a run at this moment. `clock` is None until the load begins."""

    plan: Plan
    directory: Path
    phase: str = ""
    clock: RunClock | None = None
    counts: Counts = field(default_factory=Counts)
    leader: Callable[[], str | None] = field(default=lambda: None)
    active: Callable[[], Sequence[str]] = tuple  # the faults in force
    waiting: Callable[[], Sequence[str]] = tuple  # members that are waited for
    endpoints: Sequence[str] = ()  # past the links that faults break, while a real cluster stands
    tls: Tls | None = None  # what they ask for
    earlier: float = 0.0  # seconds of load in the epochs before this one

    @property
    def loading(self) -> bool:
        return self.phase == LOAD

    @property
    def elapsed(self) -> float:
        """Seconds since the load began."""
        return self.earlier + (self.clock.seconds() if self.clock is not None else 0.0)

    @property
    def left(self) -> float:
        """The seconds of load that remain."""
        return max(0.0, (self.plan.until or self.plan.duration) - self.elapsed)


class Observer:
    """The base class for callbacks on a run's progress. By default it prints only announcements."""

    story = False  # whether it wants a line from `say` for every event of a simulated member
    verbose = True  # whether it wants the settings that a seed chose for a simulated cluster
    impatient = False  # whether it wants a violation told before the verdict, which costs a second check
    dump_at: tuple[float, ...] = ()  # seconds of the run's clock at which simulated etcd dumps its goroutines

    def begin(self, view: View) -> None:
        """Is called at the start of the run, before anything else happens."""

    def phase(self, view: View) -> None:
        """Is called when the run enters a new phase, which is in `view.phase`."""

    def announce(self, message: str) -> None:
        """Prints what is about to be done to an external cluster. Even the silent default observer does
        so.
        """
        print(message, file=sys.stderr, flush=True)

    def unmet_need(self, sentence: str, of_the_user: bool) -> None:
        """Reports, before the load, that the cluster lacks something that a workload or a fault declared it
        needs.

        `sentence` is the message. `of_the_user` is True if that workload or fault is a user's, not a built-in
        one.
        """
        self.say(f"{sentence}; without that, the run tests less")

    def standing(self, variables: Mapping[str, str]) -> None:
        """Is called when a cluster that `gauntlet up` keeps running is ready for the user's own clients.
        `variables` are the environment variables with which etcdctl reaches it.
        """

    def say(self, message: str) -> None:
        """Reports an event of interest to the user, such as a build or a member that exited by itself."""


class Stopped(Exception):
    """Raised when the run has been asked to end early."""


class Stop:
    """A one-time request to end a run early, which the run notices wherever it waits."""

    def __init__(self) -> None:
        self._event = asyncio.Event()
        self.instead: asyncio.Event | None = None  # takes the request where it is the planned end of the load

    def ask(self) -> None:
        (self.instead or self._event).set()

    @property
    def asked(self) -> bool:
        return self._event.is_set()

    async def wait(self) -> None:
        await self._event.wait()

    async def unless[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Awaits `work` and returns its result. If a stop is requested first, cancels it and raises
        Stopped.
        """
        if self.asked:
            work.close()
            raise Stopped
        task = asyncio.ensure_future(work)
        asked = asyncio.ensure_future(self._event.wait())
        try:
            await asyncio.wait({task, asked}, return_when=asyncio.FIRST_COMPLETED)
        except asyncio.CancelledError:
            await ended(task)
            raise
        finally:
            asked.cancel()
        if task.done():
            return task.result()
        await ended(task)
        raise Stopped
