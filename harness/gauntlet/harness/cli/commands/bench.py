"""The command `gauntlet bench`, which benchmarks clusters side by side."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import fields, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource
from gauntlet.harness.bench.confidence_intervals import LEAST_ROUNDS
from gauntlet.harness.bench.plan import AUTO, LONG, NONE, BenchPlan, split_target
from gauntlet.harness.bench.plan import option as option_of
from gauntlet.harness.cli import completion, settings
from gauntlet.harness.cli.click_classes import command, option
from gauntlet.harness.cli.commands.lists import Entry, show
from gauntlet.harness.cli.completion import offer
from gauntlet.harness.cli.option_types import Duration, a_file, an_output_file, joined
from gauntlet.harness.cli.options import TERMS, cluster, load, output, plan_options, result_as_json
from gauntlet.harness.cli.terminal.status_line import StatusLine
from gauntlet.harness.cli.text_layout import folded, say, width_of
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.tools.interrupt import answered_by, interrupted

if TYPE_CHECKING:
    from gauntlet.harness.bench.results import Results
    from gauntlet.harness.bench.setting_combinations import Cell

WORSE, UNDECIDED, FAILED = 1, 2, 3
_BENCH = BenchPlan()
_list = partial(load, multiple=True, callback=joined)


def _numbers(ctx: click.Context, param: click.Parameter, values: Sequence[str]) -> tuple[int, ...]:
    for value in values:
        if not re.fullmatch(r"\d+(,\d+)*", value):
            raise click.BadParameter(f"{value!r} is no number, nor several with commas")
    if not values:
        return ()
    return tuple(map(int, joined(ctx, param, values).split(",")))


def _callers(ctx: click.Context, param: click.Parameter, values: Sequence[str]) -> tuple[int, ...]:
    return () if list(values) == [NONE] else _numbers(ctx, param, values)


def _share(_ctx: click.Context, _param: click.Parameter, value: str) -> float:
    """Parses a percentage, such as "10%", into a fraction."""
    found = re.fullmatch(r"(\d+(?:\.\d+)?)%", value)
    if found is None:
        raise click.BadParameter(f"{value!r} is no share: give it as 10%")
    return float(found[1]) / 100


def _sizes[F: Callable[..., Any]](name: str, about: str, group: str = "Load") -> Callable[[F], F]:
    default = ",".join(map(str, getattr(_BENCH, name.removeprefix("--").replace("-", "_"))))
    return _list(name, metavar="N,...", default=default, callback=_numbers, help=about, group=group)


def _why_unused(name: str, values: Mapping[str, Any]) -> str:
    """Returns why the option `name` has no effect with these values, or "" if it has one.

    Options that a particular measurement ignores are detected later, from its plan.
    """
    if values["listed"]:
        return "" if name in ("listed", "as_json") else "--list only prints the loads and activities"
    if name == "threshold" and values["baseline"] is None:
        return "it is for a comparison with --baseline"
    of_results = ("again", "save", "html", "markdown", "baseline", "threshold", "fail_undecided", "as_json")
    if values["again"] is not None and name not in of_results:
        return "--show measures nothing"
    return ""


@command(why_unused=_why_unused)
@cluster(
    "--target",
    "targets",
    metavar="TARGET",
    multiple=True,
    default=_BENCH.targets,
    help="What to measure, followed by flags for its members; the others are compared with the first."
    " The same one twice shows the noise.",
    shell_complete=offer(completion.targets),
)
@_sizes("--nodes", "The number of members. Each value of a list is measured.", "Cluster")
@cluster(
    "--delay", type=Duration(unit=0.001), default=_BENCH.delay, help="One-way delay of each link; 5 is 5ms."
)
@plan_options("tls", "auth", "toxiproxy", "serve_timeout", group="Cluster")
@plan_options(*TERMS)
@_list(
    "--load",
    "--workload",
    "loads",
    metavar="NAME,...",
    default=",".join(_BENCH.loads),
    help="What clients ask, or a workload class as module:Class; --list has them all.",
    shell_complete=offer(completion.loads),
)
@_list(
    "--beside",
    metavar="NAME,...",
    default=",".join(_BENCH.beside),
    help="Another load, an activity or a fault, during each load. A,B measures each; A+B runs both at once.",
    shell_complete=offer(completion.activities),
)
@_list(
    "--in-flight",
    metavar="N,...",
    default=",".join(map(str, _BENCH.in_flight)),
    callback=_callers,
    help="The number of concurrent requests. With none, only the list of --rates is measured.",
)
@_list(
    "--rates",
    metavar="N,...",
    default=_BENCH.rates,
    help="Fixed request rates, whatever the server does: auto (up to saturation), none, or a list.",
)
@_list("--rates-for", metavar="NAME,...", default=_BENCH.rates_for, help="The loads that --rates is for.")
@load("--connections", metavar="N", default=_BENCH.connections, help="Connections, shared by all callers.")
@load(
    "--to",
    metavar="WHOM",
    default=_BENCH.to,
    help="Where clients send requests: leader, or spread for all members.",
)
@_sizes("--keys", "Number of keys.")
@_list("--key-size", metavar="N,...", callback=_numbers, help="The size of a key in bytes; 15 by default.")
@_sizes("--value-size", "The size of a value in bytes. The load `kubernetes` has 2,200 by default.")
@load("--prefill", is_flag=True, help="Write the --keys of a workload class before it begins.")
@_sizes("--watchers", "Watchers, for --load watch and --beside watchers.")
@_sizes("--leases", "Leases, for --load lease and --beside expiry.")
@load("--processes", metavar="N", default=_BENCH.processes, help="Processes that generate the load.")
@load(
    "--seed",
    metavar="N",
    default=_BENCH.seed,
    help="Decides which keys are used, and which member a fault hits.",
)
@load(
    "--rounds",
    metavar="N",
    default=_BENCH.rounds,
    help="How often to measure each target, on a new cluster each time.",
)
@load(
    "--time-budget",
    type=Duration(),
    help="Add rounds to undecided comparisons until this total time is used. By default it is twice the "
    "time of the first rounds; with --rounds, none are added.",
)
@load("--seconds", type=Duration(), default=_BENCH.seconds, help="Length of one measurement.")
@load(
    "--turns",
    metavar="KIND",
    default=_BENCH.turns,
    help="short: the targets run together and alternate. long: one at a time. auto: short if it is fair.",
)
@output("--save", metavar="FILE", type=an_output_file, help="Write everything that was measured, as JSON.")
@output("--show", "again", metavar="FILE", type=a_file, help="Measure nothing, and show what --save wrote.")
@output("--html", metavar="FILE", type=an_output_file, help="Write an HTML report with charts.")
@output("--markdown", metavar="FILE", type=an_output_file, help="Write the results as Markdown.")
@output("--baseline", metavar="FILE", type=a_file, help="Compare with what --save wrote.")
@output(
    "--threshold",
    metavar="SHARE",
    default="10%",
    callback=_share,
    help="The regression that fails a comparison with --baseline.",
)
@output("--fail-undecided", is_flag=True, help="Exit with 2 if a comparison with --baseline is undecided.")
@result_as_json
@output(
    "--directory",
    "place",
    metavar="DIR",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    default=".",
    help="Where the members keep their data.",
)
@option("--list", "listed", is_flag=True, help="Print the loads and activities, and exit.")
@settings.no_config()
def bench(
    loads: str,
    beside: str,
    delay: float,
    listed: bool,
    place: Path,
    save: Path | None,
    html: Path | None,
    markdown: Path | None,
    baseline: Path | None,
    threshold: float,
    again: Path | None,
    fail_undecided: bool,
    as_json: bool,
    **values: Any,
) -> int:
    """Measure how fast clusters respond, side by side, and what a request costs their members.

    Exit codes: 0 done, 1 something is worse than in the baseline, 2 see --fail-undecided, 3 the harness
    failed or was interrupted. With --in-flight none, also 1 if a rate was not sustained, and 2 if that is
    undecided.
    """
    import msgspec
    from gauntlet.harness.bench.as_json import as_json as for_programs
    from gauntlet.harness.bench.background_activities import ACTIVITIES
    from gauntlet.harness.bench.background_loads_option import NAMED_LOADS
    from gauntlet.harness.bench.baseline import required_cells, sensitivity, turns_of
    from gauntlet.harness.bench.conclusion import undecided
    from gauntlet.harness.bench.loads import LOADS
    from gauntlet.harness.bench.page import as_html
    from gauntlet.harness.bench.results import Results
    from gauntlet.harness.bench.run_rounds import Comparison
    from gauntlet.harness.bench.setting_combinations import check_loads
    from gauntlet.harness.bench.tables import as_markdown
    from gauntlet.harness.bench.terminal import as_text
    from gauntlet.harness.bench.time_admin_operations import TIMED
    from gauntlet.harness.tools.cancel_safe_asyncio import run_until_interrupted
    from gauntlet.harness.tools.watchdog import scratch

    if not (delay_ms := round(delay * 1000, 6)).is_integer():
        raise click.BadParameter(f"--delay takes whole milliseconds, not {delay_ms:g}")
    source = click.get_current_context().get_parameter_source
    if source("value_size") is ParameterSource.DEFAULT:
        del values["value_size"]
    if source("rounds") is not ParameterSource.DEFAULT and values["rounds"] == _BENCH.rounds:
        values["time_budget"] = values["time_budget"] or 0.0
    values["beside"] = tuple(beside.split(","))
    plan = _make_plan(values | {"loads": tuple(loads.split(",")), "delay": int(delay_ms)})
    if listed:
        entries = [Entry(name, "Requests", each.about()) for name, each in LOADS.items()]
        entries += [Entry(name, "What happens once", each.about()) for name, each in TIMED.items()]
        if not as_json:  # Programs pass every name of that list to --load.
            group = "Activities, for --beside"
            entries += [Entry(name, group, kind.about()) for name, kind in ACTIVITIES.items()]
            entries += [Entry(name, group, named.about) for name, named in NAMED_LOADS.items()]
        note = "--load takes several with commas, and module:Class for a workload of your own."
        note += " --beside also takes any load of requests, a class, and the names in `gauntlet faults`."
        return show(entries, note, as_json)
    check_loads(plan)
    before = None if baseline is None else Results.load(baseline)
    if fail_undecided and before is None:
        raise click.UsageError("--fail-undecided needs --baseline")
    unused: list[str] = []
    if again is not None:
        (results := Results.load(again)).check_about(again)
    else:
        settings.warn_of_cluster_settings()
        if before is not None and turns_of(before) == LONG and plan.turns == AUTO and plan.alternates:
            plan = replace(plan, turns=LONG)
        unused = _unused_options(plan)
        for line in unused:
            say(line)
        if before is not None:
            say(sensitivity(before, plan, threshold))
        wanted = undecided if before is None else partial(_undecided, before, threshold)
        required = () if before is None else required_cells(before, plan)
        with answered_by(interrupted), scratch("gauntlet-bench-", place) as directory:
            status = StatusLine()
            comparison = Comparison(
                plan, directory.resolve(), status.say, wanted, required, before, status.show
            )
            try:
                results = run_until_interrupted(comparison.run())
            except KeyboardInterrupt:
                if not (results := comparison.results("it was interrupted")).samples:
                    raise
            finally:
                status.clear()
    if not results.samples:
        why = results.about["failures"] or ["no target can do these loads"]
        raise HarnessError(f"nothing was measured: {why[0]}")
    if save is not None:
        results.save(save)
    for path, write in ((html, as_html), (markdown, as_markdown)):
        if path is not None:
            path.write_text(write(results), encoding="utf-8")
            say(f"wrote {path}")
    if not as_json:
        settings.print_notes()
        for line in unused:
            print(folded(line, width_of(sys.stdout), indent="    "))
        print(as_text(results, width_of(sys.stdout)))  # last: whoever reads it may have gone
    code, judged = (
        (0, None) if before is None else _judge(before, results, threshold, fail_undecided, as_json)
    )
    if results.about.get("only_rates"):
        code = _with_rates(code, results)
    failures = results.about["failures"]
    if as_json:
        code = FAILED if failures else code
        more = {"baseline": judged, "passed_over": settings.notes() + unused, "exit_code": code}
        print(msgspec.json.format(msgspec.json.encode(for_programs(results) | more)).decode())
    elif failures:
        raise HarnessError(f"not everything was measured: {failures[0]}")
    return code


def _with_rates(code: int, results: Results) -> int:
    """Returns the exit code `code`, changed to WORSE if a rate of --rates was not sustained, or else to
    UNDECIDED if the verdict on a rate is undecided. WORSE is never changed.
    """
    from gauntlet.harness.bench import requested_rate_check

    verdicts = {rate.verdict for rate in requested_rate_check.given_rates(results)}
    if code == WORSE or requested_rate_check.NOT_SUSTAINED in verdicts:
        return WORSE
    return UNDECIDED if requested_rate_check.UNDECIDED in verdicts else code


def _make_plan(values: dict[str, Any]) -> BenchPlan:
    """Returns the benchmark plan for the command's options, with the target and limits of the project's
    settings.
    """
    given = settings.typed(values)
    others: list[str] = []
    if settings.is_typed("targets"):
        given["target"], *others = (split_target(target)[0] for target in values["targets"])
    resolved = settings.resolve_command(given, others)
    resolved.drop(["profile"], "a benchmark checks no responses")
    if "target" not in given:
        values["targets"] = (resolved.target,)
    plan = BenchPlan(**values | {name: value for name, value in resolved.values.items() if name in TERMS})
    clusters = [plan.cluster(target, plan.nodes[0]) for target in plan.targets]
    settings.note_unused(resolved, *clusters)
    if not any(plan.terms.confine(cluster.target) for cluster in clusters):
        resolved.drop(["prefix"], "the loads keep to it only on an external cluster that is not disposable")
    return plan


def _unused_options(plan: BenchPlan) -> list[str]:
    """Returns a warning for each option on the command line that does not have its full effect."""
    from gauntlet.harness.bench.setting_combinations import classes_of, why_unused

    typed = [field.name for field in fields(plan) if settings.is_typed(field.name)]
    lines = [f"ignored {option_of(name)}: {why}" for name in typed if (why := why_unused(plan, name))]
    if "keys" in typed and not plan.prefill:
        lines += [
            f"--keys writes no keys for {name}, which only draws from so many; --prefill writes them"
            for name in classes_of(plan)
        ]
    return lines


def _undecided(before: Results, threshold: float, now: Results) -> set[Cell]:
    """Returns the cells that need more rounds to decide whether they regressed from the baseline `before`.

    Cells for which the baseline has too few rounds for an interval are left out: more rounds would not help.
    """
    from gauntlet.harness.bench import baseline

    found = baseline.changes(before, now, threshold, early=True)
    cells = set()
    for change in found:
        is_suspect = (
            change.gated and change.verdict == baseline.UNDECIDED and change.ratio.middle > 1 + threshold
        )
        cell = replace(change.cell, kind="")
        if (change.is_doubtful or is_suspect) and len(before.of(cell, change.target)) >= LEAST_ROUNDS:
            cells.add(cell)
    return cells


def _judge(
    before: Results, now: Results, threshold: float, fail_undecided: bool, quietly: bool
) -> tuple[int, dict[str, Any]]:
    """Compares the results with the baseline `before`, and prints the comparison unless `quietly`.

    Returns the exit code, and the comparison as JSON.
    """
    from gauntlet.harness.bench import baseline
    from gauntlet.harness.text.target_names import for_people

    judged = baseline.judged_targets(before, now)
    for target in judged:
        if not any(before.of(cell, target) for cell in now.cells):
            raise HarnessError(
                f"nothing that was measured is in the baseline: it lacks these loads on {target}"
            )
    differences, compared = list(baseline.differences(before, now)), baseline.changes(before, now, threshold)
    changes = [change for change in compared if change.gated]
    reported = [change for change in compared if not change.gated]
    ungated_worse = [change for change in reported if change.verdict == baseline.WORSE]
    worse = [change for change in changes if change.verdict == baseline.WORSE]
    open_ones = [change for change in changes if change.verdict == baseline.UNDECIDED]
    lines = []
    if now.targets[0] not in judged:
        first = for_people(now.targets[0])
        lines.append(f"{first} is the yardstick, and is not checked: name what you test behind it")
    lines += differences
    lines += baseline.notes_on_methods(before, now)
    lines += [f"{change.verdict}, not gated: {change.words()}" for change in reported]
    if reported:
        lines.append("an earlier release saved this baseline: save a new one to gate these figures too")
    lines += [f"undecided: {change.words()}" for change in open_ones]
    lines += [f"worse than the baseline: {change.words()}" for change in worse]
    if open_ones and not worse:
        lines.append(
            f"{len(open_ones)} of {len(changes)} figures may be worse than in the baseline by more than"
            f" {threshold:.0%}: measure both with more --rounds"
        )
    elif not changes:
        lines.append("no figure could be compared with the baseline")
    elif not worse:
        subject = "no gated figure" if ungated_worse else "nothing"
        lines.append(f"{subject} is worse than in the baseline by more than {threshold:.0%}")
    for line in () if quietly else lines:
        print(folded(line, width_of(sys.stdout), indent="  "))
    doubtful = any(change.is_doubtful for change in changes) or differences or not changes
    code = WORSE if worse else UNDECIDED if fail_undecided and doubtful else 0
    said = {"threshold": threshold, "differences": differences, "changes": [it.to_json() for it in changes]}
    return code, said | {"not_gated": [change.to_json() for change in reported]}
