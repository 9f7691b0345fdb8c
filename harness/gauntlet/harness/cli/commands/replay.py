"""The command `gauntlet replay`, which repeats a simulated run and compares it with the original."""

from __future__ import annotations

from pathlib import Path

import click
from gauntlet.harness.cli.click_classes import command, option
from gauntlet.harness.cli.commands.simulate import dump_option, run_one
from gauntlet.harness.cli.option_types import a_file, an_output_folder
from gauntlet.harness.cli.options import output, result_as_json, verbose
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.records.rundir import COMPLETE, EPOCH_OF, RUNS, RunDirectory
from gauntlet.harness.settings.project import simulated_target


@command()
@click.argument("directory", metavar="RUN", type=a_file)
@option("--target", metavar="TARGET", help="Replay on another etcd, or on a checkout that has moved.")
@option("--story", is_flag=True, help="Print a line for every change of every member.")
@dump_option
@output(
    "--out", metavar="DIR", type=an_output_folder, default=RUNS, help="Where the replay's run directory goes."
)
@verbose
@result_as_json
def replay(
    directory: Path,
    target: str | None,
    story: bool,
    dump_at: tuple[float, ...],
    out: Path,
    verbose: bool,
    as_json: bool,
) -> int:
    """Repeat a simulated run, and check that it matches the original.

    Exit codes: those of the run (0 valid, 1 invalid, 2 unknown); 2 also if the replay diverged; 3 the harness
    failed.
    """
    from gauntlet.harness.analysis.planned_checks import planned
    from gauntlet.harness.analysis.replay_divergence import course_of

    original = RunDirectory.open(directory)
    plan, _ = planned(original, stored := original.read_plan())
    if EPOCH_OF in stored:
        raise HarnessError(f"{directory} is one epoch; replay its run: {original.path.parent.parent}")
    if not plan.spec.features.virtual_time:
        raise HarnessError(f"only a simulated run replays exactly; to try this one again: {plan.command()}")
    if stored.get("state") != COMPLETE:
        raise HarnessError(f"{directory} did not run to its end; to run it again: {plan.command()}")
    course_of(original)
    plan = plan.changed({"target": simulated_target(target or plan.target)})
    return run_one(plan, out, story, dump_at, verbose, original, as_json)
