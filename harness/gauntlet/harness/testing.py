"""Runs for test suites: what the pytest plugin gives to tests, usable without pytest as well.

    result = run_once(Settings(plan=Plan(faults="cut,kill", duration=5)), Path("out"))
    with ClusterUnderTest(Settings(), Path("out")) as cluster:
        cluster.run(faults="network").assert_valid()
    with SharedCluster(Path("members")) as shared:
        shared.run(Settings(plan), Path("out"))       # many plans, as few clusters as they can do with

`check()` and `assert_valid()` raise RunFailed unless the verdict is valid: its first line says what is wrong.
What the harness cannot do (a target that does not start, a fault that it does not allow) is a HarnessError.
Everything here blocks, and must be called on the thread that made it and outside any event loop.
"""

from __future__ import annotations

import asyncio
import secrets
import shutil
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import TracebackType
from typing import Any, Self, TypeVar

from gauntlet.harness.confinement.terms import new_run_prefix
from gauntlet.harness.errors import HarnessError, RunFailed
from gauntlet.harness.plan import NotPossible, Plan, PlanError
from gauntlet.harness.run import (
    RunResult,
    begin,
    conclude,
    default_directory,
    discard,
    finish,
    play,
    prepare,
    record,
    target_options,
    tidy,
)
from gauntlet.harness.targets import Target, create_target
from gauntlet.harness.targets.data import remove_data
from gauntlet.harness.tasks import run_until_interrupted
from gauntlet.workloads.registry import find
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
    "run_once",
]

T = TypeVar("T")

DURATION = 10.0  # seconds of load where nothing else is said; tests should be short
OF_THE_CLUSTER = frozenset(
    ("target", "mutant", "nodes", "toxiproxy", "flags", "env", "tls", "auth", "failpoints", "credentials")
)


@dataclass(frozen=True, slots=True)
class Settings:
    """The plan of every run, before a run says otherwise. Where no seed is fixed each run draws its own."""

    plan: Plan = field(default_factory=lambda: Plan(duration=DURATION))
    draws_seed: bool = False

    @classmethod
    def of(cls, given: Mapping[str, Any]) -> Self:
        """From named values as in Plan. PlanError for names and values that make none."""
        return cls(Plan(duration=DURATION).changed(given), draws_seed="seed" not in given)

    def changed(self, changes: Mapping[str, Any]) -> Plan:
        """The plan of one run."""
        seed = {"seed": secrets.randbelow(2**31)} if self.draws_seed else {}
        return self.plan.changed({**seed, **changes})


def run_once(settings: Settings, parent: Path) -> RunResult:
    """A whole run on a cluster of its own, in a new directory below `parent`, judged."""
    plan = settings.changed({})
    work = record(plan, default_directory(plan, parent))
    result = conclude(run_until_interrupted(work) if plan.confined else asyncio.run(work))
    tidy(result)
    return result


class ClusterUnderTest:
    """A cluster that stands from `with` to the end of it, for any number of runs.

    endpoints: member -> HOST:PORT through the links that faults break.
    direct_endpoints: the same members past them.
    runs: where the directories of runs go; may be changed between two of them.
    The members' data goes at the end, unless a run was not valid, the `with` ends in an error, or the plan
    keeps it.
    """

    def __init__(self, settings: Settings, parent: Path) -> None:
        self.settings = settings
        self.directory = default_directory(settings.plan, parent)
        self.runs = self.directory / "runs"
        self.results: list[RunResult] = []
        self.on_result: Callable[[RunResult], None] = lambda _result: None
        self._runner = asyncio.Runner()
        self._read: dict[str, int] = {}  # bytes of each member's log that belong to earlier runs
        self.target: Target = create_target(
            settings.plan.target, target_options(settings.plan, self.directory / "members", any_seed=True)
        )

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
        return self._runner.run(work)

    def run(self, **changes: Any) -> RunResult:
        """A workload under faults on this cluster; named values as in Plan, but target, nodes and what
        belongs to the members' start stay as they are. The cluster is healed afterwards. Other clients may
        write and compact meanwhile, unless `shared=False` says that there are none."""
        fixed = OF_THE_CLUSTER & set(changes)
        if fixed:
            raise PlanError(f"{min(fixed)} cannot change while the cluster stands")
        number = len(self.results) + 1
        plan = self.settings.changed({"shared": not self.settings.plan.foreign, **changes})
        if plan.foreign:
            plan = replace(plan, prefix=new_run_prefix(plan.prefix))
        elif "prefix" not in changes:
            plan = replace(plan, prefix=f"{plan.prefix}/{number}")
        path = default_directory(plan, self.runs)
        prepare(plan, path)
        directory = begin(plan, path)
        work = finish(play(plan, self.target, directory), directory)
        if plan.confined:  # the SIGTERM of a cancelled CI job must not leave keys behind
            run_until_interrupted(work, self.call)
        else:
            self.call(work)
        self._copy_logs(directory.members)
        result = conclude(directory)
        self.results.append(result)
        self.on_result(result)
        return result

    def _copy_logs(self, members: Path) -> None:
        """What the members said since the last run is judged with this one."""
        for log in self.target.options.directory.glob("*.log"):
            with log.open("rb") as file:
                file.seek(self._read.get(log.name, 0))
                (members / log.name).write_bytes(file.read())
                self._read[log.name] = file.tell()

    def assert_valid(self) -> None:
        """Every run so far was valid, and there was one."""
        if not self.results:
            raise RunFailed("nothing has been run on this cluster")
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

    def _close(self) -> None:
        try:
            self.call(self.target.stop())
        finally:
            self._runner.close()


class SharedCluster:
    """One cluster for run after run, each with a plan of its own.

    A run gets the cluster that stands when it was started as this run wants it. There is a new one after a
    run that was not valid, because what that left behind could be held against the next; and for workloads
    that need a cluster for themselves.
    """

    def __init__(self, folder: Path) -> None:
        """folder: where members have their data while they stand."""
        self._folder = folder
        self._standing: ClusterUnderTest | None = None

    def run(self, settings: Settings, parent: Path) -> RunResult:
        """Judged, in a new directory below `parent`. The members' data is in it unless the run was valid.
        NotPossible, too, for workloads that need all of an external cluster that is not disposable."""
        plan = settings.changed({})
        alone = not all(kind.mixes for kind in find(plan.workload))
        if (
            plan.foreign
            and plan.disposable
            and any(kind.needs_auth and kind.makes_users for kind in find(plan.workload))
        ):
            raise NotPossible(f"--workload {plan.workload} would lock the following runs out of this cluster")
        if alone or plan.auth:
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
        if standing is None or not _serves(standing.settings.plan, plan):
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


def _serves(standing: Plan, wanted: Plan) -> bool:
    """Would a cluster for the one plan have been started just so for the other? Members that keep a short log
    do for runs that need none."""
    if standing.target != wanted.target:
        return False
    has, wants = (target_options(plan, Path(), any_seed=True) for plan in (standing, wanted))
    alike = (replace(each, seed=0, short_log=False, say=print) for each in (has, wants))
    return has.short_log >= wants.short_log and next(alike) == next(alike)
