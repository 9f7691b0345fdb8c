"""Executes one test run: records it on a cluster, checks it, and saves the verdict in a run directory.

    result = await run(Plan(target="etcd:3.7.4", seed=7), Path("out"))
    result.verdict, result.directory, result.explanation
    result.check()                           # RunFailed, unless the verdict is valid

`record` is the half that needs a cluster, and `conclude` the half that checks. The command line calls them
one after the other, so that nothing waits in a thread when the user presses Ctrl-C.
"""

from __future__ import annotations

import datetime
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path
from typing import Any

import msgspec
from gauntlet.checkers.explain.diagnosis import Diagnosis
from gauntlet.harness.analysis.diagnosis import diagnosis_in
from gauntlet.harness.analysis.pipeline import Tell, judge, quietly
from gauntlet.harness.analysis.property_verdicts import properties_of
from gauntlet.harness.analysis.unread_verdicts import Watched, note_seen
from gauntlet.harness.engine.checking.after_exception import recording_until_an_error
from gauntlet.harness.engine.epoch_loop import Soak
from gauntlet.harness.engine.planning.prepare import prepare
from gauntlet.harness.engine.progress import Observer, Stop
from gauntlet.harness.engine.recording.run_directory import discard as discard
from gauntlet.harness.engine.recording.run_directory import recording as recording
from gauntlet.harness.errors import RunFailed, printable
from gauntlet.harness.plan import Plan, tested_of
from gauntlet.harness.records.property_results import PropertyResult
from gauntlet.harness.records.rundir import INTERRUPTED, RUNS, TEST_COMMAND, RunDirectory
from gauntlet.harness.records.schema import Results, faults_of, members_of
from gauntlet.harness.report import write_report
from gauntlet.harness.report.chart_data import Log
from gauntlet.harness.report.summary import (
    Checked,
    Summary,
    explanation_of,
    last_output,
    reasons_of,
    summarize,
)
from gauntlet.harness.report.text_lines import row_lines
from gauntlet.harness.settings.instrumented_etcd_environment import delayed_sites
from gauntlet.harness.targets import Target
from gauntlet.harness.targets.instrumented_etcd.coverage import collect
from gauntlet.harness.targets.machine.data_files import remove_data
from gauntlet.harness.text.line_wrapping import near
from gauntlet.harness.tools.cancel_safe_asyncio import in_thread
from gauntlet.harness.tools.signal_handler_exceptions import (
    cancelled_by_signal_errors,
    interrupted_by_signal_errors,
)
from porcupine.gc_paused import gc_paused
from porcupine.search import Verdict

LAST_WORDS = 5  # lines of the log of a member that ended by itself


@dataclass(frozen=True)
class RunResult(Watched):
    """The result of a checked run; `results` is the content of results.json."""

    directory: RunDirectory
    results: Mapping[str, Any]

    @cached_property
    def record(self) -> Results:
        """The content of results.json as a typed object."""
        return msgspec.convert(self.results, Results)

    @cached_property
    def diagnosis(self) -> Diagnosis | None:
        """The diagnosis of a failed run: the first damage, the `member` that has it, and that member's last
        fault. None if there is no violation.
        """
        return diagnosis_in(self.results)

    @property
    def verdict(self) -> Verdict:
        """The run's verdict over all checks: valid, invalid or unknown."""
        return self.record.verdict

    @property
    def properties(self) -> Mapping[str, PropertyResult]:
        """The result for each property by its name, such as `properties["linearizability"].held`."""
        return properties_of(self.record)

    @property
    def exit_code(self) -> int:
        """The exit code that `gauntlet run` has for this result."""
        return self.record.exit_code

    @property
    def interrupted(self) -> bool:
        """Whether the run was stopped before its planned end."""
        return self.record.state == INTERRUPTED

    @property
    def command(self) -> str:
        """The command line that repeats the run."""
        return self.record.command

    @property
    def tested(self) -> str:
        """A description of what was tested: the target, its version and any mutant (a planted bug)."""
        return tested_of(self.directory.read_plan())

    @property
    def report(self) -> Path:
        """The path of the HTML report. For an invalid long run, it is the report of the epoch with the
        violation.
        """
        epoch = self.record.deciding_epoch if self.verdict is Verdict.INVALID else None
        return (self.directory.epoch(epoch.number) if epoch else self.directory).report_file

    @property
    def reasons(self) -> list[str]:
        """One sentence for every check that did not pass, the gravest first."""
        return reasons_of(self.record)

    @property
    def last_output(self) -> list[str]:
        """The last output lines of the first process of the user's command that failed."""
        return last_output(self.directory.path, self.record, members_of(self.directory))

    @property
    def last_words(self) -> list[str]:
        """The end of the log of a member that ended by itself."""
        for check in self.record.checks:
            for died in check.details.get("died") or ():
                return [printable(line.expandtabs()) for line in died["log"].splitlines()[-LAST_WORDS:]]
        return []

    @property
    def explanation(self) -> str:
        """A text that says which operations contradict each other, under which faults, and what was expected.
        It is empty if there is no explanation.
        """
        return "\n".join(explanation_of(self.record))

    def describe(self) -> str:
        """Returns a text that says why the run did not pass.

        A one-line reason comes first, then the details, the path of the report and the command that repeats
        the run.
        """
        command = self.directory.read_plan().get(TEST_COMMAND) or self.command
        where = ["", f"target: {self.tested}", f"report: {self.report}"]
        if command:
            where.append(f"repeat: {command}")
        return "\n".join([*self._why(), *where])

    @property
    def headline(self) -> str:
        """The main reason for the verdict in one line, which is the first line of `describe`."""
        return self._why()[0]

    def _why(self) -> list[str]:
        summary = summary_of(self)
        first = f"command: {summary.sentence}" if self.record.failed_command else summary.sentence
        unmet = map(printable, self.directory.read_plan().get("unmet_needs", ()))
        proof = ["", *summary.proof, ""] if summary.proof else []
        rows = row_lines([*summary.setting, *summary.rows], None)
        return [first, *proof, *rows, *unmet, *map(printable, summary.caveats)]

    def check(self) -> None:
        """Raises RunFailed unless the verdict is valid. An unknown verdict raises too."""
        note_seen(self)
        if self.verdict is not Verdict.VALID:
            error = RunFailed(self.describe())
            error.why = "\n".join(self._why())
            raise error

    assert_valid = check


def summary_of(result: RunResult) -> Summary:
    run = result.directory
    return summarize(
        Checked(
            near(run.path), run.read_plan(), result.record, members_of(run), faults_of(run), result.diagnosis
        )
    )


def default_directory(plan: Plan, parent: Path = RUNS) -> Path:
    """Returns an unused path for a new run directory. Its name begins with the UTC time, so the newest run
    sorts last.
    """
    now = datetime.datetime.now(datetime.UTC).strftime("%Y%m%dT%H%M%SZ")
    load = "application" if plan.relayed else plan.workload
    if plan.scripted:
        load = "scenario"
    name = f"{now}-{load.replace(':', '.')}-{plan.seed}"  # no colon: artifact stores refuse them
    path = parent / name
    number = 2
    while path.exists():
        path = parent / f"{name}-{number}"
        number += 1
    return path


async def record(
    plan: Plan, path: Path | None = None, observer: Observer | None = None, stop: Stop | None = None
) -> RunDirectory:
    """Runs the plan on a cluster of its own, and returns the run directory, which has not been checked yet.

    The directory's state is then complete or interrupted, or failed if an exception has ended a run whose
    history has a violation.

    Whatever goes wrong, the cluster is stopped before this returns or raises. Errors in the arguments
    (PlanError, TargetSpecError, FaultSpecError, RunDirectoryError) are raised before anything is created.
    After any later error the directory remains, with the state failed. Nothing remains of a run whose load
    never began, unless the plan keeps the data.
    """
    observer, stop = observer or Observer(), stop or Stop()
    path = path or default_directory(plan)
    members = path.resolve() / "members"
    prepared = prepare(plan, members, observer)
    managed = plan.spec.features.managed

    def new_target() -> Target:
        return prepare(prepared.plan, members, observer).target

    with cancelled_by_signal_errors(), recording_until_an_error(prepared, path) as directory:
        play = Soak(prepared, directory, observer, stop, new_target=new_target if managed else None)
        try:
            play.phase(f"starting {plan.redacted().target}")
            await stop.unless(play.target.start())
            await play.run()
        finally:
            play.view.endpoints = ()
            play.phase("stopping the cluster" if managed else "disconnecting")
            await play.target.stop()
    if directory.has_begun and directory.read_plan()["state"] != INTERRUPTED:
        if plan.delays_locks:
            directory.update_plan(delayed_at=delayed_sites(directory.members))
        if plan.coverage:
            collect(directory.members).write(directory.path)
    return directory


@interrupted_by_signal_errors()
def conclude(directory: RunDirectory, tell: Tell = quietly, just_recorded: bool = False) -> RunResult:
    """Checks a recorded run and writes its report. Raises RunDirectoryError if the run cannot be checked.

    Each step is reported to `tell`. With `just_recorded`, the epochs that a long run has already checked are
    not checked again.
    """
    read: list[Log] = []
    opened = RunDirectory.open(directory.path)
    results = judge(
        opened,
        tell,
        keep_epochs=just_recorded,
        lend=lambda run: read.append(Log.of(run)),
    )
    tell("writing the report")
    with gc_paused():  # the history is millions of objects, and no garbage
        write_report(directory.path, read.pop() if read else None, keep_epochs=just_recorded)
    return RunResult(directory, results)


async def run(
    plan: Plan, path: Path | None = None, observer: Observer | None = None, stop: Stop | None = None
) -> RunResult:
    """Runs the plan on a cluster, checks the run, and returns the result.

    It calls `record`, then `conclude` in a thread, then `tidy`.
    """
    directory = await record(plan, path, observer, stop)
    result = await in_thread(partial(conclude, directory, just_recorded=True))
    tidy(result)
    return result


def tidy(result: RunResult) -> None:
    """Deletes the members' data after a valid run, unless the plan has `keep_data`."""
    if result.verdict is Verdict.VALID and not result.directory.read_plan()["keep_data"]:
        remove_data(result.directory.members)
        for log in result.directory.members.glob("*.log") if result.record.epochs else ():
            log.unlink()  # the epochs have it
