"""The asyncio event loop of one simulated process, from its start to its exit, in virtual time.

Rules:
- Killing a process means that its loop never runs again. Nothing in it needs to be notified.
- Pausing a process means that its loop does not run for now. Its events wait until it is resumed.
- A turn of the loop runs all ready callbacks, and those that they schedule, and takes no virtual time.
- More than CALLBACKS callbacks in a virtual second count as a "storm": the process would never finish, and no
  time would pass. The process is ended, and that is a finding.
- An exception that is not an `Exception`, apart from Killed and CancelledError, comes from outside the
  process, as pytest-timeout's does. It propagates out of the loop.
- A dead process's objects are kept until the simulation ends. If they were garbage-collected, coroutines
  would run their `finally` blocks, which a killed process never does.
"""

from __future__ import annotations

import asyncio
import weakref
from asyncio import events
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import Context
from typing import TYPE_CHECKING, Any

from gauntlet.simulation.clock import MachineClock
from gauntlet.simulation.world import SECOND, World

if TYPE_CHECKING:
    from gauntlet.simulation.net import Machine


CALLBACKS = 200_000
UNHEARD = 1.0  # seconds


class Killed(BaseException):
    """Raised at the point where a simulated process dies in the middle of an operation.

    A task may catch it, so `Loop.dying` is what reliably shows the death.
    """


_OF_A_PROCESS = (Exception, Killed, asyncio.CancelledError)


class Handle:
    """A cancellable callback that `call_soon` or `call_at` has scheduled: a minimal `asyncio.Handle`."""

    __slots__ = ("_when", "arguments", "callback", "context")

    def __init__(
        self,
        callback: Callable[..., object],
        arguments: tuple[Any, ...],
        context: Context | None,
        when: float = 0.0,
    ) -> None:
        self.callback: Callable[..., object] | None = callback
        self.arguments = arguments
        self.context = context
        self._when = when

    def cancel(self) -> None:
        self.callback = None
        self.arguments = ()

    def cancelled(self) -> bool:
        return self.callback is None

    def when(self) -> float:
        return self._when


class Loop(asyncio.AbstractEventLoop):
    """The asyncio event loop of one simulated process, in virtual time.

    `on_error` is called for unhandled exceptions, `on_storm` when the process runs too many callbacks in a
    virtual second, and `on_death` after a callback during which `dying` was set.
    """

    def __init__(
        self,
        world: World,
        machine: Machine,
        clock: MachineClock,
        on_error: Callable[[str, BaseException | None], None],
        on_storm: Callable[[str], None],
        on_death: Callable[[], None],
    ) -> None:
        self.time = clock.monotonic  # type: ignore[method-assign]  # called several times for each request
        self.dead = self.dying = False
        self.on_turn: Callable[[], None] | None = None  # called after every turn
        self.paused = False
        self._world = world
        self._machine = machine
        self._clock = clock
        self._on_error = on_error
        self._on_storm = on_storm
        self._on_death = on_death
        self._ready: deque[Handle] = deque()
        self._woken = False
        self._tasks: set[asyncio.Task[Any]] = set()
        self._second = 0
        self._callbacks_left = CALLBACKS

    # The process.

    def kill(self) -> None:
        self.dead = True
        self._ready.clear()

    def pause(self) -> None:
        self.paused = True

    def resume(self) -> None:
        self.paused = False
        self._wake()

    def bury(self) -> None:
        """Closes the coroutines of a dead process, ignoring any exceptions that their clean-up code
        raises.
        """
        outside = events._get_running_loop()
        events._set_running_loop(self)
        for task in self._tasks:
            task._log_destroy_pending = False  # type: ignore[attr-defined]
            if coroutine := task.get_coro():
                with suppress(BaseException):  # what they do in their `finally` no longer matters
                    coroutine.close()
        events._set_running_loop(outside)
        self._tasks.clear()

    # Callbacks.

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> Handle:
        handle = Handle(callback, args, context)
        if not self.dead:
            self._ready.append(handle)
            if not self._woken:
                self._wake()
        return handle

    call_soon_threadsafe = call_soon  # type: ignore[assignment]

    def call_later(  # type: ignore[override]
        self, delay: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> Handle:
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> Handle:
        handle = Handle(callback, args, context, when)
        if not self.dead:
            self._world.at(self._clock.moment(when), self._due, handle)
        return handle

    def _due(self, handle: Handle) -> None:
        if handle.callback is not None and not self.dead:
            self._ready.append(handle)
            if not self._woken:
                self._wake()

    def _wake(self) -> None:
        if self._ready and not (self._woken or self.paused):
            self._woken = True
            self._world.soon(self._turn)

    def _turn(self) -> None:
        if self.dead or self.paused:
            self._woken = False
            return
        second = self._world.now // SECOND
        if second != self._second:
            self._second = second
            self._callbacks_left = CALLBACKS
        left = self._callbacks_left
        ready = self._ready
        outside = events._get_running_loop()
        events._set_running_loop(self)
        try:
            while ready:
                handle = ready.popleft()
                callback = handle.callback
                if callback is None:
                    continue
                left -= 1
                if left < 0:
                    self._on_storm(f"a storm: more than {CALLBACKS} callbacks in a second, as {callback}")
                    return
                try:
                    if handle.context is None:
                        callback(*handle.arguments)
                    else:
                        handle.context.run(callback, *handle.arguments)
                except _OF_A_PROCESS as error:
                    if not self.dying:
                        self._on_error(f"exception in {callback}", error)
                if self.dying:
                    self._on_death()
                    return
        finally:
            events._set_running_loop(outside)
            self._callbacks_left = left
            self._woken = False
        if self.on_turn is not None:
            self.on_turn()

    # Tasks and futures.

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task[T](self, coro: Coroutine[Any, Any, T], **options: Any) -> asyncio.Task[T]:
        task = asyncio.Task(coro, loop=self, **options)
        self._tasks.add(task)
        task.add_done_callback(self._task_ended)
        return task

    def _task_ended(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if task._exception is not None and not isinstance(task._exception, _OF_A_PROCESS):
            task.result()
        if task._log_traceback:
            self.call_later(UNHEARD, self._report_if_unheard, weakref.ref(task))

    def _report_if_unheard(self, failed: weakref.ref[asyncio.Task[Any]]) -> None:
        """Calls `on_error` if the exception of the failed task has still not been retrieved.

        asyncio reports such a failure only when the task is freed, and so never while a reference to it
        remains.
        """
        if (task := failed()) is not None and task._log_traceback:
            self._on_error("a task failed, and was never awaited", task.exception())

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if not self.dead:
            self._on_error(str(context.get("message")), context.get("exception"))

    def get_debug(self) -> bool:
        return False

    def is_running(self) -> bool:
        return not self.dead

    def is_closed(self) -> bool:
        return self.dead

    # Connections.

    async def create_server(  # type: ignore[override]
        self, protocol_factory: Callable[[], asyncio.Protocol], *, sock: Any, ssl: None = None, **_: Any
    ) -> Any:
        """Listens on the simulated network at the address of `sock`, which comes from
        `Machine.open_socket`.
        """
        return self._machine.network.listen(self, self._machine, sock.getsockname(), protocol_factory)

    async def create_connection(  # type: ignore[override]
        self,
        protocol_factory: Callable[[], asyncio.Protocol],
        host: str | None = None,
        port: int | None = None,
        **_: Any,
    ) -> tuple[asyncio.Transport, asyncio.Protocol]:
        assert host is not None
        assert port is not None
        return await self._machine.network.connect(self, self._machine, protocol_factory, host, port)
