"""The command `gauntlet simulate`, which runs clusters in virtual time: many seeds, or one in detail."""

from __future__ import annotations

import math
import secrets
import sys
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from gauntlet.harness.cli import settings, text_layout
from gauntlet.harness.cli.click_classes import command, option
from gauntlet.harness.cli.option_types import an_output_folder, times
from gauntlet.harness.cli.options import FIELDS, output, plan_options, result_as_json, verbose
from gauntlet.harness.cli.terminal.as_json import print_json
from gauntlet.harness.cli.text_layout import near, say
from gauntlet.harness.errors import HarnessError, counted
from gauntlet.harness.plan import SIMULATED, Plan, describe_target
from gauntlet.harness.records.rundir import RUNS, RunDirectory
from gauntlet.harness.settings.instrumented_etcd_environment import goroutines_file
from gauntlet.harness.settings.option_declaration import Scope
from gauntlet.harness.settings.options import names_in
from gauntlet.harness.settings.project import simulated_store, simulated_target
from gauntlet.harness.text.target_names import for_people

if TYPE_CHECKING:
    from gauntlet.harness.hunt.findings import Findings

FOUND, UNDECIDED = 1, 2
# The options of a plan that simulated members have no use for, or that this command describes itself.
_LEFT_OUT = (
    *names_in(Scope.LIMIT, Scope.PERMISSION, Scope.COMMAND, Scope.RELAY),
    *("tls", "failpoints", "toxiproxy", "keep_data", "target", "seed"),
)
dump_option = option(
    "--dump-at",
    metavar="TIME",
    multiple=True,
    callback=times,
    help="Save the stacks of real etcd's goroutines at this time of the report's timeline.",
)


def _why_unused(name: str, values: Mapping[str, Any]) -> str:
    if values["seed"] is not None and name in ("keep_going", "shrink", "jobs"):
        return "it is for many seeds, not for --seed"
    if values["seed"] is None and name == "verbose":
        return "it is for one run, which --seed names"
    return ""


@command(why_unused=_why_unused)
@option("--seeds", metavar="N", type=click.IntRange(1), help="How many seeds to try; 100 when not given.")
@option("--first", metavar="N", type=int, help="The first seed; random by default.")
@option("--seed", metavar="N", type=int, help="Run only this seed, and print its hash.")
@option("--keep-going", is_flag=True, help="Collect distinct findings, not just the first.")
@option(
    "--shrink/--no-shrink",
    default=True,
    show_default=False,
    help="Whether to shrink findings, which takes more runs. On by default.",
)
@option("--jobs", metavar="N", type=click.IntRange(1), help="Seeds in parallel; one per core by default.")
@option("--story", is_flag=True, help="With --seed: print every state change of every member.")
@dump_option
@plan_options(
    "target",
    defaults=SIMULATED,
    help="simulated, simulated:etcd:VERSION or simulated:etcd:/path/to/checkout.",
)
@plan_options(*(name for name in FIELDS if name not in _LEFT_OUT), defaults=SIMULATED)
@output(
    "--out",
    metavar="DIR",
    type=an_output_folder,
    default=RUNS,
    help="Where to save findings, or the run of --seed.",
)
@verbose
@result_as_json
@settings.no_config()
def simulate(
    seeds: int | None,
    first: int | None,
    seed: int | None,
    keep_going: bool,
    shrink: bool,
    jobs: int | None,
    story: bool,
    dump_at: tuple[float, ...],
    out: Path,
    verbose: bool,
    as_json: bool,
    **values: Any,
) -> int:
    """Run clusters in simulated time: a seed controls the network, disks, clocks and randomness.

    It also picks the workload, the faults and real etcd's lock delays, unless they are given. Times and
    rates are virtual.

    Exit codes: 0 nothing found, 1 a finding, 2 inconclusive, 3 the harness failed.
    """
    from gauntlet.checkers.verdict import EXIT_CODES
    from gauntlet.harness.hunt.draw import with_seed
    from gauntlet.harness.hunt.findings import campaign_series
    from gauntlet.harness.hunt.simulate import campaign, keep

    if seed is not None and seeds is not None:
        raise click.BadParameter("--seed runs one seed and --seeds many: give one of them")
    if seed is not None and first is not None:
        raise click.BadParameter("--first goes with --seeds, not with --seed")
    if seed is None and story:
        raise click.BadParameter("--story is for one run: name it with --seed")
    if seed is None and (dump_at or values["coverage"]):
        raise click.BadParameter("--dump-at and --coverage are for one run: name it with --seed")
    resolved = settings.resolve_command(settings.typed(values))
    if target := resolved.settings.get("target"):
        simulated = simulated_store if target.is_default else simulated_target
        resolved.settings["target"] = replace(target, value=simulated(target.value))
    plan = settings.make_plan(values, resolved)
    if seed is not None:
        return run_one(with_seed(plan, seed), out, story, dump_at, verbose, as_json=as_json)
    begin = secrets.randbelow(2**31) if first is None else first
    tried = range(begin, begin + (seeds or 100))
    found = campaign(plan, tried, jobs=jobs, keep_going=keep_going, shrink=shrink, say=say)
    kept = [keep(finding.example.plan, out).directory for finding in found.counting]
    series = campaign_series(found)
    if not as_json:
        _print_seeds(found, begin, kept, plan)
    if series.ends_in_error:
        first_failed = f", first {next(iter(found.first_failed.values()))}" if as_json else ""
        raise HarnessError(f"{found.failed.total()} of {found.runs} seeds ended in an error{first_failed}")
    if as_json:
        print_json({"verdict": series.verdict, **_seeds_as_json(found, begin, kept)})
    return EXIT_CODES[series.verdict]


def _print_seeds(found: Findings, first: int, kept: list[Path | None], plan: Plan) -> None:
    """Prints the result of a search over many seeds. `kept` has the saved run of each finding that counts as
    a failure.
    """
    from gauntlet.harness.hunt import summary
    from gauntlet.harness.hunt.findings import REPEAT, campaign_series

    print(f"{counted(found.runs, 'seed')} from {first} on, {found.seconds / 3600:.2f} virtual hours")
    width = text_layout.width_of(sys.stdout)
    for line in found.describe_undecided():
        print(text_layout.folded(line, width, indent="    "))
    for what, repeat in found.examples():
        print(text_layout.folded(what, width, indent="    "))
        print(text_layout.command(repeat, width, REPEAT, "    "))
    known = [finding for finding in found if finding.symptom.names_a_bug]
    for line in (*summary.known_bug_lines(known), *summary.property_lines(found)):
        print(text_layout.folded(line, width, indent="    "))
    for directory in filter(None, kept):
        print(f"kept in {directory}")
    series = campaign_series(found)
    if series.ends_in_error:
        return
    print(text_layout.folded(f"target: {for_people(found.tested or plan.target)}", width, indent="    "))
    settings.print_notes()
    if series.has_violation:
        reason = counted(len(found.counting), "finding")
    else:
        reason = series.why_unknown or ("nothing new found" if known else "nothing found")
    clauses = "; ".join([reason, *summary.verdict_clauses(found)])
    print(text_layout.folded(f"{series.verdict.upper()}: {clauses}", width))


def _seeds_as_json(found: Findings, first: int, kept: list[Path | None]) -> dict[str, Any]:
    from gauntlet.harness.hunt import summary

    findings = [
        {"title": finding.title, "runs": finding.times, "command": finding.example.plan.command()}
        | {"run_dir": directory and str(directory)}
        for finding, directory in zip(found.counting, kept, strict=True)
    ]
    return {
        "first": first,
        "runs": found.runs,
        "undecided": len(found.undecided),
        "findings": findings,
        "known_bugs": {str(finding.symptom): finding.times for finding in found if not finding.counts},
        **summary.as_json(found),
        "tested": found.tested,
        "passed_over": settings.notes(),
    }


def run_one(
    plan: Plan,
    out: Path,
    story: bool,
    dump_at: tuple[float, ...],
    verbose: bool,
    original: RunDirectory | None = None,
    as_json: bool = False,
) -> int:
    """Simulates one run, prints its result, and returns the exit code.

    For a replay, `original` is the saved run that this one has to match.
    """
    from gauntlet.harness.analysis.replay_divergence import divergence
    from gauntlet.harness.cli.terminal.result import show_json, show_result
    from gauntlet.harness.engine.progress import Observer
    from gauntlet.harness.hunt.simulate import keep
    from gauntlet.harness.run import RunResult, tidy
    from porcupine.search import Verdict
    from rich.console import Console

    class Teller(Observer):
        def say(self, message: str) -> None:
            print(message, flush=True, file=sys.stderr if as_json else sys.stdout)

    if dump_at and not (
        plan.spec.features.controls_goroutines and all(0 <= seconds < math.inf for seconds in dump_at)
    ):
        raise click.BadParameter("--dump-at takes a time from 0 on, and needs --target simulated:etcd:...")
    teller = Teller()
    teller.story, teller.dump_at, teller.verbose = story, dump_at, verbose or story
    outcome = keep(plan, out, teller)
    directory = RunDirectory(outcome.directory) if outcome.directory else None
    if original and (
        lines := divergence(original, directory) if directory else ["the cluster did not start"]
    ):
        if as_json:
            print_json({"verdict": "unknown", "diverged": lines})
        else:
            print(*lines[1:], f"DIVERGED: {lines[0]}", sep="\n")
        return UNDECIDED
    if directory is None and as_json:
        print_json({"verdict": outcome.verdict, "headline": str(outcome), "command": plan.command()})
        return FOUND
    if directory is None:  # the cluster did not come up
        print(f"target       {describe_target(plan.target, (), plan.mutant)}")
        print(f"repeat with  {plan.command()}")
        settings.print_notes()
        print(f"{outcome.verdict.value.upper()}: {outcome}")
        return FOUND
    rows = [("simulated", f"{outcome.seconds:.3f} virtual seconds, hash {outcome.digest}")]
    if original:
        rows.append(("replay", "matches the original"))
    for seconds in dump_at:
        if not (dumps := sorted(directory.members.glob(goroutines_file("*", seconds)))):
            raise HarnessError(f"--dump-at {seconds:g}: no etcd was running then, or the run was over")
        rows += [("goroutines", str(near(file))) for file in dumps]
    result = RunResult(directory, directory.read_results())
    tidy(result)
    if as_json:
        show_json(result, settings.notes(), {"virtual_seconds": outcome.seconds, "hash": outcome.digest})
    else:
        show_result(Console(emoji=False), result, verbose, rows, settings.notes())
    if any(plan.strict or not each.known for each in outcome.symptoms):
        return FOUND
    return 0 if outcome.verdict is Verdict.VALID else UNDECIDED
