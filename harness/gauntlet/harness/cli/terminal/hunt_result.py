"""Formats the result of a hunt as text, with the verdict last, or as JSON."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from gauntlet.checkers.verdict import EXIT_CODES
from gauntlet.harness.analysis.many_runs_verdict import Series
from gauntlet.harness.cli.text_layout import command, folded, near
from gauntlet.harness.errors import counted
from gauntlet.harness.hunt import summary
from gauntlet.harness.hunt.application_warnings import notes_of
from gauntlet.harness.hunt.bug_report import REPORT
from gauntlet.harness.hunt.directory import HuntDirectory
from gauntlet.harness.hunt.findings import Finding, counts, exception_in, hunt_series
from gauntlet.harness.hunt.search import Search
from gauntlet.harness.records.format_versions import OUTPUT_FORMAT
from gauntlet.harness.text.target_names import for_people
from msgspec import to_builtins


@dataclass(frozen=True, slots=True)
class HuntResult:
    """The result of a hunt, to be printed as text or JSON.

    `patch` holds the lines that report the coverage of the code changed since `--since`. `cut_short` means
    that the hunt was interrupted, or could not go on.
    """

    search: Search
    directory: HuntDirectory
    page: Path
    patch: Sequence[str]
    cut_short: bool
    passed_over: Sequence[str] = ()

    @property
    def series(self) -> Series:
        return hunt_series(self.search.findings, self.search.strict, self.cut_short)

    @property
    def exit_code(self) -> int:
        return EXIT_CODES[self.series.verdict]

    @property
    def error(self) -> str:
        """A description of the exception in a run that makes the hunt end with an error, or "" if there is
        none.

        It is also "" if the hunt has a new finding, which takes precedence.
        """
        return exception_in(self.search.findings) if self.series.ends_in_error else ""

    @property
    def stopped(self) -> int:
        """The number of runs in which the user's command was stopped at a time limit that the user did not
        set.
        """
        if "duration" in self.directory.asked["given"]:
            return 0
        return sum(outcome.stopped_command for outcome in self.directory.outcomes)

    def lines(self, width: int | None = None) -> Iterator[str]:
        search, directory, findings = self.search, self.directory, self.search.findings
        if directory.coverage.reached:
            yield f"coverage: {directory.coverage.summary()}"
            yield from (f"  {line}" for line in self.patch)
        for reason, times in findings.failed.most_common(3):
            yield folded(f"failed {counted(times, 'time')}: {reason}", width, indent="    ")
        if self.series.is_mostly_undecided:
            yield from (folded(line, width, indent="    ") for line in findings.describe_undecided())
        for finding in (each for each in findings if search.strict or not each.symptom.known):
            yield folded(str(finding), width, indent="    ")
            if finding.bug and finding.bug.url:
                yield f"  {finding.bug.url}"
            report = directory.folder(finding) / REPORT
            if written := next(filter(Path.exists, (report.with_suffix(".html"), report)), None):
                yield f"  {near(written)}"
            yield command(_command(finding), width, "  ", "    ")
            if finding.example.plan.spec.features.controls_goroutines and finding.example.directory:
                yield f"  gauntlet replay {shlex.quote(str(near(finding.example.directory)))}"
        for note in (notes := notes_of(directory.outcomes)):
            yield folded(str(note), width, indent="    ")
            yield command(note.command, width, "  ", "    ")
        known = [finding for finding in findings if finding.symptom.known and not search.strict]
        for line in (*summary.known_bug_lines(known), *summary.property_lines(findings)):
            yield folded(line, width, indent="    ")
        if late := search.unexamined:
            more = f"gauntlet hunt --out {near(directory.path)} --for 10m"
            yield command(more, width, f"{counted(len(late), 'finding')} not shrunk: ", "    ")
        yield folded(f"target: {for_people(directory.tested)}", width, indent="    ")
        yield f"report: {near(self.page)}"
        yield from (folded(note, width, indent="    ") for note in self.passed_over)
        yield folded(self._last_line(len(notes)), width)

    def _last_line(self, notes: int) -> str:
        findings, series = self.search.findings, self.series
        clauses = [f"{counts(findings)} in {self.directory.seconds:.0f} s", series.why_unknown]
        clauses += summary.verdict_clauses(findings)
        if notes:
            clauses.append(counted(notes, "note"))
        if self.stopped:
            clauses.append(
                f"the command was stopped at a default limit in {counted(self.stopped, 'run')}, and a"
                " longer --duration waits for it"
            )
        line = "; ".join(filter(None, clauses))
        if series.ends_in_error:  # An error is no verdict, and has another exit code.
            return line
        return f"{series.verdict.upper()}: {line}"

    def as_json(self) -> str:
        findings, directory = self.search.findings, self.directory
        result = {
            "verdict": self.series.verdict,
            "complete": not self.cut_short,
            "runs": findings.runs,
            "undecided": len(findings.undecided),
            "failed": dict(findings.failed),
            "stopped": self.stopped,
            "seconds": round(directory.seconds, 1),
            "findings": [self._finding(each) for each in findings],
            **summary.as_json(findings),
            "notes": to_builtins(notes_of(directory.outcomes)),
            "coverage": [directory.coverage.summary(), *self.patch] if directory.coverage.reached else [],
            "report": str(self.page),
            "tested": directory.tested,
            "passed_over": self.passed_over,
        }
        return json.dumps(OUTPUT_FORMAT.stamped(result), indent=2)

    def _finding(self, finding: Finding) -> dict[str, Any]:
        run, report = finding.example.directory, self.directory.folder(finding) / REPORT
        return {
            "title": finding.title,
            "symptom": asdict(finding.symptom),
            "known": finding.symptom.known,
            "bug": finding.bug.reference if finding.bug else None,
            "fixed_in": finding.fixed_in or None,
            "confirmed": finding.sure,
            "runs": finding.times,
            "reproduced": finding.showed,
            "tries": finding.tries,
            "command": _command(finding),
            "run_dir": run and str(run),
            "report": str(report) if report.exists() else None,
        }


def _command(finding: Finding) -> str:
    """Returns the command that reproduces a finding. For a known bug it has --strict, so that the run
    fails.
    """
    plan = finding.example.plan
    return replace(plan, strict=plan.strict or finding.symptom.known).command()
