"""The command `gauntlet bisect`, which finds the etcd release that introduced or fixed a bug."""

from __future__ import annotations

import json
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING

import click
from gauntlet.harness.cli.click_classes import command, option
from gauntlet.harness.cli.option_types import a_file
from gauntlet.harness.cli.options import result_as_json
from gauntlet.harness.cli.text_layout import say
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.records.format_versions import OUTPUT_FORMAT
from gauntlet.harness.settings.target_spec import Version

if TYPE_CHECKING:
    from gauntlet.harness.hunt.bisect import Bisection
    from gauntlet.harness.hunt.try_other_etcd import Repeatable, Tried
    from gauntlet.harness.hunt.workers import Workers

SKIP = 125  # as `git bisect run` takes it


@command()
@click.argument("finding", metavar="FINDING", type=a_file)
@option(
    "--releases",
    metavar="A..B",
    default="",
    help="The releases to try, as a range or a list with commas. By default, up to the newest of the "
    "finding's series.",
)
@option("--checkout", metavar="DIR", type=a_file, help="Try only this checkout, for `git bisect run`.")
@option("--fix", is_flag=True, help="With --checkout: swap exit codes 0 and 1, so that git finds the fix.")
@option("--jobs", metavar="N", type=click.IntRange(1), help="Runs at a time; one per core by default.")
@result_as_json
def bisect(
    finding: Path, releases: str, checkout: Path | None, fix: bool, jobs: int | None, as_json: bool
) -> int:
    """Tell which release of etcd introduced or fixed a finding.

    FINDING is a folder in a hunt's findings, or a failed run. It is repeated on each release until a miss is
    unlikely. Releases are built as needed.

    Exit codes: 0 a release is named, 1 the whole range has it, 2 inconclusive, 3 the harness failed. With
    --checkout: 0 it lacks the finding, 1 it shows it, 125 it cannot be tested, 128 the harness failed or
    the usage is wrong.
    """
    import asyncio

    from gauntlet.harness.hunt.simulate import warm_up
    from gauntlet.harness.hunt.workers import Workers

    if (checkout and releases) or (fix and not checkout):
        raise click.UsageError("--fix goes with --checkout, and --releases without")
    warm_up()
    workers = Workers(jobs or 0)
    if checkout is None:
        return asyncio.run(_of_releases(finding, releases, workers, as_json))
    return asyncio.run(_of_a_checkout(finding, checkout, fix, workers, as_json))


async def _of_a_checkout(path: Path, checkout: Path, fix: bool, workers: Workers, as_json: bool) -> int:
    from gauntlet.harness.hunt.bisect import repeatable
    from gauntlet.harness.hunt.try_other_etcd import Has, tried_on
    from gauntlet.harness.targets.instrumented_etcd.build import Build

    root = Build(f"{checkout}/").checkout
    async with workers:
        finding = await repeatable(path, workers, say)
        tried = await tried_on(str(root), finding, workers, say)
    print(_json(finding, tried=[asdict(tried)]) if as_json else tried)
    return SKIP if tried.has is Has.UNKNOWN else int((tried.has is Has.SHOWS) != fix)


async def _of_releases(path: Path, text: str, workers: Workers, as_json: bool) -> int:
    from gauntlet.harness.hunt import bisect as search
    from gauntlet.harness.hunt.try_other_etcd import release_found_on, tried_on

    async def attempt(release: str) -> Tried:
        say(str(tried := await tried_on(release, finding, workers, say)))
        return tried

    releases = search.releases_in(text, "") if text else []
    async with workers:
        finding = await search.repeatable(path, workers, say)
        found_on = release_found_on(finding.plan)
        if not (releases or found_on):
            raise HarnessError("it was found on a checkout: give --releases or --checkout")
        say(f"{finding.showed} of {finding.runs} runs show it, so {finding.misses} misses rule it out")
        releases = releases or search.releases_in("", found_on)
        result = await search.bisect(releases, found_on, attempt)
    lines, code = _conclusion(result, releases, found_on)
    print(_json(finding, conclusion=lines, **asdict(result)) if as_json else "\n".join(lines))
    return code


def _conclusion(result: Bisection, releases: list[str], found_on: str) -> tuple[list[str], int]:
    from gauntlet.harness.hunt.try_other_etcd import Has

    shows = {found_on, *(tried.etcd for tried in result.tried if tried.has is Has.SHOWS)}
    showing = [release for release in releases if release in shows]
    if not showing:
        return [f"UNKNOWN: neither {releases[0]} nor {releases[-1]} shows it"], 2
    first, last = releases.index(showing[0]), releases.index(showing[-1])
    lines = [f"already in {releases[first]}", f"still in {releases[last]}"]
    if result.introduced:
        lines[0] = f"introduced {_between(releases[first - len(result.introduced)], result.introduced)}"
    if result.fixed:
        lines[1] = f"fixed {_between(releases[last], result.fixed)}"
    if result.introduced or result.fixed:
        return lines, 0
    return lines, 1 if (showing[0], showing[-1]) == (releases[0], releases[-1]) else 2


def _between(before: str, candidates: list[str]) -> str:
    """Returns a phrase for where a change happened: "in A or B", or "after X, by B".

    The second form is used if releases may be missing between `before` and the candidates.
    """
    old, new = Version.parse(before), Version.parse(candidates[-1])
    are_final = (str(old), str(new)) == (before, candidates[-1])  # pre-releases have gaps that do not show
    if are_final and old[:2] == new[:2] and old[2] + len(candidates) == new[2]:
        return f"in {' or '.join(candidates)}"
    return f"after {before}, by {candidates[-1]}"


def _json(finding: Repeatable, **result: object) -> str:
    about = {"finding": str(finding.symptom), "showed": finding.showed, "runs": finding.runs}
    return json.dumps(OUTPUT_FORMAT.stamped({**about, "command": finding.plan.command(), **result}), indent=2)
