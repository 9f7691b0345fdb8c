"""Runs for test suites: what the pytest plugin gives to tests, usable without pytest as well.

    result = run_once(Settings(plan=Plan(faults="cut,kill", duration=5)), Path("out"))
    with ClusterUnderTest(Settings(), Path("out")) as cluster:
        cluster.run(faults="network").assert_valid()
    with SharedCluster(Path("members")) as shared:
        shared.run(Settings(plan), Path("out"))       # many plans, as few clusters as they can do with

`check()` and `assert_valid()` raise RunFailed unless the verdict is valid: its first line says what is wrong.
What the harness cannot do (a target that does not start, a fault that it does not allow) is a HarnessError.
Call everything on the thread that made it. Calls block, in an event loop too; to keep your loop running, use
`async with`, `arun` and `acall` of ClusterUnderTest.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import shutil
import warnings
from collections.abc import Callable, Coroutine, Mapping
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import ExitStack, closing
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import TracebackType
from typing import Any, Self, TypeVar

from gauntlet.harness.application.process import ENDPOINTS
from gauntlet.harness.engine.clients import turn_auth_off
from gauntlet.harness.engine.observer import Observer, Stop
from gauntlet.harness.engine.prepare import PreparedRun, prepare, standing_target
from gauntlet.harness.errors import HarnessError, RunFailed
from gauntlet.harness.plan import DEFAULT, DEFAULT_FAULTS, NotPossible, Plan, PlanError, for_applications
from gauntlet.harness.provision.cluster import can_replace
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.run import RunResult, conclude, default_directory, discard, record, recording, tidy
from gauntlet.harness.runner.soak import NewLogs, Soak
from gauntlet.harness.runner.unseen import note_seen, watch
from gauntlet.harness.settings.option import Scope
from gauntlet.harness.settings.options import names_in
from gauntlet.harness.settings.resolve import from_code, resolve
from gauntlet.harness.targets import Target
from gauntlet.harness.targets.data import remove_data
from gauntlet.harness.text.redaction import redact_logs
from gauntlet.harness.tools.runner import Runner
from gauntlet.harness.tools.tasks import run_until_interrupted, shielded
from porcupine.search import Verdict

__all__ = [
    "ClusterUnderTest",
    "HarnessError",
    "NotPossible",
    "Plan",
    "PlanError",
    "RunFailed",
    "RunResult",
    "Settings",
    "SharedCluster",
    "Standing",
    "run_once",
]

T = TypeVar("T")

DURATION = 10.0  # seconds of load where nothing else is said; tests should be short
OF_THE_CLUSTER = frozenset(("target", "credentials", *names_in(Scope.STARTUP)))


class UnmetNeedWarning(UserWarning, HarnessError):
    """A user's workload or fault runs without something that it declared."""


class _TestObserver(Observer):
    def unmet_need(self, sentence: str, of_the_user: bool) -> None:
        """Built-in workloads draw their flags, so a warning would fail strict suites at random."""
        if of_the_user:
            warnings.warn(UnmetNeedWarning(sentence), stacklevel=1)
        else:
            logging.getLogger(__name__).warning(sentence)


def plan_values(given: Mapping[str, Any]) -> dict[str, Any]:
    """For `Plan.changed`. Tests give workload, faults and checks as a name, a class or a list of both."""
    values = dict(given)
    if given.get("application") or given.get("standing"):
        values = for_applications(given) | values
    for field_name in values.keys() & {"workload", "faults", "checks"}:
        value = values[field_name]
        parts = value if isinstance(value, list | tuple) else [value]
        if field_name == "faults" and not parts:
            raise PlanError('the list of faults is empty: for a run without faults, give "none"')
        if parts and all(isinstance(part, str | type) for part in parts):
            names = [part if isinstance(part, str) else _import_name(part) for part in parts]
            values[field_name] = names if field_name == "checks" else ",".join(names)
    return values


def _import_name(kind: type) -> str:
    if "." in kind.__qualname__:
        raise PlanError(
            f"define {kind.__qualname__} at the top of its module: a run is repeated by that name"
        )
    return f"{kind.__module__}:{kind.__qualname__}"


@dataclass(frozen=True, slots=True)
class Settings:
    """The plan of every run, before a run says otherwise. Where no seed is fixed each run draws its own."""

    plan: Plan = field(default_factory=lambda: Plan(duration=DURATION))
    draws_seed: bool = False

    @classmethod
    def of(cls, given: Mapping[str, Any]) -> Self:
        """From named values as in Plan. PlanError for names and values that make none."""
        return cls(Plan(duration=DURATION).changed(plan_values(given)), draws_seed="seed" not in given)

    def changed(self, changes: Mapping[str, Any]) -> Plan:
        """The plan of one run. Permissions for an external cluster do not carry over to another target."""
        if "target" in changes and not self.plan.spec.features.managed:
            permissions = {name: getattr(self.plan, name) for name in names_in(Scope.PERMISSION)}
            resolved = resolve([from_code(permissions, given_for=self.plan.target), from_code(changes)])
            changes = {name: getattr(DEFAULT, name) for name in permissions} | resolved.values
        seed = {"seed": secrets.randbelow(2**31)} if self.draws_seed else {}
        if changes.get("application") and not changes.keys() & {
            "faults",
            "phases",
        }:  # the test's mark decides
            own = {"phases": self.plan.phases} if self.plan.phases else {}
            own |= {"faults": self.plan.faults} if self.plan.faults != DEFAULT_FAULTS else {}
            changes = {**own, **changes}
        return self.plan.changed({**seed, **plan_values(changes)})


def run_once(settings: Settings, parent: Path) -> RunResult:
    """A whole run on a cluster of its own, in a new directory below `parent`, judged."""
    plan = settings.changed({})
    work = record(plan, default_directory(plan, parent), _TestObserver())
    with closing(Runner(not plan.spec.features.virtual_time)) as runner:
        directory = runner.blocking(lambda: _play(plan, work, runner))
    result = conclude(directory, just_recorded=True)
    tidy(result)
    return _for_the_test(result)


def _for_the_test(result: RunResult) -> RunResult:
    """The pytest plugin learns whether a verdict that is not valid gets read."""
    if result.verdict is not Verdict.VALID:
        watch(result, f"{result.verdict.upper()} on {result.tested}, see {result.report}")
    return result


def _play(plan: Plan, work: Coroutine[Any, Any, RunDirectory], runner: Runner) -> RunDirectory:
    # The SIGTERM of a cancelled CI job must not leave keys behind.
    return run_until_interrupted(work, runner.run) if plan.confined else runner.run(work)


class ClusterUnderTest:
    """A cluster that stands from `with` to the end of it, for any number of runs.

    endpoints: member -> HOST:PORT through the links that faults break.
    direct_endpoints: the same members past them.
    runs: where the directories of runs go; may be changed between two of them.
    The members' data goes at the end, unless a run was not valid, the `with` ends in an error, or the plan
    keeps it.
    """

    def __init__(self, settings: Settings, parent: Path) -> None:
        if settings.plan.coverage:
            raise PlanError("coverage is for a run with a cluster of its own")
        self.settings = settings
        self.directory = default_directory(settings.plan, parent)
        self.runs = self.directory / "runs"
        self.results: list[RunResult] = []
        self.on_result: Callable[[RunResult], None] = lambda _result: None
        self._runner = Runner(not settings.plan.spec.features.virtual_time)
        self._busy: asyncio.AbstractEventLoop | None = None  # the loop, while `up` has it run in a thread
        self.target: Target = standing_target(settings.plan, self.directory / "members")
        self._logs = NewLogs(self.target)
        self._auth_is_on = False  # since an earlier run

    @property
    def endpoints(self) -> dict[str, str]:
        """`HOST:PORT` by member name, through the links that faults break."""
        return self.target.endpoints

    @property
    def direct_endpoints(self) -> dict[str, str]:
        """`HOST:PORT` by member name, bypassing the links that faults break."""
        return self.target.direct_endpoints

    def call(self, work: Coroutine[Any, Any, T]) -> T:
        """Does something to the cluster: `cluster.call(cluster.target.members["m1"].kill())`."""
        if self._busy is not None:
            return asyncio.run_coroutine_threadsafe(work, self._busy).result()
        return self._runner.run(work)

    def run(self, **changes: Any) -> RunResult:
        """A workload under faults on this cluster; named values as in Plan, but target, nodes and what
        belongs to the members' start stay as they are. The cluster is healed afterwards. Other clients may
        write and compact meanwhile, unless `shared=False` says that there are none."""
        prepared = self._prepare(changes)
        work = self._record(prepared, _TestObserver(), Stop())
        return self._conclude(self._runner.blocking(lambda: _play(prepared.plan, work, self._runner)))

    def up(self, **changes: Any) -> Standing:
        """`gauntlet up` for the time of a `with` or `async with` block: faults are injected, and the requests
        of your own clients are recorded and checked. Named values as for `run`."""
        return Standing(self, self._prepare({**changes, "standing": True}))

    def _require_idle(self) -> None:
        if self._busy is not None:
            raise PlanError("no other run can begin inside up(); for more load, give it a workload")

    def _prepare(self, changes: Mapping[str, Any]) -> PreparedRun:
        self._require_idle()
        fixed = OF_THE_CLUSTER & set(changes)
        if fixed:
            raise PlanError(f"{min(fixed)} cannot change while the cluster stands: set it in the test's mark")
        number = len(self.results) + 1
        managed = self.target.spec.features.managed
        plan = self.settings.changed({"shared": managed, **changes})
        if managed and "prefix" not in changes:
            plan = replace(plan, prefix=f"{plan.prefix}/{number}")
        return prepare(plan, self.target)

    def _conclude(self, directory: RunDirectory) -> RunResult:
        result = _for_the_test(conclude(directory, just_recorded=True))
        self.results.append(result)
        self.on_result(result)
        return result

    async def arun(self, **changes: Any) -> RunResult:
        """`run` for async tests: your other tasks keep running. Cancelling it ends the run."""
        self._require_idle()
        return await self._runner.awaiting(lambda: self.run(**changes))

    async def acall(self, work: Coroutine[Any, Any, T]) -> T:
        """`call` for async tests. Calls and runs on one cluster take turns."""
        if self._busy is not None:
            return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, self._busy))
        return await self._runner.awaiting(lambda: self.call(work))

    async def _record(self, prepared: PreparedRun, observer: Observer, stop: Stop) -> RunDirectory:
        if self._auth_is_on:
            await turn_auth_off(self.target)
        self._auth_is_on = prepared.plan.auth or any(kind.needs_auth for kind in prepared.workloads)
        with recording(prepared, default_directory(prepared.plan, self.runs)) as directory:
            await Soak(prepared, directory, observer, stop, self._logs).run()
        return directory

    def assert_valid(self) -> None:
        """Every run so far was valid, and there was one."""
        if not self.results:
            raise RunFailed("nothing has been run on this cluster")
        for result in self.results:
            note_seen(result)
        for result in self.results:
            result.check()

    def __enter__(self) -> Self:
        try:
            self.call(self.target.start())
        except BaseException:
            self._close()
            if not self.settings.plan.keep_data:
                discard(self.directory)
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._close()
        valid = all(result.verdict is Verdict.VALID for result in self.results)
        if error is None and valid and not self.settings.plan.keep_data:
            remove_data(self.target.options.directory)

    async def __aenter__(self) -> Self:
        try:
            return await self._runner.awaiting(self.__enter__)
        except BaseException:
            self._close()  # it may have started just as it was cancelled
            raise

    async def __aexit__(self, *why: Any) -> None:
        await shielded(self._runner.awaiting(lambda: self.__exit__(*why)))

    def _close(self) -> None:
        if self._runner.closed:
            return
        try:
            self.call(self.target.stop())
        finally:
            self._runner.close()
            redact_logs(self.target.options.directory.glob("*.log"))


class _Announcement(_TestObserver):
    def __init__(self) -> None:
        self.made: Future[tuple[Mapping[str, str], asyncio.AbstractEventLoop]] = Future()

    def standing(self, variables: Mapping[str, str]) -> None:
        self.made.set_result((variables, asyncio.get_running_loop()))


class Standing:
    """The context manager of `ClusterUnderTest.up`. A block that raises an exception is checked too."""

    endpoints: dict[str, str]
    """`HOST:PORT` by member name. Requests to these are recorded."""
    environment: dict[str, str]
    """The endpoints and credentials as etcdctl's environment variables."""
    result: RunResult
    """The checked run, after the block."""

    def __init__(self, cluster: ClusterUnderTest, prepared: PreparedRun) -> None:
        if not prepared.plan.unlimited or prepared.plan.until:
            raise PlanError("up() lasts as long as its block: it takes no duration")
        self._cluster, self._prepared = cluster, prepared

    def __enter__(self) -> Self:
        cluster, announcement = self._cluster, _Announcement()
        cluster._require_idle()
        self._stop, self._left = Stop(), asyncio.Event()

        async def record_block() -> RunDirectory:
            try:
                return await cluster._record(self._prepared, announcement, self._stop)
            finally:  # a run can end early, and the block may still `call`
                if announcement.made.done():
                    await self._left.wait()

        with ExitStack() as stack:
            runner = cluster._runner
            self._recording = stack.enter_context(runner.submitted(lambda: runner.run(record_block())))
            stack.callback(self._left.set)
            either: list[Future[Any]] = [self._recording, announcement.made]
            if self._recording in wait(either, return_when=FIRST_COMPLETED).done:
                self._recording.result()
            variables, cluster._busy = announcement.made.result()
            self._stack = stack.pop_all()
        self.environment = dict(variables)
        addresses = (url.partition("://")[2] for url in variables[ENDPOINTS].split(","))
        self.endpoints = dict(zip(cluster.target.members, addresses, strict=True))
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        loop, self._cluster._busy = self._cluster._busy, None
        assert loop is not None
        with self._stack:
            loop.call_soon_threadsafe(self._left.set)
            if kind in (KeyboardInterrupt, asyncio.CancelledError):
                return
            loop.call_soon_threadsafe(self._stop.ask)
            directory = self._recording.result()
        self.result = self._cluster._conclude(directory)

    async def __aenter__(self) -> Self:
        try:
            return await shielded(asyncio.to_thread(self.__enter__))
        except asyncio.CancelledError as cancelled:
            if cancelled.__cause__ is None:  # it has started all the same
                await self.__aexit__(asyncio.CancelledError)
            raise

    async def __aexit__(self, *why: Any) -> None:
        await shielded(asyncio.to_thread(self.__exit__, *why))


class SharedCluster:
    """One cluster for run after run, each with a plan of its own.

    A run gets the cluster that stands when it was started as this run wants it. There is a new one after a
    run that was not valid, because what that left behind could be held against the next; and for workloads
    that need a cluster for themselves. A simulated run always has its own, so that it repeats exactly.
    """

    def __init__(self, folder: Path) -> None:
        """folder: where members have their data while they stand."""
        self._folder = folder
        self._standing: ClusterUnderTest | None = None

    def run(self, settings: Settings, parent: Path) -> RunResult:
        """Judged, in a new directory below `parent`. The members' data is in it unless the run was valid.
        NotPossible, too, for workloads that need all of an external cluster that is not disposable."""
        plan = settings.changed({})
        alone = not all(kind.mixes for kind in plan.workloads())
        if (
            not plan.spec.features.managed
            and plan.disposable
            and any(kind.needs_auth and kind.makes_users for kind in plan.workloads())
        ):
            raise NotPossible(f"--workload {plan.workload} would lock the following runs out of this cluster")
        if (
            alone
            or plan.auth
            or plan.relayed
            or plan.spec.features.virtual_time
            or plan.delays_locks
            or plan.coverage
        ):
            self.close()
            return run_once(Settings(plan), parent)
        prepare(plan, self._folder)  # a cluster is not started for what it would refuse
        try:
            cluster = self._cluster(plan)
            cluster.runs = parent
            own = {name: value for name, value in plan.to_json().items() if name not in OF_THE_CLUSTER}
            del own["prefix"]
            result = cluster.run(**own)
        except BaseException:
            self.close()
            raise
        if result.verdict is not Verdict.VALID:
            self.close()
            for data in cluster.target.options.directory.glob("*.data"):
                shutil.move(data, result.directory.members)
        return result

    def _cluster(self, plan: Plan) -> ClusterUnderTest:
        standing = self._standing
        if standing is None or not can_replace(standing.target, standing_target(plan, self._folder)):
            self.close()
            standing = ClusterUnderTest(Settings(plan), self._folder)
            self._standing = standing.__enter__()
        return standing

    def close(self) -> None:
        standing, self._standing = self._standing, None
        if standing is not None:
            standing.__exit__(None, None, None)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
