"""Stores a hunt's runs and findings on disk, so that it can be resumed after any interruption.

    hunt.json        the hunt's options, and the settings that the members support
    runs.jsonl       a line for each run that ended, with the second of the hunt at which it did
    episodes.json    which sites each stimulus reaches, and what has been tried at each
    runs/            the run directories that are shown: of each finding the first run with each symptom,
                     and the smallest
    findings/NAME/   report.md for the store's maintainers, the same as report.html, and finding.json
    index.html       the findings, and all runs
    coverage.out     with --coverage: the statements that any run has reached

These files are a hunt's entire state. If the last line of runs.jsonl is incomplete, it is ignored.
"""

from __future__ import annotations

import json
import shlex
import shutil
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any, Final

import msgspec
from gauntlet.harness.analysis.many_runs_verdict import all_caveats
from gauntlet.harness.errors import HarnessError, counted
from gauntlet.harness.hunt.application_warnings import notes_of
from gauntlet.harness.hunt.attempt import Outcome, tested_in
from gauntlet.harness.hunt.bug_report import REPORT
from gauntlet.harness.hunt.episode_coverage_feedback import Table
from gauntlet.harness.hunt.findings import Finding, Findings, counts, hunt_series
from gauntlet.harness.hunt.property_result_counts import GUARANTEES
from gauntlet.harness.hunt.reproducer_writer import MEMBERS
from gauntlet.harness.hunt.stimuli_reaching_patch import Steering
from gauntlet.harness.hunt.summary import verdict_clauses
from gauntlet.harness.hunt.symptoms import GRAVE, Symptom
from gauntlet.harness.plan import Plan, describe_target, option_of, redacted_values
from gauntlet.harness.records.format_versions import HUNT_FORMAT
from gauntlet.harness.records.run_listing import HUNT_FILE, RunSummary
from gauntlet.harness.records.rundir import FAILED, LineWriter, write_lines
from gauntlet.harness.report.html_elements import chip, fold, numbers, sentence, table, text
from gauntlet.harness.report.index import link, write_index
from gauntlet.harness.report.markdown_escaping import page_of
from gauntlet.harness.targets.instrumented_etcd.changed_code import Patch
from gauntlet.harness.targets.instrumented_etcd.coverage import Profile
from gauntlet.harness.text.target_names import for_people
from porcupine.files import only_utf8, plain_or_gzip, read_document, read_lines
from porcupine.search import Verdict

HUNT: Final = HUNT_FILE
_BESIDE = (
    "written",
    "sites",
    "suspects",
    "stopped_command",
    "grave_bugs",
    "notes",
    "raised",
    "properties",
    "linearizability_bugs",
    "guarantees",
    "caveats",
)  # of an outcome; format 1 lacks them
TABLE: Final = "episodes.json"
TABLE_SECONDS: Final = 20.0  # between two writes of it
FINDING: Final = "finding.json"


class _Upgrades(msgspec.Struct):
    release: str
    settings: list[list[str]]  # that both releases have


class _Asked(msgspec.Struct):
    given: dict[str, Any]
    seconds: float
    settings: list[list[str]]
    since: str = ""  # the commit with which the checkout is compared
    jobs: int | None = None
    delays: bool = False
    extended_by: float = 0.0  # seconds, the last time
    upgrades: _Upgrades | None = None


@contextmanager
def _reading(place: object) -> Iterator[None]:
    """Turns errors from parsing a hunt's file into a HarnessError that names `place` as damaged."""
    try:
        yield
    except KeyError as error:
        raise HarnessError(f"{place} is damaged: {error} is missing") from error
    except (ValueError, TypeError, AttributeError, RecursionError, msgspec.ValidationError) as error:
        raise HarnessError(f"{place} is damaged: {error}") from error


def read_asked(path: Path) -> dict[str, Any]:
    """Reads and validates hunt.json, the options of the hunt in this directory.

    Raises HarnessError if the directory holds no hunt, or one from a later release of Gauntlet.
    """
    try:
        asked = read_document(path / HUNT, json.loads)
    except (OSError, ValueError) as error:
        raise HarnessError(f"{path} holds no hunt that can go on: {error}") from error
    if isinstance(asked, dict):
        HUNT_FORMAT.check(asked, path / HUNT)
        with _reading(path / HUNT):
            given = msgspec.convert(asked, _Asked).given
            msgspec.convert(given["first"], int)
            for name in given.keys() - {"first"} | {"target"}:
                Plan.check_value(name, given[name])
        return asked
    raise HarnessError(f"{path} holds no hunt that can go on: {HUNT} does not say what was asked")


def read_finding(folder: Path) -> tuple[Symptom, Outcome, bool]:
    """Loads a failure that a bug search saved in `folder`. Returns its kind of violation (symptom), a run
    that shows it, and whether that run has been shrunk.

    It changes no file, so the search may still be running. If the failure was saved under the name of a
    serious known bug, it returns the violation that the checks reported instead, which any release can show.
    """
    with _reading(file := folder / FINDING):
        HUNT_FORMAT.check(value := read_document(file, json.loads), file)
        symptom = Symptom(**value["symptom"])
        if value["small"] is not None:
            small = Outcome.from_json(_whole("small", value))
            return small.sign_of(symptom), small, True
    runs = plain_or_gzip(file := folder.resolve().parent.parent / "runs.jsonl")
    with _reading(file):
        lines = filter(str.strip, _complete_lines(runs) if runs else ())
        outcomes = (Outcome.from_json(_whole("outcome", json.loads(line))) for line in lines)
        showing = [run for run in outcomes if run.shows(symptom)]
    if not showing:
        raise HarnessError(f"{file} lacks the run that found {folder}")
    example = min(showing, key=lambda run: not run.plan.episodes)
    return example.sign_of(symptom), example, False


def _complete_lines(path: Path) -> list[str]:
    """Returns the lines of a JSON Lines file, without a truncated last record.

    A last record that only lacks its newline is kept.
    """
    with _reading(path):
        lines = list(read_lines(path, strict=False))
        if lines and not lines[-1].endswith("\n"):
            try:
                json.JSONDecoder().raw_decode(lines[-1].lstrip())
                lines[-1] += "\n"
            except json.JSONDecodeError:
                lines.pop()
        return list(only_utf8(lines))


def _stored(name: str, outcome: Outcome) -> dict[str, Any]:
    """Returns the JSON record in which an outcome is saved, with the outcome under the key `name`.

    Readers of format 1 reject unknown fields inside an outcome, so newer fields are stored beside it.
    """
    value, tested = replace(outcome, plan=outcome.plan.redacted(), episodes=()).to_json(), ""
    del value["coverage"], value["episodes"]
    if value["summary"]:
        del value["summary"]["test"]
        tested = value["summary"].pop("tested")
    beside = {field: value.pop(field) for field in _BESIDE}
    return {"tested": tested, **beside, name: value}


def _whole(name: str, record: Mapping[str, Any]) -> dict[str, Any]:
    """Reverses `_stored`: returns the outcome under the key `name`, merged with the fields stored beside
    it.
    """
    return {**{field: record[field] for field in _BESIDE if field in record}, **record[name]}


def _write(path: Path, value: Mapping[str, Any]) -> None:
    write_lines(path, (json.dumps(HUNT_FORMAT.stamped(value), indent=2), "\n"))


def _secrets(given: Mapping[str, Any]) -> dict[str, str]:
    """Maps the redacted form of each option value or list item that holds a secret to its real value."""
    pairs = (
        pair
        for name, saved in redacted_values(given).items()
        if isinstance(saved, str | tuple)
        for pair in (
            [(saved, given[name])] if isinstance(saved, str) else zip(saved, given[name], strict=True)
        )
    )
    return {saved: real for saved, real in pairs if saved != real}


class HuntDirectory:
    """The directory in which a hunt saves its options, runs and findings.

    `asked` is the content of hunt.json, `outcomes` has all runs so far, and `spent` is the seconds that the
    hunt ran before it was last resumed.
    """

    def __init__(self, path: Path, given: Mapping[str, Any] | None = None) -> None:
        """Opens an existing hunt. Raises HarnessError if the directory holds none.

        `given` are options that supply the secrets, which are not saved.
        """
        self.path = path.resolve()
        saved = read_asked(path)
        self._saved: dict[str, Any] = saved["given"]  # earlier releases saved their secrets
        self._secrets = _secrets(self._saved) | _secrets(given or {})
        self.asked: Mapping[str, Any] = self._with_secrets(saved)
        self.outcomes: list[Outcome] = []
        self.spent = 0.0
        self._folders: dict[Symptom, Path] = {}  # earlier releases have named some of them otherwise
        self._runs = self.path / "runs"
        self.coverage = Profile.read(self.path)
        self._read()
        self.table, self._learned, self._table_due = self._read_table(), False, 0.0
        self.steering: Steering | None = None
        # Runs that were given up have had a number too, and have left no outcome.
        numbers = (folder.name.partition("-")[0] for folder in self._runs.glob("*-*"))
        self._number = max([len(self.outcomes), *(int(number) for number in numbers if number.isdecimal())])
        self._began = time.monotonic()
        self._log = LineWriter(self._runs_file)

    @classmethod
    def create(cls, path: Path, asked: Mapping[str, Any]) -> HuntDirectory:
        """Creates the directory of a new hunt. Raises HarnessError if `path` exists and is not an empty
        directory.
        """
        if path.exists() and (not path.is_dir() or any(path.iterdir())):
            raise HarnessError(f"{path} exists and is not empty")
        try:
            path.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise HarnessError(f"cannot make {path}: {error.strerror}") from error
        _write(path / HUNT, {**asked, "given": redacted_values(asked["given"])})
        return cls(path, asked["given"])

    def extend(self, seconds: float) -> None:
        """Sets the hunt's remaining time to `seconds`, and saves that so that it survives another
        interruption.
        """
        self.asked = {**self.asked, "seconds": self.spent + seconds, "extended_by": seconds}
        self._write_asked()

    def steer_by(self, patch: Patch) -> None:
        """Aims later runs at the code that the patch changes, and saves its base commit for a resumed
        hunt.
        """
        self.steering = Steering(patch, self.table)
        self.asked = {**self.asked, "since": patch.base}
        self._write_asked()

    def _write_asked(self) -> None:
        given = self.asked["given"]
        changed = {name: value for name, value in given.items() if self._saved.get(name) != value}
        _write(self.path / HUNT, {**self.asked, "given": given | redacted_values(changed)})

    def close(self) -> None:
        self._log.close()
        self._write_table()

    def _read_table(self) -> Table:
        if not plain_or_gzip(file := self.path / TABLE):
            return Table()
        with _reading(file):
            HUNT_FORMAT.check(value := read_document(file, json.loads), file)
            return msgspec.convert(value, Table)

    def _write_table(self) -> None:
        if self._learned:
            value = HUNT_FORMAT.stamped(msgspec.to_builtins(self.table, order="deterministic"))
            write_lines(self.path / TABLE, (msgspec.json.encode(value).decode(), "\n"))
            self._learned, self._table_due = False, self.seconds + TABLE_SECONDS

    @property
    def seconds(self) -> float:
        """The hunt's total running time so far, including the time before it was resumed."""
        return self.spent + time.monotonic() - self._began

    @property
    def tested(self) -> str:
        """A description of what the hunt tests: the target, its version and any mutant."""
        given = self.asked["given"]
        return tested_in(self.outcomes) or describe_target(given["target"], (), given.get("mutant", ""))

    def place(self, plan: Plan) -> Path:
        """Allocates the next run number, and returns the path for that run's directory."""
        self._number += 1
        return self._runs / f"{self._number:05}-{plan.workload.replace(':', '.')}-{plan.seed}"

    def note(self, outcome: Outcome) -> None:
        if outcome.plan.episodes:
            self.table.learn(outcome)
            self._learned = True
        if self.seconds > self._table_due:
            self._write_table()
        self.outcomes.append(replace(outcome, episodes=()))
        self._log.write(HUNT_FORMAT.stamped({"at": round(self.seconds, 3), **_stored("outcome", outcome)}))
        self._log.flush()

    def add_coverage(self, outcome: Outcome) -> None:
        profile = Profile.parse(outcome.coverage)
        self.coverage = self.coverage.merged(profile)
        self.coverage.write(self.path)
        if self.steering is not None:
            self.steering.learn(outcome, profile)
            self._learned = True

    def folder(self, finding: Finding) -> Path:
        return self._folders.get(finding.symptom) or self.path / "findings" / finding.symptom.slug

    def remove(self, finding: Finding) -> None:
        """Deletes the folder of a finding that was merged into another. Its first run stays."""
        shutil.rmtree(self.folder(finding), ignore_errors=True)

    def write(self, finding: Finding) -> None:
        """Saves the finding's finding.json: its symptom, its shrunk run and how often it was reproduced."""
        small = {"small": None} if finding.small is None else _stored("small", finding.small)
        value = {"symptom": asdict(finding.symptom), **small, "showed": finding.showed}
        value["tries"] = finding.tries
        folder = self.folder(finding)
        folder.mkdir(parents=True, exist_ok=True)
        _write(folder / FINDING, value)

    def findings(self) -> Findings:
        """Rebuilds the hunt's findings from all its outcomes and the saved finding.json files."""
        findings = Findings()
        for outcome in self.outcomes:
            findings.add(outcome)
        for file in self.path.glob(f"findings/*/{FINDING}"):
            with _reading(file):
                value = read_document(file, json.loads)
                HUNT_FORMAT.check(value, file)
                symptom = Symptom(**value["symptom"])
                if not any(each.shows(symptom) for each in self.outcomes):
                    raise HarnessError(f"{self._runs_file} lacks the run that found {file.parent}")
                self._folders[symptom] = file.parent
                if (finding := findings.found.get(symptom)) is not None:
                    finding.showed, finding.tries = value["showed"], value["tries"]
                    finding.small = None if value["small"] is None else self._placed("small", value)
        return findings

    def write_index(self, findings: Findings, patch: Sequence[str] = (), is_cut_short: bool = False) -> Path:
        """Writes index.html, which lists the hunt's findings and runs, and returns its path.

        `patch` has lines of text on how much of a patch the runs have covered.
        """
        runs = [self._listed(each, each.summary, findings) for each in self.outcomes if each.summary]
        runs += [_unrecorded(each, self.path) for each in self.outcomes if not each.summary]
        runs = [replace(run, tested=for_people(run.short_target)) for run in runs]
        ranked = sorted(findings, key=lambda finding: (finding.symptom.known, finding.symptom.names_a_bug))
        rows = [self._row(finding) for finding in ranked]
        heads = ("Kind", "Finding", "Example", "Runs", "Reproduced")
        listed = table(heads, rows, (2, 3, 4)) if rows else ""
        for note in notes_of(self.outcomes):
            listed += f'<p class="note">{text(note)}<br><code>{text(note.command)}</code></p>'
        searched = numbers((f"{number:,}", what) for what, number in self._searched().items() if number)
        searched += _limits(findings) + self._covered(patch)
        return write_index(self.path, runs, listed, self._result(findings, is_cut_short), searched)

    def _row(self, finding: Finding) -> tuple[str, ...]:
        title = f'<a href="{link(self.path, self._write_page(finding))}">{text(finding.title)}</a>'
        others = [
            (text(symptom), self._linked(run), str(finding.besides[symptom]))
            for symptom, run in finding.runs_with.items()
        ]
        if others:
            title += fold(
                f"{counted(len(others), 'symptom')} in its runs",
                table(("Symptom", "Example", "Runs"), others, (1, 2)),
            )
        if finding.bug:
            kind = (
                chip("known, grave", "invalid") if finding.symptom.check == GRAVE else chip("known", "plain")
            )
        else:
            kind = chip("new", "invalid") if finding.sure else chip("unconfirmed", "unknown")
        reproduced = f"{finding.showed} of {finding.tries}" if finding.tries else ""
        return kind, title, self._linked(finding.example), str(finding.times), reproduced

    def _searched(self) -> dict[str, int]:
        """Returns the counts that show how much the hunt has searched, by label, such as "operations"."""
        return {
            "operations": sum(outcome.operations for outcome in self.outcomes),
            "workloads": len({outcome.plan.workload for outcome in self.outcomes}),
            **_aimed_at(self.table),
        }

    def _result(self, findings: Findings, is_cut_short: bool) -> str:
        given = self.asked["given"]
        series = hunt_series(findings, bool(given.get("strict")), is_cut_short)
        verdict = series.verdict.value
        clauses = filter(None, [counts(findings), series.why_unknown, *verdict_clauses(findings)])
        said = f"{for_people(self.tested)}: {'; '.join(clauses)}"
        words = ["gauntlet", "hunt", "--for", f"{self.asked['seconds']:.0f}s"]
        saved = redacted_values(given)
        command = saved.pop("application", ())
        for name, value in saved.items():
            for item in value if isinstance(value, list | tuple) else [value]:
                words.append(option_of(name) + ("" if item is True else f"={item}"))
        line = shlex.join([*words, "--", *command] if command else words)
        return f'<p class="lead">{chip(verdict, verdict)} {text(said)}</p><p><code>{text(line)}</code></p>'

    def _listed(self, outcome: Outcome, summary: RunSummary, findings: Findings) -> RunSummary:
        """Returns the run's summary as the index page lists it.

        A failed run whose directory was not kept links to its finding, or else shows the command that repeats
        it.
        """
        summary = _counted(outcome, summary)
        if outcome.directory or summary.state == Verdict.VALID:
            return summary
        for finding in sorted(findings, key=lambda finding: finding.symptom.known):
            if outcome.shows(finding.symptom):
                return replace(summary, path=self.folder(finding))
        return replace(summary, about=f"{summary.about}. Repeat: {outcome.plan.command()}")

    def _write_page(self, finding: Finding) -> Path:
        """Renders the finding's report as HTML, and returns the path that the index page links to.

        If an interrupted hunt has not written the report, that is the directory of an example run or of the
        hunt.
        """
        source = self.folder(finding) / REPORT
        if not source.exists():
            return finding.example.directory or self.path
        run = finding.example.directory
        links = {"All findings": "../../index.html", "This report as Markdown": REPORT}
        links |= {"The run": link(source.parent, run)} if run else {}
        footer = " · ".join(f'<a href="{to}">{name}</a>' for name, to in links.items())
        markdown = source.read_text(encoding="utf-8", errors="replace")
        page = source.with_suffix(".html")
        write_lines(page, [page_of(markdown, finding.title, for_people(self.tested), footer)])
        return page

    def _covered(self, patch: Sequence[str]) -> str:
        rows = [
            (text(name), f"{hit:,}", f"{total:,}", f"{hit / total:.0%}")
            for name, hit, total in self.coverage.by_package()
            if total
        ]
        if not rows:
            return ""
        packages = table(("Package", "Reached", "Statements", "Share"), rows, (1, 2, 3))
        lines = f"<p>{'<br>'.join(map(text, patch))}</p>" if patch else ""
        return f"<details><summary>{self.coverage.summary()}</summary>{packages}</details>{lines}"

    def _linked(self, outcome: Outcome) -> str:
        name, directory = f"seed {outcome.plan.seed}", outcome.directory
        return name if directory is None else f'<a href="{link(self.path, directory)}">{name}</a>'

    @property
    def _runs_file(self) -> Path:
        return self.path / "runs.jsonl"

    def _read(self) -> None:
        """Loads the saved outcomes, and removes what an interruption left half done."""
        file = plain_or_gzip(self._runs_file)
        lines = _complete_lines(file) if file else []
        for number, raw in enumerate(lines, 1):
            if not raw.strip():
                continue
            with _reading(f"{self._runs_file}: line {number}"):
                HUNT_FORMAT.check(line := json.loads(raw), self._runs_file)
                self.spent = float(line["at"])
                self.outcomes.append(self._placed("outcome", line))
        shown = {each.directory for each in self.outcomes}
        shown |= {finding.example.directory for finding in self.findings()}
        if file and file.read_bytes() != "".join(lines).encode():
            write_lines(self._runs_file, lines)  # in the form that new lines are appended in
        left = [run for run in self._runs.glob("*") if run not in shown]
        for folder in (*left, *self.path.glob(f"findings/*/{MEMBERS}")):
            shutil.rmtree(folder, ignore_errors=True)

    def _with_secrets(self, value: Any) -> Any:
        if isinstance(value, dict):
            return {name: self._with_secrets(item) for name, item in value.items()}
        if isinstance(value, list):
            return list(map(self._with_secrets, value))
        return self._secrets.get(value, value)

    def _placed(self, name: str, record: Mapping[str, Any]) -> Outcome:
        """Decodes the outcome stored under `name` in the record, and restores its secrets.

        Its run directory is placed under the hunt's current path, since the hunt may have been moved.
        """
        stored = _whole(name, record)
        stored["plan"] = self._with_secrets(stored["plan"])
        if stored.get("summary"):
            stored["summary"] = {**stored["summary"], "tested": record.get("tested", "")}
        outcome = Outcome.from_json(stored)
        if outcome.directory is None:
            return outcome
        return replace(outcome, directory=self._runs / outcome.directory.name)


def _limits(findings: Findings) -> str:
    """Returns as HTML the results by property, the guarantees that no run has judged, and all caveats."""
    shown = "".join(f"<p>{text(sentence(line))}</p>" for line in findings.properties.lines())
    if unjudged := findings.properties.unjudged():
        rows = [(text(name), text(GUARANTEES.get(name, ""))) for name in unjudged]
        shown += fold(
            f"{counted(len(rows), 'guarantee')} that no run judged", table(("Guarantee", "Meaning"), rows)
        )
    if findings.caveats:
        items = "".join(f"<li>{text(clause)}</li>" for clause in all_caveats(findings.caveats))
        shown += fold(counted(len(findings.caveats), "caveat"), f"<ul>{items}</ul>")
    return shown


def _aimed_at(table: Table) -> dict[str, int]:
    """Returns counts, by label, of how much a bug search has explored with faults aimed at places in etcd's
    code.

    It counts the operations used to make etcd run some code ("stimuli"), the places in the code that were
    reached and tried ("sites"), and the interruptions aimed at them ("actions").
    """
    played = {name: known for name, known in table.stimuli.items() if known.complete or known.sites}
    reached = {site for known in played.values() for sites in known.sites.values() for site in sites}
    tried = {name.split()[1] for name, tries in table.tries.items() if tries >= 1}
    return {
        "stimuli": len({name.split()[1] for name in played}),
        "sites reached": len(reached),
        "sites tried": len(reached & tried),
        "aimed actions": table.aimed,
    }


def _unrecorded(outcome: Outcome, hunt: Path) -> RunSummary:
    """Summarises a run that the harness could not carry out, or whose cluster did not start."""
    plan = outcome.plan.redacted()
    path = outcome.directory or hunt / f"seed {plan.seed}"
    state, about = (
        (FAILED, outcome.failed) if outcome.failed else (outcome.verdict.value, "; ".join(outcome.reasons))
    )
    return RunSummary(path, state, about, "", plan.target, plan.workload, plan.faults, plan.seed)


def _counted(outcome: Outcome, summary: RunSummary) -> RunSummary:
    """Returns the run's summary, marked invalid if the run hit a known bug and its plan counts those as
    failures (`strict`).

    This is needed because a bug search (hunt) checks every run with known bugs tolerated, in order to
    identify them by name.
    """
    known = [str(each) for each in outcome.symptoms if each.known]
    if not (outcome.plan.strict and known) or outcome.verdict is Verdict.INVALID:
        return summary
    return replace(summary, state=Verdict.INVALID.value, about=", ".join(known))
