"""`gauntlet hunt`: run after run with ever new seeds, until the time is up."""

from __future__ import annotations

import math
import shlex
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from gauntlet.harness.cli.help import command, option
from gauntlet.harness.cli.options import fields_except, output, plan_options
from gauntlet.harness.cli.terminal.layout import near, say
from gauntlet.harness.cli.values import Duration, a_file, at_least_one
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.spec import TargetSpec

if TYPE_CHECKING:
    from gauntlet.harness.hunt.directory import HuntDirectory
    from gauntlet.harness.hunt.search import Search
    from gauntlet.harness.instrumented.patch import Patch

FOUND, UNDECIDED = 1, 2


@command()
@option("--for", "seconds", type=Duration(positive=True), help="How long, as 90s, 30m or 2h. [10m]")
@option(
    "--jobs",
    metavar="N",
    type=int,
    callback=at_least_one,
    help="Runs at a time. [two a core; simulated: one]",
)
@option("--first", metavar="N", type=int, help="The first seed; drawn when not given.")
@option("--fail-fast", is_flag=True, help="End with the first finding that counts.")
@option("--dask", metavar="ADDRESS", help="Spread the runs over a dask cluster: its scheduler's address.")
@option(
    "--since",
    metavar="REF",
    help="With a checkout: list the lines changed since this git ref and not reached.",
)
@plan_options(*fields_except("interleaving", "avoid", "until", "calls", "phases", "only"), defaults=None)
@output("--out", metavar="DIR", type=a_file, help="A new folder, or a hunt to resume. Else in gauntlet-runs.")
def hunt(
    seconds: float | None,
    out: Path | None,
    jobs: int | None,
    fail_fast: bool,
    dask: str | None,
    since: str | None,
    **asked: Any,
) -> int:
    """Run after run, each with another seed, until the time is up: what is found is sorted and made small.

    The seed decides what no option does: workload, faults, size, and the members' own settings. Making
    findings small comes on top, and takes half as long again at most. The default target is reference.

    Exit codes: 0 nothing new, 1 a finding that is no known bug, 2 most runs prove nothing, 3 the harness
    failed or was interrupted.
    """

    from gauntlet.harness.hunt.sitting import counts, hunt_for

    if seconds == math.inf:
        raise click.BadParameter("--for must be finite")
    given = {name: value for name, value in asked.items() if value or type(value) in (int, float)}
    patch = _patch(since, given.get("target"), out) if since else None
    given |= {"coverage": True} if since else {}
    directory, search, interrupted = hunt_for(seconds, out, given, jobs, dask, fail_fast, say)
    findings = search.findings
    missed = [*patch.report(directory.coverage)] if patch else []
    page = directory.write_index(findings, missed)
    if findings.failed and findings.failed.total() == findings.runs:
        reason, _ = findings.failed.most_common(1)[0]
        raise HarnessError(f"no run could be carried out: {reason}")
    print(f"{counts(findings)} in {directory.seconds:.0f} s")
    if directory.coverage.reached:
        print(f"coverage: {directory.coverage.summary()}", *missed, sep="\n  ")
    _show(search, directory, page)
    goes_on = f"gauntlet hunt --out {near(directory.path)} goes on"
    if interrupted:
        raise HarnessError(f"interrupted; {goes_on}")
    if search.broken:
        raise HarnessError(f"{search.broken}; when the cluster is whole, {goes_on}")
    if findings.new(search.strict):
        return FOUND
    return UNDECIDED if findings.proves_little else 0


def _patch(since: str, target: str | None, out: Path | None) -> Patch:
    from gauntlet.harness.hunt.directory import HUNT, read_asked
    from gauntlet.harness.instrumented.build import Build
    from gauntlet.harness.instrumented.patch import Patch

    if target is None and out and (out / HUNT).exists():
        target = read_asked(out)["given"]["target"]
    for word in TargetSpec.parse(target or "").etcds:
        if checkout := Build(word).checkout:
            return Patch.since(checkout, since)
    raise HarnessError("--since needs a git checkout of etcd: --target simulated:etcd:/path/to/checkout")


def _show(search: Search, directory: HuntDirectory, page: Path) -> None:
    from gauntlet.harness.hunt.report import REPORT

    findings = search.findings
    for reason, times in findings.failed.most_common(3):
        print(f"  failed {times} times: {reason}")
    for finding in findings:
        if finding.symptom.known and not search.strict:
            continue
        print(finding)
        print(f"  {near(directory.folder(finding) / REPORT)}")
        plan = finding.example.plan  # a known bug fails a run only with --strict
        print(f"  {replace(plan, strict=plan.strict or finding.symptom.known).command()}")
        if plan.spec.simulated_etcd and finding.example.directory:
            print(f"  gauntlet replay {shlex.quote(str(near(finding.example.directory)))}")
    known = [f"{each.symptom} ({each.times})" for each in findings if each.symptom.known]
    if known and not search.strict:
        print(f"known bugs met: {', '.join(known)}")
    if late := search.unexamined:
        print(
            f"{len(late)} findings are not made small: gauntlet hunt --out {near(directory.path)} --for 10m"
        )
    print(f"all of it: {near(page)}")
