"""One test run, from the plan to the verdict directory.

    result = await run(Plan(target="etcd:3.7.4", seed=7), Path("out"))
    result.verdict, result.directory, result.explanation
    result.check()                           # RunFailed, unless the verdict is valid

`record` is the half that needs a cluster and `conclude` the half that judges; the command line calls them one
after the other so that nothing waits in a thread while somebody presses Ctrl-C.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import datetime
import shutil
from collections.abc import Coroutine, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from gauntlet.checkers.registry import UnknownCheck
from gauntlet.checkers.registry import find as find_check
from gauntlet.checkers.story import in_words
from gauntlet.harness.confinement.terms import DISPOSABLE, chosen_prefix, new_run_prefix
from gauntlet.harness.errors import RunFailed, unknown
from gauntlet.harness.faults import FaultPlan, make_plan, parse_faults
from gauntlet.harness.faults.fault import Fault
from gauntlet.harness.faults.machine import Crowd, TornFile
from gauntlet.harness.faults.plan_file import read_plan
from gauntlet.harness.faults.recovery import SnapshotRecovery
from gauntlet.harness.judge import Tell, judge, quietly
from gauntlet.harness.observer import Observer, Stop, Stopped, View
from gauntlet.harness.plan import SIMULATED, NotPossible, Plan, PlanError
from gauntlet.harness.play import Play
from gauntlet.harness.report import write_report
from gauntlet.harness.rundir import COMPLETE, FAILED, INTERRUPTED, RUNNING, RUNS, RunDirectory
from gauntlet.harness.target_spec import takes_flags
from gauntlet.harness.targets import Target, TargetOptions, create_target
from gauntlet.harness.targets.data import remove_data
from gauntlet.harness.targets.proxies import LEASING
from gauntlet.harness.versions import versions
from gauntlet.workloads.client import PATHS
from gauntlet.workloads.known_bugs import SPOILING
from gauntlet.workloads.registry import UnknownWorkload, checks, find, taken
from gauntlet.workloads.workload import Swarm
from porcupine.search import Verdict

LAST_WORDS = 5  # lines of the log of a member that ended by itself
GROWN = 5  # members, where a workload or a fault adds some
START_SECONDS = 30.0  # until every member serves


@dataclass(frozen=True, slots=True)
class RunResult:
    """A judged run; `results` is the content of results.json."""

    directory: RunDirectory
    results: Mapping[str, Any]

    @property
    def verdict(self) -> Verdict:
        """Valid, invalid or unknown, over all checks."""
        return Verdict(self.results["verdict"])

    @property
    def exit_code(self) -> int:
        """The exit code that `gauntlet run` has for this result."""
        return int(self.results["exit_code"])

    @property
    def interrupted(self) -> bool:
        """Whether the run was stopped before its planned end."""
        return bool(self.results["state"] == INTERRUPTED)

    @property
    def command(self) -> str:
        """Repeats the run."""
        return str(self.results["command"])

    @property
    def reasons(self) -> list[str]:
        """One sentence for every check that did not pass, the gravest first."""
        failed = [each for each in self.results["checks"] if each["verdict"] != Verdict.VALID]
        failed.sort(key=lambda each: each["verdict"] != Verdict.INVALID)
        return [f"{each['name']}: {each['summary']}" for each in failed]

    @property
    def last_words(self) -> list[str]:
        """The end of the log of a member that ended by itself."""
        for check in self.results["checks"]:
            for died in check["details"].get("died") or ():
                return str(died["log"]).splitlines()[-LAST_WORDS:]
        return []

    @property
    def explanation(self) -> str:
        """In words, which operations contradict each other, under which faults, and what was expected; empty
        when nothing can be said."""
        found = self.results["explanation"]
        return "\n".join(in_words(found)) if found else ""

    def describe(self) -> str:
        """Why this is no pass: the first line in a sentence; then what is behind it, and where to go on."""
        undecided = self.results["undecided"]
        if undecided:
            told = [f"{undecided['reason']}, so this run proves nothing", *self.last_words]
            told += [f"try {advice}" for advice in undecided["advice"]]
        else:
            told = [self.explanation] if self.explanation else self.reasons
        return "\n".join([*told, "", f"report: {self.directory.report_file}", f"repeat: {self.command}"])

    def check(self) -> None:
        """RunFailed unless the verdict is valid: unknown is no pass."""
        if self.verdict is not Verdict.VALID:
            raise RunFailed(self.describe())

    assert_valid = check


def default_directory(plan: Plan, parent: Path = RUNS) -> Path:
    """A name that is not taken yet, with the time (UTC) in front so that the newest run sorts last."""
    now = datetime.datetime.now(datetime.UTC).strftime("%Y%m%dT%H%M%SZ")
    name = f"{now}-{plan.workload.replace(':', '.')}-{plan.seed}"  # no colon: artifact stores refuse them
    path = parent / name
    number = 2
    while path.exists():
        path = parent / f"{name}-{number}"
        number += 1
    return path


def on_keys_of_its_own(plan: Plan) -> Plan:
    """Somebody's cluster is not empty, and not for us alone: there every run has keys that nobody used."""
    if plan.confined or (plan.foreign and plan.prefix == Plan().prefix):
        return dataclasses.replace(plan, prefix=new_run_prefix(plan.prefix))
    return plan


def prepare(plan: Plan, members: Path) -> tuple[Target, FaultPlan]:
    """What the plan asks for, with nothing started or written: whatever is wrong with it shows here."""
    try:
        _find_checks((*checks(find(plan.workload)), *plan.checks))
    except UnknownWorkload as error:
        raise PlanError(str(error)) from error
    for call in filter(None, plan.calls.split(",")):
        if call not in PATHS:
            raise PlanError(unknown("call", call, PATHS))
    for bug in plan.avoid:
        if bug not in SPOILING:
            names = ", ".join(map(repr, SPOILING))
            raise PlanError(f"--avoid {bug!r}: known bugs that end clusters by a request are {names}")
    target = create_target(plan.target, target_options(plan, members))
    _check_confinable(plan, target)
    faults = planned_faults(plan, target)
    if faults.refused and not faults.phases:
        raise NotPossible(f"--faults {plan.faults}: {next(iter(faults.refused.values()))}")
    _find_checks(name for planned in faults.faults for name in planned.fault.checks)
    return target, faults


def _check_confinable(plan: Plan, target: Target) -> None:
    """NotPossible for what is known beforehand to need more than a prefix of an external cluster."""
    if not plan.confined:
        return
    beyond = [f"--flag={flag}" for flag in plan.flags if flag.startswith(LEASING)]
    for kind in find(plan.workload):
        if kind.needs_whole_cluster() or (kind.needs_auth and not target.user):
            beyond.append(f"--workload {plan.workload}")
    if beyond:
        raise NotPossible(
            f"{beyond[0]} cannot be confined to a key prefix; if this cluster and its data may be destroyed,"
            f" add {DISPOSABLE}"
        )


def _find_checks(names: Iterable[str]) -> None:
    try:
        for name in names:
            find_check(name)
    except UnknownCheck as error:
        raise PlanError(str(error)) from error


def planned_faults(plan: Plan, target: Target) -> FaultPlan:
    """Those that are written by hand, or what the seed draws."""
    seed, members = str(plan.seed), target.member_names
    if plan.phases:
        return read_plan(Path(plan.phases), members, seed, target.capabilities)
    return make_plan(parse_faults(plan.faults), members, seed, plan.duration, target.capabilities)


def target_options(
    plan: Plan, members: Path, observer: Observer | None = None, *, any_seed: bool = False
) -> TargetOptions:
    """any_seed: the cluster is ready for all faults that the plan names, not only for those it draws."""
    kinds = taken(plan.workload, plan.clients, plan.seed)
    wanted = dict.fromkeys(kinds) if takes_flags(plan.target) else ()
    flags = [flag for kind in wanted for flag in kind.flags(Swarm(plan.seed))]
    env: dict[str, str] = {}
    member_flags: dict[str, tuple[str, ...]] = {}
    member_env: dict[str, dict[str, str]] = {}
    names = {f"m{number}" for number in range(1, plan.nodes + 1)}
    for setting in (*plan.flags, *plan.env):
        member, _ = Plan.for_member(setting)
        if member is not None and member not in names:
            raise PlanError(f"{setting}: there is no member {member} among {plan.nodes}")
    for setting in plan.flags:
        member, flag = Plan.for_member(setting)
        if member is None:
            flags.append(flag)
        else:
            member_flags[member] = (*member_flags.get(member, ()), flag)
    for setting in plan.env:
        member, assignment = Plan.for_member(setting)
        name, _, value = assignment.partition("=")
        (env if member is None else member_env.setdefault(member, {}))[name] = value

    def may_come(fault: type[Fault]) -> bool:
        return bool(plan.phases) or any(issubclass(kind, fault) for kind in parse_faults(plan.faults))

    options = TargetOptions(
        directory=members,
        seed=plan.seed,
        short_log=may_come(SnapshotRecovery) or may_come(TornFile),
        few_files=may_come(Crowd),
        story=observer is not None and observer.story,
        mutant=plan.mutant,
        failpoints=plan.failpoints,
        nodes=plan.nodes,
        toxiproxy=plan.toxiproxy,
        flags=tuple(flags),
        member_flags=member_flags,
        env=env,
        member_env=member_env,
        tls=plan.tls,
        credentials=plan.credentials,
        prefix=plan.prefix,
        start_timeout=START_SECONDS,
        say=observer.say if observer is not None else lambda _message: None,
    )
    if any_seed and not plan.phases:
        faults = parse_faults(plan.faults)
    else:
        faults = [each.fault for each in planned_faults(plan, create_target(plan.target, options)).faults]
    spares = max([*(each.spares for each in kinds), *(each.spares for each in faults)])
    for_faults = {flag for each in faults if takes_flags(plan.target) for flag in each.flags} - {*flags}
    return dataclasses.replace(
        options, spares=spares and max(spares, GROWN - plan.nodes), flags=(*sorted(for_faults), *flags)
    )


def begin(plan: Plan, path: Path) -> RunDirectory:
    """The directory of a run that is about to begin."""
    directory = RunDirectory.create(path)
    stamp = datetime.datetime.now(datetime.UTC).isoformat(timespec="milliseconds")
    directory.write_plan(
        {
            **plan.to_json(),
            "state": RUNNING,
            "started": stamp,
            "command": plan.command(),
            "versions": versions(),
        }
    )
    return directory


async def record(
    plan: Plan, path: Path | None = None, observer: Observer | None = None, stop: Stop | None = None
) -> RunDirectory:
    """Runs the plan on a cluster of its own. The directory's state is complete or interrupted afterwards.

    Whatever goes wrong, the cluster is stopped before this returns or raises. Errors about what was asked for
    (PlanError, TargetSpecError, FaultSpecError, RunDirectoryError) come before anything is
    made; with any later one the directory stays, its state failed. Nothing stays of a run whose load never
    began, unless the plan keeps the data.
    """
    observer, stop = observer or Observer(), stop or Stop()
    path = path or default_directory(plan)
    plan = on_keys_of_its_own(plan)
    prepare(plan, path / "members")
    directory = begin(plan, path)
    options = target_options(plan, directory.members, observer)
    target = create_target(plan.target, options)
    view = View(plan, directory.path)
    view.waiting = lambda: sorted(target.waiting)
    observer.begin(view)
    await finish(_attempt(plan, target, directory, view, observer, stop), directory)
    return directory


async def _attempt(
    plan: Plan, target: Target, directory: RunDirectory, view: View, observer: Observer, stop: Stop
) -> None:
    try:
        view.phase = f"starting {plan.target}"
        observer.phase(view)
        await stop.unless(target.start())
        if plan.target != SIMULATED.target:
            view.tls = next(iter(target.members.values())).tls
            view.endpoints = list(target.direct_endpoints.values())
        await play(plan, target, directory, view, observer, stop)
    finally:
        view.endpoints = ()
        view.phase = "disconnecting" if plan.foreign else "stopping the cluster"
        observer.phase(view)
        await target.stop()


async def finish(work: Coroutine[Any, Any, None], directory: RunDirectory) -> None:
    """Does the work of a run and writes into the plan how it ended. Stopped is an end, not an error."""
    state, error = FAILED, ""
    try:
        await work
        state = COMPLETE
    except Stopped:
        state = INTERRUPTED
    except asyncio.CancelledError:
        state = INTERRUPTED
        raise
    except BaseException as raised:
        error = str(raised) or type(raised).__name__
        raise
    finally:
        directory.update_plan(state=state, **({"error": error} if error else {}))
        if not directory.history_file.exists() and not directory.read_plan()["keep_data"]:
            discard(directory.path)


async def play(
    plan: Plan,
    target: Target,
    directory: RunDirectory,
    view: View | None = None,
    observer: Observer | None = None,
    stop: Stop | None = None,
) -> None:
    """Runs the plan on a target that is started already, and leaves it standing, healed."""
    observer, stop = observer or Observer(), stop or Stop()
    _check_confinable(plan, target)
    if plan.confined and chosen_prefix(plan.prefix) == plan.prefix:
        plan = on_keys_of_its_own(plan)
        directory.update_plan(prefix=plan.prefix)
    planned = planned_faults(plan, target)
    ids = [fault.id for fault in planned.faults]
    if plan.only and not set(plan.only.split(",")) <= set(ids):
        raise PlanError(f"--only {plan.only}: the faults of this schedule are {','.join(ids) or 'none'}")
    faults = planned.only(plan.only)
    directory.update_plan(
        schedule=faults.as_json(), versions={**versions(), "members": dict(target.versions)}
    )
    view = view or View(plan, directory.path)
    await Play(plan, faults, target, directory, view, observer, stop).run()


def conclude(directory: RunDirectory, tell: Tell = quietly) -> RunResult:
    """Judges the run and writes its report; tells each step. RunDirectoryError for a run that cannot be
    judged."""
    results = judge(RunDirectory.open(directory.path), tell)
    tell("writing the report")
    write_report(directory.path)
    return RunResult(directory, results)


async def run(
    plan: Plan, path: Path | None = None, observer: Observer | None = None, stop: Stop | None = None
) -> RunResult:
    """`record`, then `conclude` in a thread, then `tidy`."""
    directory = await record(plan, path, observer, stop)
    result = await asyncio.to_thread(conclude, directory)
    tidy(result)
    return result


def tidy(result: RunResult) -> None:
    """After a valid run nobody needs the members' data, unless the plan keeps it."""
    if result.verdict is Verdict.VALID and not result.directory.read_plan()["keep_data"]:
        remove_data(result.directory.members)


def discard(path: Path) -> None:
    """Removes a run, and the folder of all runs when that was all it held."""
    shutil.rmtree(path, ignore_errors=True)
    if path.parent.name == RUNS.name:
        with contextlib.suppress(OSError):
            path.parent.rmdir()
