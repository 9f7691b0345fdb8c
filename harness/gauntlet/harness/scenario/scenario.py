"""A scenario: the test's own steps and faults, recorded as a run and checked at the end of its block."""

from __future__ import annotations

import asyncio
import inspect
import os
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from functools import partial
from itertools import count
from pathlib import Path
from random import Random
from typing import Any, Final, Protocol, cast, overload

from gauntlet.api.errors import RpcError
from gauntlet.harness.engine.load.application import Application
from gauntlet.harness.engine.nemesis.scripted import Script
from gauntlet.harness.engine.planning.prepare import why_no_relay
from gauntlet.harness.errors import ScenarioError
from gauntlet.harness.faults.fault import Fault
from gauntlet.harness.faults.planning.resolve_requested_fault import FaultRequest
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.run import RunResult
from gauntlet.harness.scenario import member_logs_metrics, membership, restarts, snapshots
from gauntlet.harness.scenario.client import RecordedClient
from gauntlet.harness.scenario.event_loop_bridge import Driver
from gauntlet.harness.scenario.fault_arguments_to_request import choose_failpoint, choose_fault, choose_toxic
from gauntlet.harness.scenario.fault_context_manager import FailpointBlock, FaultBlock
from gauntlet.harness.scenario.member_choice import check_name
from gauntlet.harness.scenario.sync_and_async import Async, Sync, Verbs, verb
from gauntlet.harness.scenario.underlying_run import WAIT_SECONDS, Session
from gauntlet.harness.targets import Member, Target
from gauntlet.harness.targets.current_members import member_or_spare
from gauntlet.harness.targets.local.member import LocalMember
from gauntlet.harness.tools.cancel_safe_asyncio import shielded
from porcupine.search import Verdict

_INTERVAL: Final = 0.1  # seconds between two looks at a condition


class Host(Protocol):
    """The interface through which a scenario uses the running cluster, and records and checks its run."""

    target: Target
    plan: Plan
    folder: Path
    """The directory in which the scenario's snapshots are saved."""

    def take_loop(self, is_async: bool) -> Driver:
        """Reserves the cluster until `give_loop_back`, and returns the driver of its event loop."""

    def give_loop_back(self) -> None: ...

    async def record(self, script: Script) -> RunDirectory: ...

    def conclude(self, directory: RunDirectory) -> RunResult: ...

    def expects(self, verdict: Verdict) -> bool:
        """Returns whether the test has declared that it expects this verdict."""

    def debug(self, error: BaseException) -> None:
        """Opens the debugger where the error was raised, if the user has asked for that."""


class Scenario[Mode](Verbs[Mode]):
    """A cluster that the test breaks and uses step by step, for the time of a `with` or `async with` block.

    Everything is recorded. At the end of the block the history is checked, and `RunFailed` is raised unless
    it is valid. If the block raises, the history is checked too, and the block's error goes on.

    After `async with`, the methods that wait have to be awaited, and faults take `async with` too. Wherever
    a member is named, `leader` and `follower` stand for one that is that now. Times are seconds, of simulated
    time on a simulated cluster. A step that cannot be taken raises `ScenarioError`.
    """

    def __init__(self, host: Host) -> None:
        super().__init__(None)
        self._host = host
        self._random = Random(f"{host.plan.seed}:faults")
        self._blocks: list[FaultBlock] = []
        self.results: list[RunResult] = []
        """The results of the checks, set when the `with` block ends: one run, and one more per restore."""

    # What the cluster is.

    @property
    def members(self) -> list[str]:
        """The names of the cluster's voting members, also of those that are down."""
        return list(self._session.target.members)

    @property
    def endpoints(self) -> dict[str, str]:
        """`HOST:PORT` by member, for any client library. Requests to them are recorded and subject to
        faults.
        """
        __tracebackhide__ = True
        relay = self._relay()
        return {
            member: relay.address_of(member) for member in (*self.members, *self._session.members.learners)
        }

    @verb
    async def endpoints_of(self, name: str) -> dict[str, str]:
        """Returns `HOST:PORT` by member, like `endpoints`, but for the client of this name alone.

        The checks of locks and watches treat each name as one process of a service. The fault `app-cut` cuts
        a named client off.
        """
        addresses = await self._session.names.endpoints(name, self._relay())
        return {member: addresses[member] for member in self.endpoints}

    @property
    def environment(self) -> dict[str, str]:
        """The endpoints, certificates and credentials, as etcdctl's environment variables."""
        __tracebackhide__ = True
        return self._relay().environment()

    def _relay(self) -> Application:
        __tracebackhide__ = True
        if relay := self._session.live.application:
            self._session.has_given_endpoints = True
            return relay
        raise ScenarioError(f"only `client()` works here, because {why_no_relay(self._host.plan)}")

    @property
    def prefix(self) -> str:
        """A prefix for the test's keys, which ends with a slash. On an external cluster, no other key may be
        used."""
        return f"{self._session.live.run.prefix}/test/"

    @property
    def result(self) -> RunResult:
        """The result of the checked run, available after the scenario's `with` block.

        If restores have made several runs, it is the first result that is not valid, or else the last.
        """
        if not self.results:
            raise ScenarioError("a scenario has its result after its block")
        return next((run for run in self.results if run.verdict is not Verdict.VALID), self.results[-1])

    @verb
    async def leader(self) -> str | None:
        """Returns the member that leads with a quorum behind it, or None."""
        return await self._session.members.leader()

    @verb
    async def wait_for_leader(self, *, other_than: str | None = None, timeout: float | None = None) -> str:
        """Waits until a member leads with a quorum behind it, and returns its name.

        By default it waits as long as the cluster may take to recover, which is at least 30 s.
        """
        if other_than is not None:
            (other_than,) = await self._session.members.resolve(other_than)
        return await self._session.members.wait_for_leader(timeout, other_than)

    @verb
    async def followers(self) -> list[str]:
        """Waits for a leader, and returns the other members. Those that no fault hits come first."""
        leader = await self._session.members.wait_for_leader()
        return [member for member in self._session.members.by_health() if member != leader]

    def client(
        self,
        member: str = "",
        *,
        timeout: float | None = None,
        user: str | None = None,
        password: str = "",
        name: str = "",
        require_leader: bool = False,
    ) -> RecordedClient[Mode]:
        """Returns a client of one member, whose calls are recorded in the history.

        Without `member`, each call goes to a member that no fault affects.

        `timeout` applies to each call. It defaults to the timeout in the test's mark; without that, to 1.5 s
        while faults affect the member or a majority, and otherwise to 10 s. With authentication on, the
        client is root unless `user` is given; an empty `user` stays anonymous. `name` is as in
        `endpoints_of`. With `require_leader`, a member without a leader refuses the client's calls and ends
        its watches.
        """
        __tracebackhide__ = True
        if member != "":
            check_name(self._session.target, member)
        if name != "":
            self._session.names.add(name)
        return RecordedClient(self._session, member, timeout, user, password, name, require_leader)

    @verb
    async def log(self, member: str) -> str:
        """Returns all that the member has logged since the cluster was started, across its restarts."""
        target = self._session.target
        if (log := member_logs_metrics.log_of(target, await self.__member(member))) is None:
            raise ScenarioError(f"Gauntlet does not have the logs of {target.spec.short}")
        return log

    @verb
    async def metric(self, member: str, name: str, /, **labels: str) -> float | None:
        """Returns the sum of the member's Prometheus samples with this name and these labels, or None if it
        has none. Raises `RpcError` if the member does not respond."""
        return await member_logs_metrics.metric_of(await self.__member(member), name, labels)

    @verb
    async def data_directory(self, member: str) -> Path:
        """Returns the member's data directory, to read or damage while the member is down."""
        found = await self.__member(member)
        if not isinstance(found, LocalMember):
            raise ScenarioError(
                f"the files of {found.name} are out of reach: use the target etcd:VERSION or reference"
            )
        return found.plan.data

    async def __member(self, member: str) -> Member:
        (name,) = await self._session.members.resolve(member)
        return member_or_spare(self._session.target, name)

    # Faults.

    def fault(self, fault: str | type[Fault], /, *members: str, **params: Any) -> FaultBlock:
        """Returns a context manager that injects a fault at these members for the duration of its block.

        `fault` is one that `gauntlet faults` lists, or one of your own. Members and parameters that are not
        given are drawn from the seed. `app-cut` takes the name of a client in place of a member.
        """
        return self._block(partial(choose_fault, self._session, fault, members, params, self._random))

    def failpoint(self, *members: str, point: str, terms: str) -> FailpointBlock[Mode]:
        """Returns a context manager that arms a failpoint of these members for the duration of its block.

        It sends no request to trigger the failpoint. `terms` are gofail's, such as `panic`, `sleep("2s")` or
        `return("disk is full")`. The verdict is unknown unless the point is hit. A member that has panicked
        is restarted when the block ends.
        """
        choose = partial(choose_failpoint, self._session, members, point, terms)
        block: FailpointBlock[Mode] = FailpointBlock(self._session, choose)
        self._blocks.append(block)
        return block

    def toxic(
        self,
        *members: str,
        type: str,
        attributes: Mapping[str, int] | None = None,
        stream: str = "downstream",
        toxicity: float = 1.0,
    ) -> FaultBlock:
        """Returns a context manager that applies one Toxiproxy toxic for the duration of its block.

        The arguments are those of toxiproxy-python's `add_toxic`. With one member, the toxic acts on the
        connections of clients to that member. With two, it acts on those that the first opens to the second.
        """
        return self._block(
            partial(choose_toxic, self._session, members, type, attributes or {}, stream, toxicity)
        )

    def _block(self, choose: Callable[[], Awaitable[FaultRequest]]) -> FaultBlock:
        self._blocks.append(block := FaultBlock(self._session, choose))
        return block

    # Administration.

    @verb
    async def stop_member(self, member: str, *, kill: bool = False) -> str:
        """Stops a member by SIGTERM, or by SIGKILL with `kill`, and returns its name.

        It stays down until `restart_member`, and the test may end without it.
        """
        return await self._session.see_through(restarts.stop(self._session, member, kill))

    @verb
    async def restart_member(
        self, member: str, *, flags: Sequence[str] | None = None, version: str | None = None
    ) -> str:
        """Restarts a member with its existing data, or starts it if it is stopped, and returns its name.

        It waits until the member serves, but returns sooner if a fault affects the member or too few others
        run.

        `flags` come after those that the test's mark gives to all members, and replace this member's own
        earlier flags. `version` is a release of etcd, the path of a binary, or `reference`. Both stay in
        effect for later restarts.
        """
        return await self._session.see_through(restarts.restart(self._session, member, flags, version))

    @verb
    async def add_member(self, *, learner: bool = False) -> str:
        """Adds a new member as a learner, and returns its name. It is promoted, unless `learner` is set."""
        return await self._session.see_through(membership.add(self._session, learner))

    @verb
    async def promote_member(self, member: str) -> None:
        """Makes a learner a voter, as soon as it has caught up."""
        await self._session.see_through(membership.promote(self._session, member))

    @verb
    async def remove_member(self, member: str) -> str:
        """Removes a member or a learner from the cluster, stops it, and returns its name. It may be down or
        cut off."""
        return await self._session.see_through(membership.remove(self._session, member))

    @verb
    async def save_snapshot(self, member: str = "") -> Path:
        """Saves a snapshot of one member, or of any, in the test's folder. Returns its path."""
        paths = (self._host.folder / f"snapshot-{number}.db" for number in count(1))
        path = next(path for path in paths if not path.exists())
        await snapshots.save(self._session, member, path)
        return path

    @verb
    async def restore_snapshot(self, snapshot: str | os.PathLike[str]) -> None:
        """Replaces the cluster by a new one that is restored from this file, at the same addresses.

        That loses later writes on purpose, so the history before it and the one after it are checked apart.
        Watches end. `RunFailed` is raised if a member does not have the snapshot's keys.
        """
        token = f"restored-{self._random.randrange(2**31)}"
        await self._session.see_through(snapshots.restore(self._session, Path(snapshot), token))

    # Time.

    @verb
    async def sleep(self, seconds: float) -> None:
        """Sleeps on the cluster's clock. On a simulated cluster, `time.sleep` does not advance that clock."""
        await asyncio.sleep(seconds)

    def now(self) -> float:
        """Returns the time of the cluster's monotonic clock, in seconds. Only differences mean anything."""
        return self._session.now()

    @overload
    def wait_until[T](self: Scenario[Sync], condition: Callable[[], T], *, timeout: float = ...) -> T: ...

    @overload
    def wait_until[T](
        self: Scenario[Async], condition: Callable[[], Awaitable[T]], *, timeout: float = ...
    ) -> Coroutine[Any, Any, T]: ...

    @overload
    def wait_until[T](
        self: Scenario[Async], condition: Callable[[], T], *, timeout: float = ...
    ) -> Coroutine[Any, Any, T]: ...

    def wait_until(self, condition: Callable[[], Any], *, timeout: float = WAIT_SECONDS) -> Any:
        """Calls the function until it returns something true, and returns that. An `RpcError` counts as
        false. In an async scenario, the function may be async."""
        __tracebackhide__ = True
        if not callable(cast(object, condition)):
            raise ScenarioError("wait_until takes a function, as `lambda: client.get('k') is None`")
        if self._session.is_async:
            return self._session.expect_await("wait_until", self._await_condition(condition, timeout))
        deadline = self.now() + timeout
        while True:
            try:
                if last := condition():
                    return last
            except RpcError as error:
                last = error
            self._check_deadline(deadline, timeout, last)
            self._session.perform("wait_until", partial(asyncio.sleep, _INTERVAL))

    async def _await_condition(self, condition: Callable[[], Any], timeout: float) -> Any:
        __tracebackhide__ = True
        deadline = self.now() + timeout
        while True:
            try:
                last = condition()
                if inspect.isawaitable(last):
                    last = await last
                if last:
                    return last
            except RpcError as error:
                last = error
            self._check_deadline(deadline, timeout, last)
            await self._session.perform("wait_until", partial(asyncio.sleep, _INTERVAL))

    def _check_deadline(self, deadline: float, timeout: float, last: object) -> None:
        __tracebackhide__ = True
        if self.now() >= deadline:
            raise self._session.waited_in_vain(f"the condition still gave {last!r} after {timeout:g} s")

    # The block.

    def __enter__(self) -> Scenario[Sync]:
        __tracebackhide__ = True
        session = self._open(is_async=False)
        try:
            session.driver.call(session.start())
        except BaseException:
            self._abort()
            raise
        return cast("Scenario[Sync]", self)

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        __tracebackhide__ = True
        session = self._session
        if session.is_interruption(error):
            self._abort()
            return
        try:
            session.note_error(error, ends_the_test=True)
            session.is_over = True
            session.driver.call(session.close())
        finally:
            self._abort()
        self._conclude()
        self._report(error)

    async def __aenter__(self) -> Scenario[Async]:
        __tracebackhide__ = True
        session = self._open(is_async=True)
        try:
            await session.driver.acall(session.start())
        except BaseException:
            await self._abort_async()
            raise
        return cast("Scenario[Async]", self)

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        __tracebackhide__ = True
        session = self._session
        if session.is_interruption(error) or isinstance(error, asyncio.CancelledError):
            await self._abort_async()
            return
        try:
            session.note_error(error, ends_the_test=True)
            session.is_over = True
            await session.driver.acall(session.close())
        finally:
            await self._abort_async()
        await shielded(asyncio.to_thread(self._conclude))
        self._report(error)

    def _open(self, is_async: bool) -> Session:
        if self._opened is not None:
            raise ScenarioError("a scenario is for one block: call scenario() again")
        host = self._host
        self._opened = Session(host.target, host.take_loop(is_async), is_async, host.record, host.debug)
        return self._opened

    def _abort(self) -> None:
        """Ends the run unless it has finished, and frees the cluster."""
        self._session.is_over = True
        try:
            self._session.driver.call(self._session.abort())
        finally:
            self._host.give_loop_back()

    async def _abort_async(self) -> None:
        self._session.is_over = True
        try:
            await shielded(self._session.driver.acall(self._session.abort()))
        finally:
            self._host.give_loop_back()

    def _conclude(self) -> None:
        self.results = [self._host.conclude(directory) for directory in self._session.directories]

    def _report(self, error: BaseException | None) -> None:
        """Raises an error if the scenario was misused or has a verdict that is neither valid nor expected.

        If the test's block has already raised `error`, an invalid verdict is only added to it as a note.
        """
        __tracebackhide__ = True
        forgotten = self._session.never_awaited()
        if error is not None:
            for result in self.results:
                if isinstance(error, ScenarioError) and result.record.error:  # which has ended the run
                    result.check()
                if result.verdict is Verdict.INVALID:
                    error.add_note(f"The history is INVALID too: {result.headline}")
            return
        if forgotten:
            raise ScenarioError(f"{forgotten[0]}() did nothing, because it was never awaited")
        if not all(block._was_entered for block in self._blocks):
            raise ScenarioError("a fault did nothing, because it was not used in a `with` statement")
        for result in sorted(self.results, key=lambda result: result.verdict is not Verdict.INVALID):
            if not self._host.expects(result.verdict):
                result.check()
