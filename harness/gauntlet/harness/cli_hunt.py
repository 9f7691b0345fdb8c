"""`gauntlet hunt`: run after run with ever new seeds, until the time is up."""

from __future__ import annotations

import asyncio
import itertools
import os
import secrets
import sys
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from gauntlet.harness.confinement import cleanup
from gauntlet.harness.confinement.claim import announcement
from gauntlet.harness.confinement.room import affordable
from gauntlet.harness.confinement.terms import MIB
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.hunt.budget import Budget
from gauntlet.harness.hunt.directory import HUNT, HuntDirectory
from gauntlet.harness.hunt.draw import RATES, drawn, settable
from gauntlet.harness.hunt.findings import Findings
from gauntlet.harness.hunt.report import REPORT
from gauntlet.harness.hunt.search import Search, commanded, every
from gauntlet.harness.hunt.workers import Workers
from gauntlet.harness.interrupt import answered_by
from gauntlet.harness.layout import near
from gauntlet.harness.observer import Stop, Stopped
from gauntlet.harness.plan import Plan
from gauntlet.harness.run import prepare
from gauntlet.harness.rundir import RUNS

FOUND, UNDECIDED = 1, 2
EVERY = 10.0  # seconds between two lines of progress
SECONDS = 600.0  # of hunting, when nobody says how long
AFTERWARDS = 0.5  # how much more, at most, making findings small may take
GRACE = 30.0  # seconds beyond that, for what has begun
PER_CORE = 2  # runs at a time: clusters of processes wait for most of it


def hunt(
    seconds: float | None, out: Path | None, jobs: int | None, fail_fast: bool, dask: str | None, **asked: Any
) -> int:
    """The exit code. asked: the target, the first seed, and values of a plan that no seed decides; None where
    nobody did."""
    given = {name: value for name, value in asked.items() if value or type(value) in (int, float)}
    if out is not None and (out / HUNT).exists():
        directory = _again(out, given)
        if seconds is not None:
            directory.extend(seconds)
    else:
        directory = _begin(out or _new(), seconds or SECONDS, given, jobs, dask)
    try:
        budget = _write_budget(next(_plans(directory.asked)))
        workers = _workers(directory.asked["given"], jobs or directory.asked.get("jobs"), dask)
        search, interrupted = asyncio.run(_go(directory, fail_fast, workers, budget))
    finally:
        directory.close()
    findings = search.findings
    page = directory.write_index(findings)
    if findings.failed and findings.failed.total() == findings.runs:
        reason, _ = findings.failed.most_common(1)[0]
        raise HarnessError(f"no run could be carried out: {reason}")
    _show(search, directory, page)
    goes_on = f"gauntlet hunt --out {near(directory.path)} goes on"
    if interrupted:
        raise HarnessError(f"interrupted; {goes_on}")
    if search.broken:
        raise HarnessError(f"{search.broken}; when the cluster is whole, {goes_on}")
    if findings.new(search.strict):
        return FOUND
    return UNDECIDED if findings.proves_little else 0


def _one_at_a_time(given: Mapping[str, Any], jobs: int | None, dask: str | None) -> bool:
    if not commanded(given.get("faults", "none")):
        return False
    if dask is not None or (jobs or 1) > 1:
        raise HarnessError("runs side by side would break one cluster together: leave --jobs and --dask out")
    return True


def _workers(given: Mapping[str, Any], jobs: int | None, dask: str | None) -> Workers:
    if _one_at_a_time(given, jobs, dask):
        return Workers(1)
    if dask is None:
        return Workers(jobs or PER_CORE * len(os.sched_getaffinity(0)))
    from gauntlet.harness.hunt.machines import Machines  # needs an extra

    return Machines(dask, jobs or 0)


def _again(path: Path, given: Mapping[str, Any]) -> HuntDirectory:
    """A hunt that is there. It stays what it was, apart from what it may do to an external cluster."""
    directory = HuntDirectory(path)
    directory.asked["given"].update(
        {name: given[name] for name in given.keys() & {"disposable", "write_budget"}}
    )
    for name, value in given.items():
        if directory.asked["given"].get(name) != (list(value) if isinstance(value, tuple) else value):
            raise HarnessError(f"{path} holds a hunt with another {name}: leave that out, or hunt elsewhere")
    if (plan := next(_plans(directory.asked))).confined:
        prepare(plan, path)
    return directory


def _new() -> Path:
    return RUNS / f"hunt-{datetime.now(UTC):%Y%m%dT%H%M%SZ}"


def _begin(
    path: Path, seconds: float, given: Mapping[str, Any], jobs: int | None, dask: str | None
) -> HuntDirectory:
    """Whatever is wrong with what was asked for shows here, before anything is written."""
    given = {"target": Plan().target, "first": secrets.randbelow(2**31), **given}
    settings = settable(given["target"], _say)
    asked = {"given": given, "seconds": seconds, "jobs": jobs, "settings": settings}
    prepare(next(_plans(asked)), path)
    _one_at_a_time(given, jobs, dask)
    return HuntDirectory.create(path, asked)


def _plans(asked: Mapping[str, Any], done: Collection[int] = ()) -> Iterator[Plan]:
    """Of one seed after the other, without those that had their run."""
    given = dict(asked["given"])
    target, first = given.pop("target"), given.pop("first")
    given = {name: tuple(value) if isinstance(value, list) else value for name, value in given.items()}
    for seed in itertools.count(first):
        if seed not in done:
            yield drawn(seed, target, given, asked["settings"])


async def _go(
    directory: HuntDirectory, fail_fast: bool, workers: Workers, budget: float
) -> tuple[Search, bool]:
    """Until the time is up, or somebody asks to stop: then the second is true."""
    loop, stop = asyncio.get_running_loop(), Stop()
    search = Search(workers, _say, directory, bool(directory.asked["given"].get("strict")))
    findings, until = search.findings, directory.asked["seconds"]
    before = findings.runs

    def more() -> bool:
        enough = findings.hopeless or (fail_fast and findings.new(search.strict))
        # The first runs are made even where getting ready has taken all the time.
        seconds = directory.spent if findings.runs == before else directory.seconds
        return seconds < until and not enough

    def left() -> float:
        return 0.0 if search.broken else until * (1 + AFTERWARDS) - directory.seconds

    async def work() -> None:
        async with workers:
            _set_terms(search, directory.asked, budget)
            await search.seek(_plans(directory.asked, {each.plan.seed for each in directory.outcomes}), more)
            if more() and not search.within_budget:
                _say("the search ends early, because its --write-budget is used up")
            if search.unexamined and left() > 0:
                _say(f"making {len(search.unexamined)} findings small, for {left():.0f} s at most")
            # Runs that wait for their turn would go on long after the time is up.
            with suppress(TimeoutError):
                async with asyncio.timeout(max(left(), 0) + GRACE):
                    await search.examine(left)

    def progress() -> None:
        _say(f"{directory.seconds:5.0f} s of {until:.0f}: {_counts(findings)}")

    telling = asyncio.create_task(every(EVERY, progress))
    with answered_by(lambda: loop.call_soon_threadsafe(stop.ask)):
        given = directory.asked["given"]
        _say(f"hunting on {given['target']}, seeds from {given['first']} on, in {near(directory.path)}")
        try:
            await stop.unless(work())
        except Stopped:
            return search, True
        finally:
            telling.cancel()
    return search, False


def _write_budget(plan: Plan) -> float:
    """MiB for all runs. In a loop of its own, whose threads have ended before the workers are forked."""
    if not plan.confined:
        return plan.write_budget
    return asyncio.run(affordable(plan.target, plan.write_budget, plan.credentials))


def _set_terms(search: Search, asked: Mapping[str, Any], budget: float) -> None:
    """Gives the search its write budget on an external cluster, and says what will be done there."""
    plan, jobs = next(_plans(asked)), search.workers.size
    load = f"{jobs} at a time, runs of up to {asked['given'].get('rate', max(RATES)):g} steps a second each"
    if plan.confined:
        search.budget = Budget(budget, jobs)
        command = cleanup.command(plan.target, plan.prefix, plan.credentials)
        _say(announcement(load, plan.prefix, budget * MIB, command))
    elif plan.foreign:
        _say(f"disposable cluster: {load}; any of its data may be destroyed")


def _counts(findings: Findings) -> str:
    known = sum(each.symptom.known for each in findings)
    said = [f"{findings.runs} runs", f"{len(findings.new())} new findings", f"{known} known bugs"]
    if doubted := sum(not each.sure for each in findings):
        said.append(f"{doubted} unconfirmed")
    if findings.undecided:
        said.append(f"{len(findings.undecided)} runs prove nothing")
    if findings.failed:
        said.append(f"{findings.failed.total()} failed")
    return ", ".join(said)


def _show(search: Search, directory: HuntDirectory, page: Path) -> None:
    findings = search.findings
    print(f"{_counts(findings)} in {directory.seconds:.0f} s")
    for reason, times in findings.failed.most_common(3):
        print(f"  failed {times} times: {reason}")
    for finding in findings:
        if finding.symptom.known and not search.strict:
            continue
        print(finding)
        print(f"  {near(directory.folder(finding) / REPORT)}")
        print(f"  {finding.example.plan.command()}")
    known = [f"{each.symptom} ({each.times})" for each in findings if each.symptom.known]
    if known and not search.strict:
        print(f"known bugs met: {', '.join(known)}")
    if late := search.unexamined:
        print(
            f"{len(late)} findings are not made small: gauntlet hunt --out {near(directory.path)} --for 10m"
        )
    print(f"all of it: {near(page)}")


def _say(line: str) -> None:
    print(line, file=sys.stderr, flush=True)
