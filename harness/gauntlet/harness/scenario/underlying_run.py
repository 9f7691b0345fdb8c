"""The recorded run behind a scenario, and the bridge from the test's code to the run's event loop.

A scenario is one run. A restore discards acknowledged writes on purpose, so it ends that run and begins
another, and each is checked by itself.
"""

from __future__ import annotations

import asyncio
import inspect
import os
import threading
from collections.abc import Callable, Coroutine
from typing import Any, Final, NamedTuple, cast
from weakref import WeakSet

from gauntlet.api.errors import Code, RpcError
from gauntlet.checkers.registry import is_from_a_signal_handler
from gauntlet.harness.application.per_process_links import process_name
from gauntlet.harness.engine.live_run import LiveRun
from gauntlet.harness.engine.nemesis.scripted import Script
from gauntlet.harness.errors import HarnessError, ScenarioError
from gauntlet.harness.faults.injection.scenario_controlled_faults import Blocks
from gauntlet.harness.faults.kinds.process import wake
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import ScenarioRecord
from gauntlet.harness.scenario.client_pool import Callers
from gauntlet.harness.scenario.event_loop_bridge import Driver, InTurns
from gauntlet.harness.scenario.member_choice import MemberChoice
from gauntlet.harness.scenario.named_clients import NamedClients
from gauntlet.harness.targets import Target
from gauntlet.harness.targets.current_members import without_members_down
from gauntlet.harness.tools.cancel_safe_asyncio import ended, raise_errors

WAIT_SECONDS: Final = 30.0
_FIRST_CALL: Final = 0.1  # seconds for a thread or task that the test has just started


class _Outcome[T](NamedTuple):
    value: T | None = None
    error: Exception | None = None


class _Running(NamedTuple):
    live: LiveRun
    blocks: Blocks
    members: MemberChoice
    callers: Callers
    record: ScenarioRecord


class Session:
    """Starts and ends the recorded runs of one scenario, and carries out the test's steps in them.

    `perform`, `note_error` and `is_interruption` are called on the test's thread. All coroutines run on the
    run's event loop.
    """

    def __init__(
        self,
        target: Target,
        driver: Driver,
        is_async: bool,
        record: Callable[[Script], Coroutine[Any, Any, RunDirectory]],
        debug: Callable[[BaseException], None],
    ) -> None:
        """Creates a session whose runs are carried out by the callback `record`.

        The callback `debug` is called with an error of the test before any fault is healed.
        """
        self.target, self.driver, self.is_async = target, driver, is_async
        self.directories: list[RunDirectory] = []  # of the runs that have ended
        self.is_over = False
        self.names = NamedClients(target)
        self._renewers: dict[int, Callable[[], Coroutine[Any, Any, None]]] = {}  # by lease, across restores
        self._renewals: dict[int, asyncio.Task[None]] = {}
        self._record_run, self._debug = record, debug
        self._raised: BaseException | None = None  # the latest error that has left a block
        self._thread = threading.current_thread()
        self._has_other_threads = False
        self._run: asyncio.Task[RunDirectory] | None = None
        self._running: _Running | None = None
        self._leave = asyncio.Event()
        self._background: list[asyncio.Task[None]] = []
        self._unstarted: dict[Coroutine[Any, Any, Any], str] = {}  # what the test has yet to await
        self._interruption: BaseException | None = None
        self._changes: set[asyncio.Task[Any]] = set()  # of the cluster, while they are under way
        self._abandoned: list[asyncio.Task[Any]] = []  # changes whose caller was cancelled
        self.restoring = asyncio.Lock()
        self.has_given_endpoints = False  # to the test, for clients of its own
        self._callers: WeakSet[threading.Thread | asyncio.Task[Any]] = WeakSet()  # that have taken a step

    # From the test to the run.

    def perform[T](self, name: str, work: Callable[[], Coroutine[Any, Any, T]]) -> Any:
        """Runs one step of the test on the run's event loop, and returns its result.

        In an async scenario, returns a coroutine that does so.
        """
        __tracebackhide__ = True
        if self.is_over:
            raise ScenarioError(f"{name}() comes after the end of its scenario")
        self._callers.add(_caller())
        if threading.current_thread() is not self._thread:
            self._has_other_threads = True
        if self.is_async:
            return self.expect_await(name, self._perform_later(work))
        try:
            outcome = self.driver.call(self._outcome_of(work))
        except BaseException as error:
            self._interruption = error
            raise
        return _unpacked(outcome)

    async def _perform_later[T](self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        __tracebackhide__ = True
        return _unpacked(await self.driver.acall(self._outcome_of(work)))

    async def _outcome_of[T](self, work: Callable[[], Coroutine[Any, Any, T]]) -> _Outcome[T]:
        """Runs `work` and returns its result or its exception, without raising.

        That lets the caller distinguish an error of the step from an exception that interrupts the wait.
        """
        try:
            await self._wait_for_changes()
            return _Outcome(await work())
        except Exception as error:  # `_unpacked` raises it again on the test's side
            return _Outcome(error=error)

    async def see_through[T](self, change: Coroutine[Any, Any, T]) -> T:
        """Runs a change of the cluster, such as a restart, shielded from cancellation, and returns its
        result.

        A change must not be left half done. If the caller is cancelled, the change goes on, and the next step
        waits for it.
        """
        task = asyncio.create_task(change, name="change of the cluster")
        self._changes.add(task)
        task.add_done_callback(self._changes.discard)
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            self._abandoned.append(task)
            raise

    async def _wait_for_changes(self) -> None:
        """Waits for a restore in progress, and for cluster changes whose callers were cancelled.

        Raises the error of such a change if it has failed.
        """
        async with self.restoring:
            pass
        if self._abandoned:
            await asyncio.wait(self._abandoned)
            abandoned, self._abandoned = self._abandoned, []
            raise_errors(abandoned)

    def expect_await[T](self, name: str, pending: Coroutine[Any, Any, T]) -> Coroutine[Any, Any, T]:
        """Remembers the coroutine of the test step `name`, so that a forgotten `await` can be reported later.

        Returns `pending` unchanged.
        """
        self._unstarted = {known: what for known, what in self._unstarted.items() if _is_new(known)}
        self._unstarted[pending] = name
        return pending

    def never_awaited(self) -> list[str]:
        """Returns the names of the steps that an async test has called and not awaited, and drops them."""
        forgotten = {pending: name for pending, name in self._unstarted.items() if _is_new(pending)}
        for pending in forgotten:
            pending.close()
        return list(forgotten.values())

    def is_interruption(self, error: BaseException | None) -> bool:
        """Returns whether the error came from outside the test, as those of Ctrl-C and pytest-timeout do."""
        if error is None:
            return False
        is_known = error is self._interruption or isinstance(error, KeyboardInterrupt)
        return is_known or is_from_a_signal_handler(error)

    def note_error(self, error: BaseException | None, ends_the_test: bool = False) -> None:
        """Records an exception that leaves a `with` block of the test, and passes it to the debug callback.

        This is called before the block's fault is healed. The test may still catch the exception.
        """
        if error is None or self._running is None or self.is_interruption(error):
            return
        record = self._running.record
        if ends_the_test:
            record.raised = type(error).__name__
        if error is not self._raised:
            self._raised, record.raised_ns = error, self.live.recorder.present()
            record.raised_under = [fault.id for fault in self.blocks.in_force]
            self._debug(error)

    # The life of a run.

    async def start(self) -> None:
        """Starts a recorded run, and returns once it is ready for the test's steps."""
        loop = asyncio.get_running_loop()
        self.now, ready, leave = loop.time, loop.create_future(), asyncio.Event()

        async def script(live: LiveRun, blocks: Blocks) -> None:
            record = ScenarioRecord(of_faults=blocks.senders, unnamed=process_name(os.getpid()))
            live.journal.members.scenario, members = record, MemberChoice(live, blocks)
            if live.application:
                await self.names.listen_again(live.application)
            self._running = _Running(
                live, blocks, members, Callers(live, members, self.names, record), record
            )
            self._leave, record.follows_a_restore = leave, bool(self.directories)
            for lease, renew in self._renewers.items():
                self.keep_renewing(lease, renew)
            ready.set_result(None)
            try:
                await leave.wait()
            finally:
                self._running = None
                await ended(*self._background)
            record.left_down = await _end_stops(live, blocks)

        run = self._run = asyncio.create_task(self._record_run(script), name="scenario")
        await asyncio.wait((ready, run), return_when=asyncio.FIRST_COMPLETED)
        if not ready.done():
            await self.finish()
            raise ScenarioError("the run ended before its scenario began")

    async def finish(self) -> None:
        """Lets the current run make its final reads, and waits for it to end. Raises the run's error, if
        any.
        """
        if self._run is not None:
            self._leave.set()
            await asyncio.wait([self._run])
            run, self._run = self._run, None
            self.directories.append(run.result())

    async def close(self) -> None:
        """Finishes the last run, once no change of the cluster is under way."""
        if self._changes:
            await asyncio.wait(self._changes)
        await self.finish()
        raise_errors(self._abandoned)

    async def abort(self) -> None:
        """Heals everything, and ends the run without a verdict."""
        await ended(*self._changes, *filter(None, [self._run]))
        self.names.close()

    @property
    def live(self) -> LiveRun:
        return self._require_run().live

    @property
    def blocks(self) -> Blocks:
        return self._require_run().blocks

    @property
    def members(self) -> MemberChoice:
        return self._require_run().members

    @property
    def callers(self) -> Callers:
        return self._require_run().callers

    @property
    def record(self) -> ScenarioRecord:
        return self._require_run().record

    def _require_run(self) -> _Running:
        if self._running is None and self.restoring.locked():
            raise RpcError(Code.UNAVAILABLE, "the cluster is being restored")
        if self._running is None:
            raise ScenarioError("the run behind this scenario has ended")
        return self._running

    # What goes on beside a step.

    async def may_get_writes(self) -> bool:
        """Returns whether anybody may write while the caller waits: a workload, another client library, or
        another thread or task of the test."""
        if self.live.load.workloads or self.has_given_endpoints:
            return True
        await asyncio.sleep(_FIRST_CALL)
        return sum(map(_is_alive, list(self._callers))) > 1

    def waited_in_vain(self, sentence: str) -> ScenarioError:
        """Returns the error for a wait that has timed out."""
        if self._has_other_threads and isinstance(self.driver, InTurns):
            sentence = (
                "threads cannot wait for each other on a simulated cluster, because one that waits stops all"
                f" others; use `async with` and tasks, or the target reference: {sentence}"
            )
        return ScenarioError(sentence + (self.members.circumstances() if self._running else ""))

    def keep_renewing(self, lease: int, renew: Callable[[], Coroutine[Any, Any, None]]) -> None:
        self._renewers[lease], self._renewals[lease] = (
            renew,
            self.in_background(renew(), "renewal of a lease"),
        )

    async def stop_renewing(self, lease: int) -> None:
        if lease not in self._renewals:
            raise ScenarioError(f"the lease {lease} was not granted with renew=True")
        self._renewers.pop(lease, None)
        await ended(self._renewals[lease])

    def in_background(self, work: Coroutine[Any, Any, None], name: str) -> asyncio.Task[None]:
        """Runs a watch or the renewal of a lease until it is cancelled, or until the run ends."""
        self._background.append(task := asyncio.create_task(work, name=name))
        return task


async def _end_stops(live: LiveRun, blocks: Blocks) -> list[str]:
    """Takes the members that the test has left down out of the run, and returns their names.

    The final checks need a quorum, so if no quorum is running, the members are started again instead. A
    learner is always started again, because a later test would take its machine for a free one.
    """
    target = live.run.target
    await blocks.notice_stops()
    if not (stopped := blocks.stopped):
        return []
    if blocks.has_a_running_quorum:
        live.stack.enter_context(without_members_down(target))
        await live.follow_members()
    machines = target.members | target.spares
    for member in (machines[name] for name in stopped if name in machines):
        await wake(member)
        if member.pid is None:
            await member.restart()
    for fault in stopped.values():
        await blocks.end(fault)
    return [name for name in stopped if name not in machines]


def _is_new(pending: Coroutine[Any, Any, Any]) -> bool:
    return inspect.getcoroutinestate(pending) == inspect.CORO_CREATED


def _unpacked[T](outcome: _Outcome[T]) -> T:
    """Returns the value of a step's outcome, or raises its error.

    The traceback of an expected error ends in the test, because the frames below it explain nothing.
    """
    __tracebackhide__ = True
    error = outcome.error
    if error is None:
        return cast(T, outcome.value)
    if isinstance(error, RpcError):
        raise error.fresh() from None
    if isinstance(error, HarnessError):
        raise ScenarioError(str(error), error.detail) from None
    raise error


def _caller() -> threading.Thread | asyncio.Task[Any]:
    try:
        return asyncio.current_task() or threading.current_thread()
    except RuntimeError:  # this thread has no event loop
        return threading.current_thread()


def _is_alive(caller: threading.Thread | asyncio.Task[Any]) -> bool:
    return caller.is_alive() if isinstance(caller, threading.Thread) else not caller.done()
