"""Bisects etcd's releases to find the one that introduced or fixed the bug behind a finding."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import msgspec
from gauntlet.harness.analysis.planned_checks import planned
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.bug_report import REPORT
from gauntlet.harness.hunt.directory import FINDING, read_finding
from gauntlet.harness.hunt.draw import found_programs
from gauntlet.harness.hunt.symptoms import Symptom
from gauntlet.harness.hunt.try_other_etcd import Has, Repeatable, Tried, measured
from gauntlet.harness.hunt.workers import Workers
from gauntlet.harness.records.format_versions import HUNT_FORMAT
from gauntlet.harness.records.rundir import RunDirectory, write_lines
from gauntlet.harness.settings.target_spec import NEWEST, Version, release_order
from porcupine.files import read_document

MEASURED: Final = "bisect.json"  # in the finding's folder, for `git bisect run`: its checkout moves

Try = Callable[[str], Awaitable[Tried]]


@dataclass(slots=True)
class Bisection:
    """The result of bisecting etcd's releases for a bug.

    `introduced` and `fixed` each hold the release that did so, or several candidates if some could not be
    tested. They are empty if the first or the last release of the range, respectively, has the bug. `tried`
    has the tested releases in the order of testing.
    """

    introduced: list[str] = field(default_factory=list)
    fixed: list[str] = field(default_factory=list)
    tried: list[Tried] = field(default_factory=list)


def releases_in(text: str, found_on: str) -> list[str]:
    """Parses `--releases`, a range `A..B` or a comma-separated list, and returns the releases in order.

    The default is the range from `found_on` to the newest release of its series, or from the series' first
    release if `found_on` is the newest. A range includes no pre-releases except its ends.
    """
    if not text:
        series = "{}.{}".format(*Version.parse(found_on))
        newest = max(found_on, NEWEST.get(series, found_on), key=release_order)
        first = min(found_on, f"{series}.0", key=release_order) if found_on == newest else found_on
        if first == newest:
            raise HarnessError(f"no other release of {series} than {found_on} is known: give --releases")
        text = f"{first}..{newest}"
    words = [word.strip().removeprefix("v") for word in text.split(".." if ".." in text else ",")]
    versions = {release_order(word) for word in words if _is_whole_version(word)}
    if len(versions) < 2 or len(versions) != len(words) or (".." in text and len(words) > 2):
        raise HarnessError(
            f"--releases takes a range such as 3.5.0..3.5.36, or several with commas; not {text}"
        )
    words.sort(key=release_order)
    if ".." not in text:
        return words
    (major, minor, low), last = map(Version.parse, words)
    if last[:2] != (major, minor):
        raise HarnessError(
            f"--releases {text}: fixes are backported, so a range has to stay in one series; or list releases"
        )
    between = [f"{major}.{minor}.{patch}" for patch in range(low, last.patch)]
    return list(dict.fromkeys([words[0], *between, words[-1]]))


def _is_whole_version(word: str) -> bool:
    version = Version.find(word)
    return version is not None and word.startswith(str(version))


async def bisect(releases: Sequence[str], found_on: str, attempt: Try) -> Bisection:
    """Finds the releases that introduced and fixed a bug, by binary search with `attempt`.

    It assumes that the releases with the bug are consecutive. `found_on` is a release known to have it, or
    empty.
    """
    result, has = Bisection(), {found_on: Has.SHOWS}

    async def ask(release: str) -> Has:
        if release not in has:
            result.tried.append(tried := await attempt(release))
            has[release] = tried.has
        return has[release]

    async def border(side: Sequence[str]) -> list[str]:
        """Searches `side`, which starts at a release with the bug, for the point where the bug disappears.

        Returns the releases from the last one with the bug to the first one without it, or [] if none lacks
        it.
        """
        low, high = 0, len(side)
        while untried := [at for at in range(low + 1, high) if has.get(side[at]) is not Has.UNKNOWN]:
            at = untried[-1] if high == len(side) else untried[len(untried) // 2]
            found = await ask(side[at])
            low, high = at if found is Has.SHOWS else low, at if found is Has.LACKS else high
        return list(side[low : high + 1]) if high < len(side) else []

    starts = (found_on,) if found_on in releases else (releases[0], releases[-1])
    for start in starts:
        if await ask(start) is Has.SHOWS:
            at = releases.index(start)
            result.fixed = (await border(releases[at:]))[1:]
            result.introduced = (await border(releases[at::-1]))[-2::-1]
            break
    return result


async def repeatable(path: Path, workers: Workers, say: Callable[[str], None]) -> Repeatable:
    """Returns how to reproduce the failure at `path`, a finding's folder or a failed run, and how often it
    shows.

    The measurement is cached in that folder. Raises HarnessError if the failure cannot be bisected.
    """
    folder = path.parent if path.name in (FINDING, REPORT, "report.html") else path
    if (file := folder / MEASURED).exists():
        try:
            HUNT_FORMAT.check(value := read_document(file, json.loads), file)
            return msgspec.convert(value, Repeatable)
        except (ValueError, AttributeError, msgspec.ValidationError) as error:
            raise HarnessError(f"{file} is damaged; remove it: {error}") from error
    symptom: Symptom | None = None
    if (folder / FINDING).exists():
        symptom, example, shrunk = read_finding(folder)
    elif (folder / "plan.json").exists():
        run = RunDirectory.open(folder)
        example, shrunk = Outcome(planned(run, run.read_plan())[0]), False
    else:
        raise HarnessError(f"{path} is neither a hunt's findings/NAME nor a run")
    plan = example.plan
    is_one_etcd = len(plan.spec.programs) == len(plan.spec.etcds) == 1
    if not (is_one_etcd or plan.spec.begins_on) or plan.spec.features.behind_proxy:
        raise HarnessError(
            "only a finding on one release or checkout of etcd, or in an upgrade to one, can be bisected,"
            f" not {plan.target}"
        )
    found_programs(plan.target, say)
    if symptom is None:
        example = await workers.run(plan)
        if not example.symptoms:
            raise HarnessError(f"{path} shows nothing when it is run again: {example}")
        symptom = min(example.symptoms, key=lambda shown: shown.known)
    say(f"measuring how often {plan.target} shows {symptom}")
    found = await measured(example, symptom, workers, shrunk)
    write_lines(file, (json.dumps(HUNT_FORMAT.stamped(msgspec.to_builtins(found)), indent=2), "\n"))
    return found
