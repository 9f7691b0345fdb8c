"""The API for making runs from test suites. The pytest plugin provides it, but it works without pytest too.

    result = run_once(Settings(plan=Plan(faults="cut,kill", duration=5)), Path("out"))

    with ClusterUnderTest(Settings(), Path("out")) as cluster:
        cluster.run(faults="network").assert_valid()
        with cluster.scenario() as scenario, scenario.fault("kill", "follower"):
            scenario.client().put("k", "1")

    with SharedCluster(Path("members")) as shared:
        shared.run(Settings(plan), Path("out"))       # many plans, on as few clusters as possible

`check()` and `assert_valid()` raise RunFailed unless the verdict is valid: its first line says what is wrong.
What the harness cannot do (a target that does not start, a fault that it does not allow) is a HarnessError.
Use each object on the thread that made it. Calls block, in an event loop too; to keep your loop running, use
`async with`, `arun` and `acall` of ClusterUnderTest.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import shutil
import warnings
from collections.abc import Callable, Coroutine, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import TracebackType
from typing import Any, Self, Unpack

from gauntlet.harness.analysis.unread_verdicts import note_seen, watch
from gauntlet.harness.application.process import ENDPOINTS
from gauntlet.harness.engine.checking.after_exception import recording_until_an_error
from gauntlet.harness.engine.clients.pool import turn_auth_off, turn_auth_on_unrecorded
from gauntlet.harness.engine.epoch_loop import NewLogs, Soak
from gauntlet.harness.engine.live_run import LiveRun
from gauntlet.harness.engine.nemesis.scripted import Script
from gauntlet.harness.engine.planning.prepare import PreparedRun, prepare, standing_target, why_no_relay
from gauntlet.harness.engine.progress import Observer, Stop
from gauntlet.harness.errors import HarnessError, RunFailed
from gauntlet.harness.faults.fault import ROOT
from gauntlet.harness.faults.injection.scenario_controlled_faults import Blocks
from gauntlet.harness.plan import (
    DEFAULT,
    DEFAULT_FAULTS,
    NO_WORKLOAD,
    NotPossible,
    Plan,
    PlanError,
    for_applications,
)
from gauntlet.harness.records.rundir import TEST_COMMAND, RunDirectory
from gauntlet.harness.run import RunResult, conclude, default_directory, discard, record, tidy
from gauntlet.harness.scenario.event_loop_bridge import Driver, driver_for
from gauntlet.harness.scenario.scenario import Scenario
from gauntlet.harness.scenario.sync_and_async import Sync
from gauntlet.harness.scenario.typed_keywords import RunOptions, ScenarioOptions
from gauntlet.harness.settings.applicability import OF_A_WORKLOAD
from gauntlet.harness.settings.option_declaration import Scope
from gauntlet.harness.settings.options import OPTIONS, names_in
from gauntlet.harness.settings.pytest_test_protocol import Owner
from gauntlet.harness.settings.resolve import from_code, resolve
from gauntlet.harness.targets import MemberDied, Target
from gauntlet.harness.targets.current_members import death_in, follow_membership, without_members_down
from gauntlet.harness.targets.machine.data_files import remove_data
from gauntlet.harness.targets.target_from_options import can_replace
from gauntlet.harness.text.redaction import redact_logs
from gauntlet.harness.tools.cancel_safe_asyncio import ended, run_until_interrupted, shielded
from gauntlet.harness.tools.nestable_event_loop import Runner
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


_NOTICE_SECONDS = 0.02  # for which the loop turns, to learn of processes that have ended
DURATION = 10.0  # seconds of load where nothing else is said; tests should be short
OF_THE_CLUSTER = frozenset(("target", "credentials", "shell", *names_in(Scope.STARTUP)))
# The test's own steps are the subject of a scenario, so its load is light, and nobody else administers.
SCENARIO_DEFAULTS = {"workload": NO_WORKLOAD, "rate": 50.0, "clients": 6, "unattended": True, "shared": False}


class UnmetNeedWarning(HarnessError, UserWarning):
    """Warns that a user's workload or fault runs on a cluster that lacks something that it declared to
    need.
    """


class _TestObserver(Observer):
    def unmet_need(self, sentence: str, of_the_user: bool) -> None:
        """Reports an unmet requirement: as a warning for a user's workload or fault, and otherwise in the
        log.

        Built-in workloads choose their flags at random, so a warning would fail strict suites at random.
        """
        if of_the_user:
            _warn_of_unmet_need(sentence)
        else:
            logging.getLogger(__name__).warning(sentence)


def _warn_of_unmet_need(sentence: str) -> None:
    """Issues an `UnmetNeedWarning`, which becomes an error only under a filter that names that class.

    A suite in which all warnings are errors may be older than this warning, and has to keep passing.
    """
    try:
        warnings.warn(UnmetNeedWarning(sentence), stacklevel=1)
    except UnmetNeedWarning as warning:
        for action, _, category, _, _ in warnings.filters:
            if action == "error" and category is UnmetNeedWarning:
                raise
        warnings.showwarning(warning, UnmetNeedWarning, __file__, 0)


def plan_values(given: Mapping[str, Any]) -> dict[str, Any]:
    """Converts the options given in a test to values for `Plan.changed`.

    Tests give workload, faults and checks as a name, a class or a list of both.
    """
    values = dict(given)
    if isinstance(given.get("phases"), list | tuple):
        raise PlanError("phases is the path of a schedule file; to write faults in the test, use scenario()")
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
    """The default plan of a test's runs, which each run can override. Unless a seed is fixed, each run gets a
    random one.
    """

    plan: Plan = field(default_factory=lambda: Plan(duration=DURATION))
    draws_seed: bool = False
    given: frozenset[str] = field(default=frozenset(), compare=False)
    """The names of the options that were set explicitly, even if to their default values."""
    owner: Owner | None = field(default=None, compare=False, repr=False)
    """The test that the runs belong to. The pytest plugin sets it."""

    @classmethod
    def of(cls, given: Mapping[str, Any]) -> Self:
        """Creates settings from options named like Plan's fields. Raises PlanError for invalid names or
        values.
        """
        plan = Plan(duration=DURATION).changed(plan_values(given))
        return cls(plan, draws_seed="seed" not in given, given=frozenset(given))

    def changed(self, changes: Mapping[str, Any]) -> Plan:
        """Returns the plan of one run: the default plan with these changes.

        Permissions for an external cluster do not carry over to another target.
        """
        if "target" in changes and not self.plan.spec.features.managed:
            permissions = {name: getattr(self.plan, name) for name in names_in(Scope.PERMISSION)}
            resolved = resolve([from_code(permissions, given_for=self.plan.target), from_code(changes)])
            changes = {name: getattr(DEFAULT, name) for name in permissions} | resolved.values
        seed = {}
        if self.draws_seed and "seed" not in changes:
            seed["seed"] = self.owner.next_seed() if self.owner else secrets.randbelow(2**31)
        if changes.get("application") and not changes.keys() & {
            "faults",
            "phases",
        }:  # the test's mark decides
            own = {"phases": self.plan.phases} if self.plan.phases else {}
            own |= {"faults": self.plan.faults} if self.plan.faults != DEFAULT_FAULTS else {}
            changes = {**own, **changes}
        return self.plan.changed({**seed, **plan_values(changes)})


def run_once(settings: Settings, parent: Path) -> RunResult:
    """Makes and checks one run on its own cluster, and saves it in a new directory below `parent`."""
    plan = settings.changed({})
    work = record(plan, _directory_for(settings.owner, plan, parent), _TestObserver())
    with closing(Runner(not plan.spec.features.virtual_time)) as runner:
        directory = runner.blocking(lambda: _play(plan, work, runner))
    result = _conclude_for(settings.owner, directory)
    tidy(result)
    return result


def cluster_directory(plan: Plan, parent: Path) -> Path:
    """Returns a new directory path below `parent` for a cluster that serves several runs. It is named
    "cluster" instead of after a workload.
    """
    return default_directory(Plan(workload="cluster", seed=plan.seed), parent)


def _directory_for(owner: Owner | None, plan: Plan, parent: Path) -> Path:
    path = default_directory(plan, parent)
    if owner is not None:
        owner.begins(path)
    return path


def _conclude_for(owner: Owner | None, directory: RunDirectory) -> RunResult:
    """Checks the recorded run and returns its result, with a report that names its test. The pytest plugin is
    notified if the verdict is not valid.
    """
    if owner is not None:
        directory.update_plan(**{"test": owner.name, TEST_COMMAND: owner.command})
    result = conclude(directory, just_recorded=True)
    if result.verdict is not Verdict.VALID:
        watch(result, f"{result.verdict.upper()} on {result.tested}, see {result.report}", result.verdict)
    return result


def _play(plan: Plan, work: Coroutine[Any, Any, RunDirectory], runner: Runner) -> RunDirectory:
    # The SIGTERM of a cancelled CI job must not leave keys behind.
    return run_until_interrupted(work, runner.run) if plan.confined else runner.run(work)


class ClusterUnderTest:
    """A cluster that stays up throughout a `with` block, for any number of runs.

    endpoints: member -> HOST:PORT through the links that faults break.
    direct_endpoints: member -> HOST:PORT bypassing those links.
    runs: the parent directory of the runs' directories; may be changed between runs.

    The members' data is deleted at the end, unless a run was not valid, a member crashed, the `with` ends in
    an error, or the plan keeps it.
    """

    def __init__(self, settings: Settings, parent: Path) -> None:
        if settings.plan.coverage:
            raise PlanError("coverage is for a run with a cluster of its own")
        self.settings = settings
        self.directory = cluster_directory(settings.plan, parent)
        self.runs = self.directory / "runs"
        self.results: list[RunResult] = []
        self.on_result: Callable[[RunResult], None] = lambda _result: None
        self._runner = Runner(not settings.plan.spec.features.virtual_time)
        self._driver: Driver | None = None  # during `up` and `scenario`
        self._unentered: set[_ScenarioHost] = set()
        self._gauntlet_scenario_run: LiveRun | None = None  # while one is open
        self._runs_begun = 0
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

    def call[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Runs a coroutine on the cluster's event loop, and returns its result.

        For example: `cluster.call(cluster.target.members["m1"].kill())`.
        """
        if self._driver is not None:
            return self._driver.call(work)
        return self._runner.run(work)

    def run(self, **changes: Unpack[RunOptions]) -> RunResult:
        """Runs a workload under faults on this cluster, and returns the checked result.

        The keyword arguments are fields of Plan, but target, nodes and the members' startup options cannot
        change. The cluster is healed afterwards. Other clients may write and compact meanwhile, unless
        `shared=False` says that there are none. A member that the test has taken down or removed takes no
        part.
        """
        prepared = self._prepare(changes)
        work = self._record(prepared, _TestObserver(), Stop())
        return self._conclude(self._runner.blocking(lambda: _play(prepared.plan, work, self._runner)))

    def up(self, **changes: Unpack[RunOptions]) -> Standing:
        """Returns a `with` or `async with` block that works like `gauntlet up`: faults are injected, and the
        requests of your own clients are recorded and checked. It takes the keyword arguments of `run`.
        """
        if self.target.spec.features.virtual_time:
            raise NotPossible(f"{why_no_relay(self.settings.plan)}, or scenario() with its own client")
        return Standing(self, self._prepare({**changes, "standing": True}))

    def scenario(self, **changes: Unpack[ScenarioOptions]) -> Scenario[Sync]:
        """Returns a `with` or `async with` block in which the test breaks and uses the cluster step by step.
        At its end the history is checked. With a `workload`, here or in the mark, a light load runs beside
        the test."""
        plan = self.settings.plan
        for name in changes.keys() & OPTIONS.keys() - ScenarioOptions.__optional_keys__ - OF_THE_CLUSTER:
            why = replace(plan, scripted=True).why_unused(name)
            raise PlanError(f"scenario() takes no {name}: {why}")
        defaults = {
            name: value
            for name, value in SCENARIO_DEFAULTS.items()
            if name not in self.settings.given and getattr(plan, name) == getattr(DEFAULT, name)
        }
        of_other_runs = RunOptions.__optional_keys__ - ScenarioOptions.__optional_keys__
        fixed = {name: getattr(DEFAULT, name) for name in of_other_runs}
        fixed |= {"faults": "none", "duration": DURATION, "scripted": True}
        permitted = replace(plan, disposable=changes.get("disposable", plan.disposable))
        fixed["standing"] = not why_no_relay(permitted)
        workload = changes.get("workload", defaults.get("workload", plan.workload))
        if workload == NO_WORKLOAD and "workload" not in changes:
            for name in changes.keys() & OF_A_WORKLOAD:
                raise PlanError(f"scenario() takes {name} only with a workload")
        host = _ScenarioHost(self, {**defaults, "workload": workload, **changes, **fixed})
        self._unentered.add(host)
        return Scenario(host)

    def _require_idle(self) -> None:
        if self._driver is not None:
            raise PlanError(
                "no other run can begin inside up() or scenario(); for more load, give it a workload"
            )

    def _take_loop(self, is_async: bool) -> Driver:
        self._require_idle()
        self._driver = driver_for(self.target, self._runner, is_async)
        return self._driver

    def _give_loop_back(self) -> None:
        driver, self._driver = self._driver, None
        assert driver is not None
        driver.close()

    def _prepare(self, changes: Mapping[str, Any], is_scenario: bool = False) -> PreparedRun:
        self._require_idle()
        fixed = OF_THE_CLUSTER & set(changes)
        if fixed:
            raise PlanError(f"{min(fixed)} cannot change while the cluster stands: set it in the test's mark")
        if "scripted" in changes and not is_scenario:
            raise PlanError("scripted is no argument: use scenario()")
        self._follow_membership()
        return self._plan_run(changes)

    def _follow_membership(self) -> None:
        self.call(follow_membership(self.target, (ROOT, ROOT) if self._auth_is_on else None))

    def _plan_run(self, changes: Mapping[str, Any]) -> PreparedRun:
        managed = self.target.spec.features.managed
        plan = self.settings.changed({"shared": managed, **changes})
        if managed and "prefix" not in changes:
            plan = replace(plan, prefix=f"{plan.prefix}/{self._runs_begun + 1}")
        with without_members_down(self.target):
            return prepare(plan, self.target)

    def _conclude(self, directory: RunDirectory) -> RunResult:
        result = _conclude_for(self.settings.owner, directory)
        self.results.append(result)
        self.on_result(result)
        return result

    async def arun(self, **changes: Unpack[RunOptions]) -> RunResult:
        """The async form of `run`, during which your other tasks keep running. Cancelling it ends the run."""
        self._require_idle()
        return await self._runner.awaiting(lambda: self.run(**changes))

    async def acall[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Awaits a coroutine on the cluster's event loop: the async form of `call`. Calls and runs on one
        cluster execute one at a time.
        """
        if self._driver is not None:
            return await self._driver.acall(work)
        return await self._runner.awaiting(lambda: self.call(work))

    async def _record(
        self, prepared: PreparedRun, observer: Observer, stop: Stop, script: Script | None = None
    ) -> RunDirectory:
        if self._auth_is_on:
            await turn_auth_off(self.target)
        self._auth_is_on = prepared.plan.auth or any(kind.needs_auth for kind in prepared.workloads)
        self._runs_begun += 1
        path = _directory_for(self.settings.owner, prepared.plan, self.runs)
        with without_members_down(self.target) as down, recording_until_an_error(prepared, path) as directory:
            prepared = replace(prepared, absent=down)
            await Soak(prepared, directory, observer, stop, self._logs, script=script).run()
        return directory

    def assert_valid(self) -> None:
        """Raises RunFailed unless there has been at least one run, and every run so far was valid."""
        if not self.results:
            raise RunFailed("nothing has been run on this cluster")
        for result in self.results:
            note_seen(result)
        for result in self.results:
            result.check()

    def __enter__(self) -> Self:
        try:
            self.call(self.target.start())
            if self.settings.plan.auth and self.settings.owner and self.settings.owner.is_strict:
                self.call(turn_auth_on_unrecorded(self.target))
                self._auth_is_on = True
        except BaseException:
            self._close()
            if not self.settings.plan.keep_data:
                discard(self.directory)
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        valid = all(result.verdict is Verdict.VALID for result in self.results)
        try:
            # Under the pytest plugin, the test has been told.
            if valid and error is None and self.settings.owner is None and (crash := crash_of(self)):
                logging.getLogger(__name__).warning("%s; its log is in %s", crash, self.directory)
                valid = False
        finally:
            self._close()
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


def crash_of(cluster: ClusterUnderTest) -> MemberDied | None:
    """Returns the error that describes a member's unexpected exit, or None if there was none.

    Also returns None while a scenario is open, as a fixture's may be, because the scenario reports crashes
    itself.
    """
    if cluster._runner.closed or cluster._driver is not None:
        return None
    cluster.call(asyncio.sleep(_NOTICE_SECONDS))
    if death_in(cluster.target):
        cluster._follow_membership()  # a member that the test has removed ends by itself
    return death_in(cluster.target)


def open_scenario(cluster: ClusterUnderTest) -> RunDirectory | None:
    """Saves what the open scenario has recorded so far and returns its run directory. None if none is
    open.
    """
    if (live := cluster._gauntlet_scenario_run) is None:
        return None

    async def save() -> None:
        live.recorder.now_and_then()

    with suppress(
        HarnessError
    ):  # an async test has a simulated cluster's loop, so the last checkpoint must do
        cluster.call(save())
    return live.journal.epochs.root


def has_forgotten_scenario(cluster: ClusterUnderTest) -> bool:
    """Returns whether a test called `cluster.scenario()` without entering the result in a `with` block.

    Each such mistake is reported only once.
    """
    unentered, cluster._unentered = cluster._unentered, set()
    return bool(unentered)


class _Announcement(_TestObserver):
    def __init__(self) -> None:
        self.made: asyncio.Future[Mapping[str, str]] = asyncio.get_running_loop().create_future()

    def standing(self, variables: Mapping[str, str]) -> None:
        self.made.set_result(variables)


class Standing:
    """The context manager of `ClusterUnderTest.up`. A block that raises an exception is checked too."""

    endpoints: dict[str, str]
    """`HOST:PORT` by member name. Requests to these are recorded."""
    environment: dict[str, str]
    """The endpoints and credentials as etcdctl's environment variables."""
    result: RunResult
    """The result of the checked run, available after the block has ended."""

    def __init__(self, cluster: ClusterUnderTest, prepared: PreparedRun) -> None:
        if not prepared.plan.unlimited or prepared.plan.until:
            raise PlanError("up() lasts as long as its block: it takes no duration")
        self._cluster, self._prepared = cluster, prepared
        self._recording: asyncio.Task[RunDirectory] | None = None

    def __enter__(self) -> Self:
        self._driver = self._cluster._take_loop(is_async=False)
        try:
            self.environment = dict(self._driver.call(self._start()))
        except BaseException:
            self._abort()
            raise
        addresses = (url.partition("://")[2] for url in self.environment[ENDPOINTS].split(","))
        self.endpoints = dict(zip(self._cluster.target.members, addresses, strict=True))
        return self

    async def _start(self) -> Mapping[str, str]:
        announcement, self._stop = _Announcement(), Stop()
        self._recording = asyncio.create_task(self._cluster._record(self._prepared, announcement, self._stop))
        await asyncio.wait((self._recording, announcement.made), return_when=asyncio.FIRST_COMPLETED)
        if self._recording.done():
            self._recording.result()
        return announcement.made.result()

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            if kind in (KeyboardInterrupt, asyncio.CancelledError):
                return
            directory = self._driver.call(self._finish())
        finally:
            self._abort()
        self.result = self._cluster._conclude(directory)

    async def _finish(self) -> RunDirectory:
        assert self._recording is not None
        self._stop.ask()
        return await asyncio.shield(self._recording)

    def _abort(self) -> None:
        """Ends the run unless it has finished, and frees the cluster."""

        async def end() -> None:
            if self._recording is not None:
                await ended(self._recording)

        try:
            self._driver.call(end())
        finally:
            self._cluster._give_loop_back()

    async def __aenter__(self) -> Self:
        try:
            return await shielded(asyncio.to_thread(self.__enter__))
        except asyncio.CancelledError as cancelled:
            if cancelled.__cause__ is None:  # it has started all the same
                await self.__aexit__(asyncio.CancelledError)
            raise

    async def __aexit__(self, *why: Any) -> None:
        await shielded(asyncio.to_thread(self.__exit__, *why))


class _ScenarioHost:
    """Connects one scenario to its `ClusterUnderTest`: lends it the event loop, and records and checks its
    runs.
    """

    def __init__(self, cluster: ClusterUnderTest, changes: Mapping[str, Any]) -> None:
        self._cluster = cluster
        self._first: PreparedRun | None = cluster._prepare(changes, is_scenario=True)
        self.target, self.plan, self.folder = cluster.target, self._first.plan, cluster.runs.parent
        self._changes = {**changes, "seed": self.plan.seed}  # for the runs after a restore
        self.give_loop_back = cluster._give_loop_back

    def take_loop(self, is_async: bool) -> Driver:
        self._cluster._unentered.discard(self)
        return self._cluster._take_loop(is_async)

    async def record(self, script: Script) -> RunDirectory:
        prepared, self._first = self._first or self._cluster._plan_run(self._changes), None

        async def noted(live: LiveRun, blocks: Blocks) -> None:
            self._cluster._gauntlet_scenario_run = live
            try:
                await script(live, blocks)
            finally:
                self._cluster._gauntlet_scenario_run = None

        return await self._cluster._record(prepared, _TestObserver(), Stop(), noted)

    def debug(self, error: BaseException) -> None:
        if (owner := self._cluster.settings.owner) is not None:
            owner.debug(error)

    def conclude(self, directory: RunDirectory) -> RunResult:
        return self._cluster._conclude(directory)

    def expects(self, verdict: Verdict) -> bool:
        owner = self._cluster.settings.owner
        return owner is not None and owner.expects(verdict)


class SharedCluster:
    """Reuses one cluster for successive runs, each with its own plan.

    A run reuses the current cluster if that was started with the settings that the run needs. A new cluster
    is started after a run that was not valid, whose leftovers could fail the next run, and for workloads that
    need a cluster to themselves. A simulated run always has its own, so that it repeats exactly.
    """

    def __init__(self, folder: Path) -> None:
        """Creates the object without starting a cluster. `folder` holds the members' data while one runs."""
        self._folder = folder
        self._standing: ClusterUnderTest | None = None

    def run(self, settings: Settings, parent: Path) -> RunResult:
        """Makes and checks one run, saves it in a new directory below `parent`, and returns the result.

        The members' data is moved there unless the run was valid. Raises NotPossible, among other cases, for
        workloads that need the whole of an external cluster that is not disposable.
        """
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
            return run_once(Settings(plan, owner=settings.owner), parent)
        prepare(plan, self._folder)  # a cluster is not started for what it would refuse
        try:
            cluster = self._cluster(plan)
            cluster.runs, cluster.settings = parent, replace(cluster.settings, owner=settings.owner)
            own = {name: value for name, value in plan.to_json().items() if name not in OF_THE_CLUSTER}
            del own["prefix"], own["scripted"]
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
