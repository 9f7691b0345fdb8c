"""The recorded run behind a scenario, and the way from the test's code to it.

A scenario is one run. A restore discards acknowledged writes on purpose, so it ends that run and begins
another, and each is checked by itself.
"""

from __future__ import annotations

import asyncio
import inspect
import threading
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from typing import Any, Final, Generic, NamedTuple, TypeVar, cast
from weakref import WeakSet

from gauntlet.api.errors import Code, RpcError
from gauntlet.checkers.registry import is_from_a_signal_handler
from gauntlet.harness.engine.connecting.live_run import LiveRun
from gauntlet.harness.engine.nemesis.scripted import Script
from gauntlet.harness.errors import HarnessError, ScenarioError, unknown
from gauntlet.harness.faults.blocks import Blocks
from gauntlet.harness.faults.roles import FOLLOWER, LEADER, assign_roles, wait_for_leader
from gauntlet.harness.plan import DEFAULT
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.runner.drivers import Driver
from gauntlet.harness.targets import Target
from gauntlet.harness.targets.base import SHELL
from gauntlet.harness.targets.deadlines import deadlines_of
from gauntlet.harness.tools.tasks import ended, raise_errors
from gauntlet.workloads.client import Client

T = TypeVar("T")

WAIT_SECONDS: Final = 30.0
_PATIENT_SECONDS: Final = 10.0
# Seconds for a leader to confirm a read. One that is cut off uses them up, so a wait begins with few.
_CONFIRMATION: Final = 3.0
_FIRST_CONFIRMATION: Final = 0.3
_FIRST_CALL: Final = 0.1  # seconds for a thread or task that the test has just started


class _Outcome(NamedTuple, Generic[T]):
    value: T | None = None
    error: Exception | None = None


class Session:
    """`perform` and `is_interruption` are for the test's thread. All coroutines are for the run's loop."""

    def __init__(
        self,
        target: Target,
        driver: Driver,
        is_async: bool,
        record: Callable[[Script], Coroutine[Any, Any, RunDirectory]],
    ) -> None:
        """`record` carries out one scripted run."""
        self.target, self.driver, self.is_async = target, driver, is_async
        self.directories: list[RunDirectory] = []  # of the runs that have ended
        self.is_over = False
        self._record = record
        self._run: asyncio.Task[RunDirectory] | None = None
        self._running: tuple[LiveRun, Blocks] | None = None
        self._leave = asyncio.Event()
        self._idle: dict[tuple[str, str | None, str], list[Client]] = {}  # by member, user and password
        self._watches: list[asyncio.Task[None]] = []
        self._unstarted: dict[Coroutine[Any, Any, Any], str] = {}  # what the test has yet to await
        self._interruption: BaseException | None = None
        self._changes: set[asyncio.Task[Any]] = set()  # of the cluster, while they are under way
        self._abandoned: list[asyncio.Task[Any]] = []  # changes whose caller was cancelled
        self.restoring = asyncio.Lock()
        self.has_given_endpoints = False  # to the test, for clients of its own
        self._callers: WeakSet[threading.Thread | asyncio.Task[Any]] = WeakSet()  # that have taken a step

    # From the test to the run.

    def perform(self, name: str, work: Callable[[], Coroutine[Any, Any, T]]) -> Any:
        """Returns the result of the work; or in an async scenario, a coroutine that gives it."""
        __tracebackhide__ = True
        if self.is_over:
            raise ScenarioError(f"{name}() comes after the end of its scenario")
        self._callers.add(_caller())
        if self.is_async:
            return self.expect_await(name, self._perform_later(work))
        try:
            outcome = self.driver.call(self._outcome_of(work))
        except BaseException as error:
            self._interruption = error
            raise
        return _unpacked(outcome)

    async def _perform_later(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        __tracebackhide__ = True
        return _unpacked(await self.driver.acall(self._outcome_of(work)))

    async def _outcome_of(self, work: Callable[[], Coroutine[Any, Any, T]]) -> _Outcome[T]:
        """Returns an error instead of raising it, to tell it from one that interrupts the wait for it."""
        try:
            await self._wait_for_changes()
            return _Outcome(await work())
        except Exception as error:  # `_unpacked` raises it again on the test's side
            return _Outcome(error=error)

    async def see_through(self, change: Coroutine[Any, Any, T]) -> T:
        """Returns the result of a change of the cluster, which must not be left half done. If the caller is
        cancelled, the change goes on, and the next step waits for it."""
        task = asyncio.create_task(change, name="change of the cluster")
        self._changes.add(task)
        task.add_done_callback(self._changes.discard)
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            self._abandoned.append(task)
            raise

    async def _wait_for_changes(self) -> None:
        """Waits for a restore, and for the abandoned changes. Raises what has made one of those fail."""
        async with self.restoring:
            pass
        if self._abandoned:
            await asyncio.wait(self._abandoned)
            abandoned, self._abandoned = self._abandoned, []
            raise_errors(abandoned)

    def expect_await(self, name: str, pending: Coroutine[Any, Any, T]) -> Coroutine[Any, Any, T]:
        """Returns the coroutine of a step, and remembers it for `never_awaited`."""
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

    # The life of a run.

    async def start(self) -> None:
        """Returns when the run takes the test's steps."""
        loop = asyncio.get_running_loop()
        self.now, ready, leave = loop.time, loop.create_future(), asyncio.Event()

        async def script(live: LiveRun, blocks: Blocks) -> None:
            self._running, self._leave = (live, blocks), leave
            ready.set_result(None)
            try:
                await leave.wait()
            finally:
                self._running, self._idle = None, {}
                await ended(*self._watches)

        run = self._run = asyncio.create_task(self._record(script), name="scenario")
        await asyncio.wait((ready, run), return_when=asyncio.FIRST_COMPLETED)
        if not ready.done():
            await self.finish()
            raise ScenarioError("the run ended before its scenario began")

    async def finish(self) -> None:
        """Lets the run read everything and end. Raises what has made it fail."""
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

    @property
    def live(self) -> LiveRun:
        return self._require_run()[0]

    @property
    def blocks(self) -> Blocks:
        return self._require_run()[1]

    def _require_run(self) -> tuple[LiveRun, Blocks]:
        if self._running is None and self.restoring.locked():
            raise RpcError(Code.UNAVAILABLE, "the cluster is being restored")
        if self._running is None:
            raise ScenarioError("the run behind this scenario has ended")
        return self._running

    # Members and clients.

    async def may_get_writes(self) -> bool:
        """Returns whether anybody may write while the caller waits: a workload, another client library, or
        another thread or task of the test."""
        if self.live.load.workloads or self.has_given_endpoints:
            return True
        await asyncio.sleep(_FIRST_CALL)
        return sum(map(_is_alive, list(self._callers))) > 1

    def check_name(self, member: str) -> None:
        """Raises ScenarioError unless this is a member, a spare, `leader` or `follower`."""
        known = [*self.target.members, LEADER, FOLLOWER]
        if not isinstance(cast(object, member), str):
            raise ScenarioError(f"a member is given by its name, such as {known[0]!r}, not as {member!r}")
        if member not in known and member not in self.target.spares:
            raise ScenarioError(unknown("member", member, known))

    async def resolve(self, *members: str) -> list[str]:
        """Returns the names with `leader` and each `follower` replaced by a member that is one now."""
        for member in members:
            self.check_name(member)
        if not {LEADER, FOLLOWER} & set(members):
            return list(members)
        names = assign_roles(members, await self.wait_for_leader(), self.by_health())
        if names is None:
            raise ScenarioError(f"the cluster has too few followers for {', '.join(members)}")
        return names

    def by_health(self) -> list[str]:
        """Returns the members: first those that no fault hits, and last those that do not run."""
        members = self.target.members
        return sorted(members, key=lambda name: (not members[name].running, self._is_hit(name)))

    def _is_hit(self, member: str) -> bool:
        """Returns whether a fault names the member, or names none and so may hit any."""
        is_gone = member not in self.target.members or not self.target.members[member].running
        return is_gone or any(member in fault.members or not fault.members for fault in self.blocks.in_force)

    def timeout_at(self, member: str) -> float:
        """Returns the seconds for a call that names none.

        The run's timeout is short, so that a call which a fault has stopped ends soon. Other calls get more,
        unless the user has set it, so that a busy machine does not fail the test.
        """
        timeout = self.live.run.plan.timeout
        members = self.target.members
        may_lack_quorum = 2 * sum(map(self._is_hit, members)) >= len(members)
        if timeout != DEFAULT.timeout or self._is_hit(member) or may_lack_quorum:
            return timeout
        return _PATIENT_SECONDS

    async def leader(self, seconds: float = _CONFIRMATION) -> str | None:
        """Returns the member that leads and confirms a read with a quorum within so many seconds, or None.

        A leader that is cut off goes on claiming to lead for a while, so its claim alone is not enough.
        """
        observer = self.live.members
        claimed = await observer.sample()
        member = self.target.members.get(claimed.member or "")
        if member is None or await self._is_cut_off(member.name) or not await member.is_healthy(seconds):
            return None
        return member.name if await observer.sample() == claimed else None

    async def _is_cut_off(self, member: str) -> bool:
        """Returns whether faults have closed the member's links to a majority. A store that serves stale
        reads would confirm one even then."""
        members = self.target.members
        closed = [other for other in members if await self._are_cut_apart(member, other)]
        return 2 * (len(members) - len(closed)) <= len(members)

    async def _are_cut_apart(self, one: str, other: str) -> bool:
        faults, both_ways = self.blocks.in_force, {f"{one}>{other}", f"{other}>{one}"}
        if any(fault.needs == SHELL and both_ways <= set(fault.links) for fault in faults):
            return True
        if not both_ways <= {link for fault in faults for link in fault.links}:
            return False
        links = self.target.links
        states = [await links.state(links.peer(*ends)) for ends in ((one, other), (other, one))]
        return not any(state.enabled for state in states)

    async def wait_for_leader(self, timeout: float | None = None, other_than: str | None = None) -> str:
        began = self.now()
        if timeout is None:
            timeout = deadlines_of(self.target).recovery

        async def confirmed() -> str | None:
            return await self.leader(_FIRST_CONFIRMATION + (self.now() - began) / 4)

        leader = await wait_for_leader(confirmed, timeout, other_than)
        if leader is None or leader == other_than:
            found = f"{leader} still leads" if leader else "no leader with a quorum"
            raise ScenarioError(f"{found} after {timeout:g} s{self.circumstances()}")
        return leader

    def circumstances(self) -> str:
        """Returns the faults in force, as the end of a sentence."""
        faults = self.blocks.in_force if self._running else []
        return f", with {' and '.join(fault.words() for fault in faults)}" if faults else ""

    async def _choose(self, member: str) -> str:
        """Returns the member for a call."""
        return (await self.resolve(member) if member else self.by_health())[0]

    async def connect(self, member: str, user: str | None, password: str) -> Client:
        """Returns a new client. An empty `member` means any, and `user` None the run's own."""
        name = await self._choose(member)
        client = self.live.connect(name)
        if not self._is_hit(name):  # a slow dial is not to count against the first call
            await self.live.clients.wait_for_connection(client, _PATIENT_SECONDS)
        if user:
            client.be(user, password)
        elif user is not None:
            client.logout()
        return client

    @asynccontextmanager
    async def borrowed(self, member: str, user: str | None, password: str) -> AsyncIterator[Client]:
        """Lends a client that makes no other call meanwhile, as the history requires."""
        name = await self._choose(member)
        idle = self._idle.setdefault((name, user, password), [])
        client = idle.pop() if idle else await self.connect(name, user, password)
        client.timeout = self.timeout_at(name)
        try:
            yield client
        finally:
            idle.append(client)

    async def reconnect(self) -> None:
        """Closes the idle clients. One whose connection a fault has broken would refuse its next call."""
        idle, self._idle = self._idle, {}
        await self.live.clients.release(client for clients in idle.values() for client in clients)

    def keep_watching(self, watch: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Runs the watch until it is cancelled, or until the run ends."""
        self._watches.append(task := asyncio.create_task(watch, name="watch of the test"))
        return task


def _is_new(pending: Coroutine[Any, Any, Any]) -> bool:
    return inspect.getcoroutinestate(pending) == inspect.CORO_CREATED


def _unpacked(outcome: _Outcome[T]) -> T:
    """The traceback of an expected error ends in the test, because the frames below it explain nothing."""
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
