"""The command `gauntlet hunt`, which makes runs with one new seed after another until the time is up."""

from __future__ import annotations

import math
import sys
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from gauntlet.harness.cli import settings
from gauntlet.harness.cli.click_classes import Wrapper, option
from gauntlet.harness.cli.option_types import Duration, an_output_folder, at_least_one
from gauntlet.harness.cli.options import FIELDS, output, plan_options, result_as_json
from gauntlet.harness.cli.text_layout import near, say, width_of
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.settings.options import OPTIONS, Options
from gauntlet.harness.settings.resolve import Source
from gauntlet.harness.settings.target_spec import TargetSpec

if TYPE_CHECKING:
    from gauntlet.harness.targets.instrumented_etcd.changed_code import Patch


@click.command(cls=Wrapper)
@option(
    "--for", "seconds", type=Duration(positive=True), help="How long to search, such as 2h; 10m by default."
)
@option(
    "--jobs",
    metavar="N",
    type=int,
    callback=at_least_one,
    help="Runs in parallel. By default two per core, or one per core if they are simulated.",
)
@option("--first", metavar="N", type=int, help="The first seed; random by default.")
@option("--fail-fast", is_flag=True, help="Stop at the first new finding.")
@option("--no-shrink", is_flag=True, help="Do not shrink the findings.")
@option(
    "--dask",
    metavar="ADDRESS",
    help="Spread the runs over the dask cluster whose scheduler has this address.",
)
@option(
    "--since",
    metavar="REF",
    help="For a checkout of etcd: aim at the code that has changed since this git ref, and list what "
    "was not reached.",
)
@plan_options(*(name for name in FIELDS if OPTIONS[name].in_hunts), defaults=None)
@output(
    "--out",
    metavar="DIR",
    type=an_output_folder,
    help="A new folder, or that of a hunt to resume. By default, one is made in gauntlet-runs.",
)
@result_as_json
@settings.no_config()
def hunt(
    seconds: float | None,
    out: Path | None,
    jobs: int | None,
    fail_fast: bool,
    no_shrink: bool,
    dask: str | None,
    since: str | None,
    as_json: bool,
    **asked: Any,
) -> int:
    """Run one seed after another until the time is up; group and shrink the findings.

    The seed chooses what no option sets: workload, faults, size and the members' flags. Shrinking follows the
    search, and adds at most half of its time plus 30 s. The default target is the project's
    store, or else reference.

    With `-- COMMAND`, as for run, the seed chooses the faults, and a finding is shrunk to the fault that
    causes it, for up to ten minutes. If the command listens on fixed ports or shares files, give --jobs 1.

    Exit codes: 0 nothing new, 1 a new finding or a grave known bug, 2 most runs are inconclusive or failed,
    3 the harness failed or was interrupted.
    """

    from gauntlet.harness.cli.terminal import hunt_result
    from gauntlet.harness.hunt.session import hunt_for

    if seconds == math.inf:
        raise click.BadParameter("--for must be finite")
    given = _with_the_projects_settings(asked, out)
    patch = _patch(since, given.get("target"), out)
    if patch and not patch.functions:
        say(f"warning: no function has changed since {since or patch.base}, so nothing is steered")
    given |= {"coverage": True} if since else {}
    directory, search, interrupted = hunt_for(
        seconds, out, given, jobs, dask, fail_fast, say, not no_shrink, patch
    )
    findings = search.findings
    missed = [*patch.report(directory.coverage)] if patch else []
    repairs = _repairs(directory.asked["given"])
    cut_short = bool(interrupted or search.broken or repairs)
    page = directory.write_index(findings, missed, cut_short)
    if findings.failed and findings.failed.total() == findings.runs:
        reason, _ = findings.failed.most_common(1)[0]
        raise _error(f"no run could be completed: {reason}", repairs)
    result = hunt_result.HuntResult(search, directory, page, missed, cut_short, settings.notes())
    print(result.as_json() if as_json else "\n".join(result.lines(width_of(sys.stdout))), flush=True)
    goes_on = f"gauntlet hunt --out {near(directory.path)} goes on"
    if interrupted:
        raise _error(f"interrupted; {goes_on}", repairs)
    if search.broken or repairs:
        why = search.broken or "the last run was cut short"
        raise _error(f"{why}; when the cluster is whole, {goes_on}", repairs)
    if result.error:
        raise HarnessError(result.error)
    return result.exit_code


def _with_the_projects_settings(asked: Mapping[str, Any], out: Path | None) -> dict[str, Any]:
    """Returns the options that are fixed for all seeds, from the command line and the project's settings.

    A resumed hunt keeps its saved options in place of the project's.
    """
    from gauntlet.harness.hunt.directory import HUNT, read_asked

    given = {name: value for name, value in asked.items() if value or type(value) in (int, float)}
    resolved = settings.resolve_command({name: value for name, value in given.items() if name in OPTIONS})
    target = resolved.target
    saved = read_asked(out)["given"] if out and (out / HUNT).exists() else None
    if saved is not None:
        target = saved["target"]
        for name in resolved.names_from(Source.PROJECT):
            if resolved.values[name] != saved.get(name):
                resolved.drop([name], f"a hunt goes on with its own {OPTIONS[name].key}")
    settings.note_unused(resolved, replace(Options(**resolved.values), target=target))
    settings.warn_of_cluster_settings(has_saved_target=saved is not None)
    return given | resolved.values


def _repairs(given: Mapping[str, Any]) -> list[str]:
    """Returns a sentence for each member that the hunt's fault commands have left broken."""
    from gauntlet.harness.hunt.draw import commanded
    from gauntlet.harness.tools.undo_commands import needing_repair

    spec = TargetSpec.parse(given["target"])
    if spec.features.managed or not commanded(given.get("faults", "none")):
        return []
    return [str(note) for note in needing_repair(TargetSpec.parse(spec.members).endpoints)]


def _error(message: str, repairs: list[str]) -> HarnessError:
    return HarnessError("; ".join([message, *(repair for repair in repairs if repair not in message)]))


def _patch(since: str | None, target: str | None, out: Path | None) -> Patch | None:
    """Returns the changes in the etcd checkout since the git ref `since`, or None if there is no ref.

    A hunt that is resumed without a ref uses its saved one.
    """
    from gauntlet.harness.hunt.directory import HUNT, read_asked
    from gauntlet.harness.targets.instrumented_etcd.build import Build
    from gauntlet.harness.targets.instrumented_etcd.changed_code import Patch

    if out and (out / HUNT).exists():
        saved = read_asked(out)
        since, target = since or saved.get("since"), target or saved["given"]["target"]
    if not since:
        return None
    for word in TargetSpec.parse(target or "").etcds:
        if checkout := Build(word).checkout:
            return Patch.since(checkout, since)
    raise HarnessError("--since needs a git checkout of etcd: --target simulated:etcd:/path/to/checkout")
