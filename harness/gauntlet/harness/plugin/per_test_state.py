"""Tracks one execution of a pytest test that has a cluster: its settings, seeds, runs, outcome and folder.

The folder is that of the test's cluster, or else of its first run. The test's record and HTML page are
written there when the test fails, and again when it has ended.
"""

from __future__ import annotations

import datetime
import os
import re
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import Final

import pytest
from gauntlet.harness.analysis.member_logs import findings
from gauntlet.harness.errors import RunFailed
from gauntlet.harness.hunt.property_result_counts import states_of
from gauntlet.harness.plan import Plan, describe_target
from gauntlet.harness.plugin import debug_failed_scenario, seeds_and_rerun
from gauntlet.harness.plugin.mark_validation import why_unapplied
from gauntlet.harness.plugin.seeds_and_rerun import Seeds
from gauntlet.harness.plugin.summary import Line, Listed
from gauntlet.harness.records.pytest_attempts import FAILED, PAGE, PASSED, RecordedTest, Step
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import members_of
from gauntlet.harness.report.properties import remark_on
from gauntlet.harness.report.single_test_page import write_test
from gauntlet.harness.run import LAST_WORDS, RunResult
from gauntlet.harness.settings.output_writable_check import check_output_folder
from gauntlet.harness.settings.pytest_layers import file_of, for_test, is_strict, out_folder
from gauntlet.harness.settings.pytest_options import expected_verdicts
from gauntlet.harness.settings.resolve import Resolved, Source
from gauntlet.harness.targets import Target
from gauntlet.harness.testing import (
    OF_THE_CLUSTER,
    ClusterUnderTest,
    Settings,
    cluster_directory,
    crash_of,
    has_forgotten_scenario,
    open_scenario,
)
from gauntlet.harness.text.member_log_parser import read_log
from gauntlet.harness.text.redaction import redact
from gauntlet.harness.text.target_names import for_people
from porcupine.search import Verdict

_LONGEST_NAME: Final = 200  # characters of a folder's name


class Attempt:
    """One execution of a pytest test that uses Gauntlet, with its settings, cluster, runs and outcome."""

    def __init__(self, item: pytest.Item, seeds: Seeds | None = None) -> None:
        self.item, self.name = item, item.nodeid
        self.is_strict = is_strict(item.config)
        self.seeds = seeds or Seeds.of(item.config, [item.nodeid])
        self.results: list[RunResult] = []
        self.cluster: ClusterUnderTest | None = None
        self.resolved = Resolved()
        self._follows_other_tests = self._is_crash_reported = False  # on its module's cluster
        self.has_scenarios = False  # among its results
        self.has_report = False  # of its setup
        self.crash = ""  # of a member, which no run has reported
        self._has_looked_for_crash = False
        self._started = datetime.datetime.now(datetime.UTC).isoformat(timespec="milliseconds")
        self._plan = Plan()
        self._parent: Path | None = None
        self._removable: Path | None = None  # the test's tmp_path
        self._folder: Path | None = None
        self._runs: list[Path] = []  # also those that have no result
        self._lines: list[Line] = []
        self._unmet_needs: list[str] = []
        self._outcome, self._failure, self._is_for_verdict = PASSED, "", False
        self._failed_at = ""
        self._steps: list[Step] = []

    def __reduce__(self) -> tuple[type[None], tuple[()]]:
        """Makes copying or pickling the attempt yield None, so that a copy of a cluster's settings has no
        owner.
        """
        return type(None), ()

    # What its runs ask.

    @property
    def command(self) -> str:
        given = self.resolved.settings.get("seed")
        seeds = None if given and given.source is Source.CODE else self.seeds
        return seeds_and_rerun.command(self.item, seeds, self._follows_other_tests)

    def next_seed(self) -> int:
        return self.seeds.next()

    def expects(self, verdict: str) -> bool:
        return verdict in expected_verdicts(self.item)

    def begins(self, run: Path) -> None:
        self._runs.append(run)

    def debug(self, error: BaseException) -> None:
        debug_failed_scenario.debug(self.item, error)

    # What its fixtures ask.

    def settings(self, keep_data: bool = True, cluster: Resolved | None = None) -> Settings:
        """Returns the test's settings. With `keep_data`, members' data stays until its outcome is known.
        `cluster` has the settings of a cluster that was started before the test."""
        resolved = self.resolved = for_test(self.item.config, self.item)
        if cluster is not None:
            values = resolved.values
            differing = [name for name in OF_THE_CLUSTER if values.get(name) != cluster.values.get(name)]
            resolved.drop(sorted(differing), "only a mark of the module can set that for its cluster")
            resolved.settings |= {
                name: cluster.settings[name] for name in differing if name in cluster.settings
            }
        settings = settings_of(resolved, self.seeds, keep_data)
        if not settings.draws_seed:
            self.seeds = Seeds(settings.plan.seed, step=0)
        self._plan = settings.plan
        resolved.note_unused(settings.plan)
        return replace(settings, owner=self)

    def parent(self, tmp_path: Path) -> Path:
        """Sets and returns the folder that contains the folders of this test's attempts."""
        self._parent = folder_of(self.item, tmp_path)
        self._removable = None if out_folder(self.item.config) else tmp_path
        return self._parent

    def use(self, cluster: ClusterUnderTest, is_shared: bool = False) -> None:
        """Assigns the cluster's runs to this test. With a shared cluster, the test gets a folder of its
        own.
        """
        assert self._parent is not None
        self.cluster = cluster
        self._folder = cluster_directory(self._plan, self._parent) if is_shared else cluster.directory
        if is_shared:
            self._folder.mkdir(parents=True)
        cluster.runs, cluster.on_result = self._folder / "runs", self.note

    def follow(self, earlier: Attempt) -> None:
        """Notes that the test reuses the cluster of an earlier test, so that a member's crash is reported
        only once.
        """
        self._follows_other_tests = True
        self._is_crash_reported = earlier._is_crash_reported or bool(earlier.crash)

    def note(self, result: RunResult) -> None:
        """Records the result of a checked run, and adds it to the test's JUnit properties."""
        self.results.append(result)
        plan, results, guard = result.directory.read_plan(), result.record, members_of(result.directory).guard
        warning = "; ".join(filter(None, [guard.warning if guard else "", *results.caveats]))
        left_out = ", ".join(results.left_out)
        self.item.user_properties += [
            ("gauntlet_seed", plan["seed"]),
            ("gauntlet_directory", str(result.directory.path)),
            ("gauntlet_verdict", result.verdict.value),
            ("gauntlet_command", result.command),
            ("gauntlet_suppressed", results.suppressed),
            ("gauntlet_faults_left_out", left_out),
            ("gauntlet_target", result.tested),
            ("gauntlet_warning", warning),
            ("gauntlet_properties", "; ".join(map(": ".join, states_of(result.properties)))),
        ]
        notes = [
            warning and f"warning: {warning}",
            remark_on(results),
            left_out and f"faults left out: {left_out}",
            plan.get("overtime", ""),
        ]
        self._lines.append(
            Line(
                verdict=result.verdict.value,
                seed=plan["seed"],
                target=result.tested,
                notes=list(filter(None, notes)),
            )
        )
        self.has_scenarios = self.has_scenarios or bool(plan.get("scripted"))
        self._unmet_needs += plan.get("unmet_needs", ())
        if not_undone := result.record.not_undone:  # whether or not the test reads the verdict
            self.item.addfinalizer(lambda: pytest.fail("; ".join(not_undone), pytrace=False))

    # What the hooks ask.

    def look_for_crash(self) -> str:
        """Sets and returns `crash`: a description of a member's unexpected exit with the end of its log, or
        "".
        """
        if self.cluster is None or self._has_looked_for_crash:
            return self.crash
        self._has_looked_for_crash = True
        is_reported = any(members_of(result.directory).died for result in self.cluster.results)
        if not (is_reported or self._is_crash_reported) and (error := crash_of(self.cluster)):
            last_words = _panics(self.cluster.target) or error.detail.expandtabs().splitlines()[-LAST_WORDS:]
            self.crash = "\n".join([f"{error}, and the test did not stop it", *last_words])
        return self.crash

    def note_unapplied(self) -> list[str]:
        """Records which of a pytest test's settings had no effect on its running cluster.

        Returns a message for each unused item that the test depends on: a value in its own `gauntlet` mark,
        authentication, or a scenario whose `with` block it never entered.
        """
        if self.cluster is None:
            return []
        own = {name for mark in self.item.own_markers if mark.name == "gauntlet" for name in mark.kwargs}
        runs = [result.directory for result in self.results]
        runs += filter(None, [open_scenario(self.cluster)])
        for name, given in self.resolved.settings.items():
            if why := why_unapplied(name, self._plan, runs, self.is_strict):
                self.resolved.passed_over.append((given, why))
        missed = [
            (given, why)
            for given, why in self.resolved.passed_over
            if given.name in (*own, "auth") and not self._plan.why_unused(given.name)
            if given.source is Source.CODE or given is self.resolved.settings.get("auth")
        ]
        sentences = Resolved(passed_over=missed).notes()
        if has_forgotten_scenario(self.cluster):
            sentences.append("ignored a scenario: it was not used in a `with` statement")
        return sentences

    @property
    def notes(self) -> list[str]:
        """The messages about settings that had no effect and about requirements that were not met."""
        return [*self.resolved.notes(), *self._unmet_needs]

    def take_report(self, report: pytest.TestReport, error: BaseException | None) -> None:
        """Records the outcome of a phase of the test (setup, call or teardown).

        The report of a failure gets a section with the path of the HTML report and the command that repeats
        the test.
        """
        self.has_report = True
        if report.skipped and self._outcome == PASSED:
            self._outcome = "xfailed" if hasattr(report, "wasxfail") else "skipped"
        if not report.failed or self._outcome == FAILED:
            return
        crash = getattr(report.longrepr, "reprcrash", None)
        self._outcome = FAILED
        failure = crash.message.removeprefix("Failed: ") if crash else report.longreprtext
        self._failure = redact(re.sub(r"\x1b\[[\d;]*m", "", failure))  # without pytest's colors
        self._is_for_verdict = isinstance(error, RunFailed)
        if crash and Path(crash.path) == file_of(self.item):
            self._failed_at = f"at {Path(crash.path).name}:{crash.lineno}"
        if report.when == "call":
            self.look_for_crash()
        if (run := self._failed_run()) is not None:
            self._steps = debug_failed_scenario.last_steps(run, self._is_for_verdict)
        lines = debug_failed_scenario.for_the_terminal(self._steps, self.item.config)
        lines += self._where_to_go_on(self._write())
        if self.crash and self.crash.partition("\n")[0] not in self._failure:
            lines.insert(0, self.crash)
        if add_section := getattr(report.longrepr, "addsection", None):
            add_section("gauntlet", "\n".join(lines))
        else:
            report.sections.append(("gauntlet", "\n".join(lines)))

    def _failed_run(self) -> RunDirectory | None:
        """Returns the run whose verdict failed the test, or else the test's last run, even if that has not
        ended.
        """
        for result in reversed(self.results) if self._is_for_verdict else ():
            if result.record.verdict is not Verdict.VALID:
                return result.directory
        if self.cluster is not None and (directory := open_scenario(self.cluster)):
            return directory
        return RunDirectory(self._runs[-1]) if self._runs else None

    def _where_to_go_on(self, record: RecordedTest | None) -> list[str]:
        lines = [f"target: {for_people(self._tested)}"]
        if record is not None:
            lines.append(f"report: {self._shown(self._home() / record.main_page)}")
            if record.logs and not self.results:
                lines.append(f"logs:   {self._shown(self._home() / record.logs)}")
        return [*lines, f"repeat: {self.command}"]

    def _shown(self, path: Path) -> str:
        start, path = self.item.config.invocation_params.dir, Path(os.path.normpath(path))
        return str(path.relative_to(start) if path.is_relative_to(start) else path)

    def add_properties(self) -> None:
        """Adds the JUnit properties of the test as a whole: its report and its repeat command.

        A test without a run also gets the seed, directory and target, which a run would have added.
        """
        if self._parent is None:
            return
        home, properties = self._home(), self.item.user_properties
        if not self.results:
            properties.append(("gauntlet_seed", self.seeds.first))
            properties.append(("gauntlet_directory", str(home)))
            properties.append(("gauntlet_target", self._tested))
        properties.append(("gauntlet_report", str(home / PAGE)))
        properties.append(("gauntlet_repeat", self.command))

    def interrupt(self) -> None:
        self._outcome = "interrupted"
        self._write()

    def finish(self) -> Listed:
        """Writes the test's record, and returns the test's entry for the terminal summary."""
        self.seeds.remember(self.item.config, self.name, self._outcome == FAILED)
        record = self._write()
        if record is not None and self.results and self._outcome == FAILED and not self._is_for_verdict:
            debug_failed_scenario.mark_as_failed(self.results[-1].directory, self._failure)
        return Listed(
            lines=self._summary_lines(),
            has_runs=bool(self._lines),
            has_failed=self._outcome == FAILED,
            page="" if record is None else self._shown(self._home() / record.main_page),
            command=self.command,
        )

    def _summary_lines(self) -> list[Line]:
        """Returns a line for each run, or one for the whole test if it has failed or has a scenario."""
        lines, verdicts = self._lines, {line["verdict"] for line in self._lines}
        if self.crash:
            verdicts.add(Verdict.INVALID.value)
        elif self._outcome == FAILED and not (self._is_for_verdict and verdicts - {Verdict.VALID.value}):
            verdicts.add(FAILED)
        elif self._outcome != FAILED and not self.has_scenarios:
            return list(lines)
        verdict = next(word for word in ("invalid", FAILED, "unknown", "valid") if word in verdicts)
        seed = next((line["seed"] for line in lines if line["verdict"] == verdict), self.seeds.first)
        notes = list(dict.fromkeys(note for line in lines for note in line["notes"]))
        return [Line(verdict=verdict, seed=seed, target=self._tested, notes=notes)]

    @property
    def _tested(self) -> str:
        if self._lines:
            return self._lines[0]["target"]
        versions = self.cluster.target.versions.values() if self.cluster else ()
        return describe_target(self._plan.target, versions, self._plan.mutant)

    def _home(self) -> Path:
        if self._folder is None:
            assert self._parent is not None
            begun = (run for run in self._runs if run.exists() or self.results)
            self._folder = next(begun, None) or cluster_directory(self._plan, self._parent)
        return self._folder

    def _write(self) -> RecordedTest | None:
        """Writes the test's record and HTML page, and returns the record.

        Returns None if the test never got a folder, or pytest's retention policy has removed the folder.
        """
        if self._parent is None or (self._removable is not None and not self._removable.exists()):
            return None
        home = self._home()
        record = RecordedTest(
            test=self.name,
            outcome=self._outcome,
            failure=self._failure,
            failed_at=self._failed_at,
            failed_for_verdict=self._is_for_verdict,
            crash=self.crash,
            command=self.command,
            seed=self.seeds.first,
            tested=self._tested,
            started=self._started,
            steps=self._steps,
            runs=[os.path.relpath(run, home) for run in self._runs if run.exists()],
            logs=os.path.relpath(self.cluster.target.options.directory, home) if self.cluster else "",
        )
        return write_test(home, record)


def _panics(target: Target) -> list[str]:
    """Returns the first panic or fatal error in each member's log, one line for each."""
    target.write_logs()
    found = []
    for log in sorted(target.options.directory.glob("*.log")):
        found += [redact(finding.text) for finding in islice(findings(log.stem, read_log(log)), 1)]
    return found


def settings_of(resolved: Resolved, seeds: Seeds, keep_data: bool = True) -> Settings:
    """Builds the settings of a test's cluster from `resolved`, the option values gathered from all sources.

    The seed is the first of `seeds`, unless the values fix one. `keep_data` is the default for keeping the
    members' data.
    """
    settings = Settings.of({"keep_data": keep_data, **resolved.values})
    if not settings.draws_seed:
        return settings
    return replace(settings, plan=replace(settings.plan, seed=seeds.first))


def folder_of(node: pytest.Item | pytest.Collector, tmp_path: Path) -> Path:
    """Returns the output folder for the runs of a test, or for the cluster of a module."""
    out = out_folder(node.config)
    if out is None:
        return tmp_path / "gauntlet"
    check_output_folder(out)
    return out / re.sub(r"[^\w.-]+", "_", node.nodeid).strip("_")[:_LONGEST_NAME]
