"""Runs one invocation of `gauntlet hunt`: begins or resumes the hunt, and searches until the time is up."""

from __future__ import annotations

import asyncio
import itertools
import secrets
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from gauntlet.harness.confinement import delete_keys_and_leases
from gauntlet.harness.confinement.claim import announcement
from gauntlet.harness.confinement.storage_quota_budget import affordable
from gauntlet.harness.engine.planning.cluster_needs import ignored_declarations
from gauntlet.harness.engine.planning.prepare import prepare
from gauntlet.harness.engine.progress import Stop, Stopped
from gauntlet.harness.errors import HarnessError, counted
from gauntlet.harness.hunt.directory import HUNT, HuntDirectory
from gauntlet.harness.hunt.draw import (
    RATES,
    commanded,
    drawn,
    for_episodes,
    found_programs,
    has_episodes,
    settable,
    shared_settings,
    with_outages,
)
from gauntlet.harness.hunt.episode_choice import Aim
from gauntlet.harness.hunt.episode_coverage_feedback import Table
from gauntlet.harness.hunt.episodes_for_changed_code import SteeredAim
from gauntlet.harness.hunt.external_write_budget import Budget
from gauntlet.harness.hunt.findings import counts
from gauntlet.harness.hunt.search import Search, every
from gauntlet.harness.hunt.simulate import warm_up
from gauntlet.harness.hunt.stimuli_reaching_patch import Steering
from gauntlet.harness.hunt.upgrades import has_an_upgrade, release_to_begin_on, with_an_upgrade
from gauntlet.harness.hunt.workers import Workers, WorkersLost
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import RUNS
from gauntlet.harness.settings.external_limits import MIB, disposable_warning
from gauntlet.harness.targets.instrumented_etcd.build import can_build
from gauntlet.harness.targets.instrumented_etcd.changed_code import Patch
from gauntlet.harness.targets.instrumented_etcd.coverage import find_covdata
from gauntlet.harness.text.target_names import for_people
from gauntlet.harness.tools.cache import ToolError
from gauntlet.harness.tools.interrupt import answered_by
from gauntlet.harness.tools.machine_load import cores
from gauntlet.harness.tools.releases import should_download

EVERY = 10.0  # seconds between two lines of progress
SECONDS = 600.0  # of hunting, when nobody says how long
AFTERWARDS = 0.5  # how much more, at most, making findings small may take
FOR_A_COMMAND = 600.0  # seconds for that at least, since a run that does not recover takes a minute
GRACE = 30.0  # seconds beyond that, for what has begun
_CHANGEABLE = {"disposable", "write_budget", "allow_used_prefix", "allow_quorum_loss", "shell"}
PER_CORE = 2  # runs at a time: clusters of processes wait for most of it

Say = Callable[[str], None]


def hunt_for(
    seconds: float | None,
    out: Path | None,
    given: Mapping[str, Any],
    jobs: int | None,
    dask: str | None,
    fail_fast: bool,
    say: Say,
    shrink: bool = True,
    patch: Patch | None = None,
) -> tuple[HuntDirectory, Search, bool]:
    """Begins a hunt, or resumes the one in `out`, and runs it for `seconds`.

    Returns the hunt's directory, the search with its findings, and whether it was interrupted.
    """
    if out is not None and (out / HUNT).exists():
        directory = _again(out, given)
        if seconds is not None:
            directory.extend(seconds)
    else:
        out = out or RUNS / f"hunt-{datetime.now(UTC):%Y%m%dT%H%M%SZ}"
        directory = _begin(out, seconds or SECONDS, given, jobs, dask, say)
    try:
        if patch is not None:
            directory.steer_by(patch)
        plan = next(_plans(directory.asked))
        budget = plan.write_budget
        if plan.confined:  # in a loop of its own, whose threads have ended before the workers are forked
            budget, warning = asyncio.run(affordable(plan.target, plan.terms))
            if warning:
                say(f"warning: {warning}")
        if plan.spec.features.virtual_time and dask is None:
            warm_up()
        if plan.coverage and dask is None:
            find_covdata()  # once, for the processes of all runs
        workers = _workers(directory.asked["given"], jobs or directory.asked.get("jobs"), dask)
        search, interrupted = asyncio.run(_go(directory, fail_fast, workers, budget, say, out, shrink))
    finally:
        directory.close()
    return directory, search, interrupted


def _one_at_a_time(given: Mapping[str, Any], jobs: int | None, dask: str | None) -> bool:
    if given.get("port") or str(given.get("ready")).startswith(("tcp:", "http:")):
        if dask is None and (jobs or 1) > 1:
            raise HarnessError("runs side by side would need the same port: leave --jobs out")
        return dask is None
    if not commanded(given.get("faults", "none"), given.get("shell", "")):
        return False
    if dask is not None or (jobs or 1) > 1:
        raise HarnessError("runs side by side would break one cluster together: leave --jobs and --dask out")
    return True


def _workers(given: Mapping[str, Any], jobs: int | None, dask: str | None) -> Workers:
    if _one_at_a_time(given, jobs, dask):
        return Workers(1)
    if dask is None:
        return Workers(
            jobs or cores() * (1 if Plan(given["target"]).spec.features.virtual_time else PER_CORE)
        )
    from gauntlet.harness.hunt.dask_workers import Machines  # needs an extra

    return Machines(dask, jobs or 0)


def _again(path: Path, given: Mapping[str, Any]) -> HuntDirectory:
    """Opens an existing hunt in order to resume it. Raises HarnessError if `given` contradicts its options.

    Only the options that say what it may do to an external cluster can change.
    """
    directory = HuntDirectory(path, given)
    directory.asked["given"].update({name: given[name] for name in given.keys() & _CHANGEABLE})
    for name, value in given.items():
        if directory.asked["given"].get(name) != (list(value) if isinstance(value, tuple) else value):
            raise HarnessError(f"{path} holds a hunt with another {name}: leave that out, or hunt elsewhere")
    if (plan := next(_plans(directory.asked))).confined or plan.lacks_secret:
        prepare(plan, path)
    return directory


def _begin(
    path: Path, seconds: float, given: Mapping[str, Any], jobs: int | None, dask: str | None, say: Say
) -> HuntDirectory:
    """Validates the options of a new hunt, and creates its directory. Errors are raised before anything is
    written.
    """
    given = {"target": Plan().target, "first": secrets.randbelow(2**31), **given}
    asked: dict[str, Any] = {"given": given, "seconds": seconds, "jobs": jobs, "settings": []}
    asked["episodes"] = True  # a hunt of an earlier release goes on without
    first = prepare(next(_plans(asked)), path)
    plan = first.plan
    for need in first.unmet:
        say(need.sentence)
    for clause in ignored_declarations(plan):
        say(clause)
    _one_at_a_time(given, jobs, dask)
    asked["settings"] = settable(plan.target, say, plan.coverage)
    if dask is None and (release := release_to_begin_on(given, seconds, say)):  # its workers may have no Go
        of_the_release = settable(plan.spec.with_programs([release]), say)
        asked["upgrades"] = {
            "release": release,
            "settings": shared_settings([asked["settings"], of_the_release]),
        }
    asked["delays"] = _draws_delays(plan, dask, say)
    return HuntDirectory.create(path, asked)


def _draws_delays(plan: Plan, dask: str | None, say: Say) -> bool:
    """Returns whether the runs of a hunt (a search over many seeds) may insert pauses where etcd takes a
    mutex.

    These lock delays make races more likely. They need an etcd that Gauntlet builds, which is done here if
    necessary. The workers of a `dask` cluster may have no Go toolchain for that.
    """
    spec = plan.spec
    if plan.delays_locks:
        found_programs(plan.target, say, plan.lock_delays, plan.coverage)
    if plan.lock_delays or plan.failpoints or plan.application or not spec.etcds:
        return False
    if spec.features.virtual_time or plan.coverage:
        return True
    if dask or (spec.releases and should_download()) or not all(map(can_build, spec.etcds)):
        return False
    try:
        found_programs(plan.target, say, lock_delays="100%")
    except ToolError as error:
        say(f"hunting without lock delays: {error}")
        return False
    return True


def _plans(
    asked: Mapping[str, Any],
    done: Collection[int] = (),
    table: Table | None = None,
    steering: Steering | None = None,
) -> Iterator[Plan]:
    """Yields the plan of a run for each consecutive seed of a hunt, skipping the seeds in `done`.

    `asked` holds the hunt's options. Episodes (short experiments that interrupt etcd at a chosen place in its
    code) are drawn only with a `table`, the record of the places reached and tried so far. `steering` aims
    some of them at the code that a patch changes.
    """
    given = dict(asked["given"])
    target, first = given.pop("target"), given.pop("first")
    given = {name: tuple(value) if isinstance(value, list) else value for name, value in given.items()}
    settings, delays = asked["settings"], asked.get("delays", False)
    for seed in itertools.count(first):
        if seed in done:
            continue
        if "application" in given:
            yield with_outages(drawn(seed, target, given, settings, delays), given, asked["seconds"])
        elif "episodes" in given:
            yield for_episodes(seed, target, given, settings)
        elif "upgrades" in asked and has_an_upgrade(seed):
            yield with_an_upgrade(seed, target, given, **asked["upgrades"])
        elif table is None or not (asked.get("episodes") and has_episodes(seed, target, given)):
            yield drawn(seed, target, given, settings, delays)
        elif steering is not None and steering.steers(seed):
            yield SteeredAim(steering, for_episodes(seed, target, given, settings)).with_episodes()
        else:
            yield Aim(table, for_episodes(seed, target, given, settings)).with_episodes()


async def _go(
    directory: HuntDirectory,
    fail_fast: bool,
    workers: Workers,
    budget: float,
    say: Say,
    shown: Path,
    shrink: bool,
) -> tuple[Search, bool]:
    """Searches, and then shrinks the findings, until the time is up or a signal stops the hunt.

    Returns the search, and whether it was interrupted.
    """
    loop, stop = asyncio.get_running_loop(), Stop()
    search = Search(workers, say, directory, bool(directory.asked["given"].get("strict")))
    findings, until = search.findings, float(directory.asked["seconds"])
    before, exact = findings.runs, Plan(directory.asked["given"]["target"]).spec.features.controls_goroutines
    searched_from = until - float(directory.asked.get("extended_by") or until)

    def found_one() -> bool:
        return fail_fast and bool(findings.new(search.strict))

    def more() -> bool:
        enough = findings.hopeless or found_one()
        # The first runs are made even where getting ready has taken all the time.
        seconds = directory.spent if findings.runs == before else directory.seconds
        return seconds < until and not enough

    def end_of_shrinking() -> float:
        """Returns the deadline for shrinking, in seconds since the hunt began.

        Time that --fail-fast has saved is not spent on shrinking.
        """
        if "application" in directory.asked["given"]:
            return until + max((until - searched_from) * AFTERWARDS, FOR_A_COMMAND)
        latest = until + (until - searched_from) * AFTERWARDS
        if found_one():
            now = directory.seconds
            return min(latest, now + max((now - searched_from) * AFTERWARDS, GRACE))
        return latest

    async def work() -> None:
        async with workers:
            _set_terms(search, directory.asked, budget, say)
            done = {each.plan.seed for each in directory.outcomes}
            await search.write_missing_reports()
            plans = _plans(directory.asked, done, directory.table, directory.steering)
            await search.seek(plans, more, found_one)
            if more() and not search.within_budget:
                say("the search ends early, because its --write-budget is used up")
            if not shrink:
                return
            end = end_of_shrinking()

            def left() -> float:
                return 0.0 if search.broken else end - directory.seconds

            if search.unexamined and left() > 0:
                say(f"shrinking {counted(len(search.unexamined), 'finding')}, for {left():.0f} s at most")
            # Runs that wait for their turn would go on long after the time is up. A replay may finish.
            with suppress(TimeoutError):
                async with asyncio.timeout(None if exact else max(left(), 0) + GRACE):
                    await search.examine(left)

    def progress() -> None:
        stage = f"of {until:.0f}" if directory.seconds <= until else "(finishing)"
        say(f"{directory.seconds:5.0f} s {stage}: {counts(findings)}")

    telling = asyncio.create_task(every(EVERY, progress))
    with answered_by(lambda: loop.call_soon_threadsafe(stop.ask)):
        given = directory.asked["given"]
        say(f"hunting on {for_people(given['target'])}, seeds from {given['first']} on, in {shown}")
        try:
            await stop.unless(work())
        except Stopped:
            return search, True
        except WorkersLost as error:
            search.broken = str(error)
        finally:
            telling.cancel()
    return search, False


def _set_terms(search: Search, asked: Mapping[str, Any], budget: float, say: Say) -> None:
    """Gives the search its write budget on an external cluster, and prints what the hunt will do to that
    cluster.
    """
    plan, jobs = next(_plans(asked)), search.workers.size
    load = f"{jobs} at a time, runs of up to {asked['given'].get('rate', max(RATES)):g} steps a second each"
    if plan.confined:
        search.budget = Budget(budget, jobs)
        command = delete_keys_and_leases.command(plan.target, plan.prefix, plan.credentials)
        say(announcement(load, plan.prefix, budget * MIB, command))
    elif not plan.spec.features.managed:
        say(disposable_warning(plan.target, load))
