"""The run directory: everything about one run, complete enough to be judged again elsewhere.

    plan.json       what was to happen, and the command that repeats it; `state` tells how far it got
    history.jsonl   what clients asked and were told, a line for each call and each message of a stream, in
                    the order in which they ended (`gauntlet.checkers.history`)
    faults.jsonl    one fault a line: when, on whom, and the evidence that it bit
    leaders.jsonl   who led when, and when several said that they lead
    members.json    what became of the members: versions, who ended by itself, their hashes at the end; and
                    the machine: cores, load, and the wall-clock time of second 0
    members/        logs of the members, where we ran them; their data too, where the run was not valid; of
                    simulated ones also what the seed chose and the digest of all that happened
    certificate.jsonl   the evidence for the checks of the history (`gauntlet.checkers.certificates`)
    results.json    the verdict; report.html shows it

`state` goes from running to one of
    complete        everything that was planned happened
    interrupted     stopped early, the history is whole up to that moment
    failed          the harness could not go on; `error` says why; nobody judges such a run
plan.json, members.json and results.json are replaced in one step, so none of them is ever half there.
Each has a `format_version`; that of plan.json is the directory's.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path
from typing import Any, TextIO

from gauntlet.harness.errors import HarnessError
from gauntlet.harness.records import earlier
from gauntlet.harness.records.formats import FIELD, RUN_FORMAT, Format, FormatError

RUNS = Path("gauntlet-runs")  # where runs go that are not told where
SIMULATION = "simulation.json"
RUNNING, COMPLETE, INTERRUPTED, FAILED = "running", "complete", "interrupted", "failed"


class RunDirectoryError(HarnessError):
    """A directory that is not a whole run, said in one line."""


class RunFormatError(RunDirectoryError, FormatError):
    """A run that a later release wrote."""


@dataclass(frozen=True, slots=True)
class _Entry:
    name: str

    def __get__(self, run: RunDirectory | None, _owner: type) -> Path:
        return Path(run.path if run else "", self.name)


@dataclass(frozen=True, slots=True)
class RunDirectory:
    """Reads and writes plain JSON values; `schema` gives them types."""

    path: Path

    plan_file = _Entry("plan.json")
    history_file = _Entry("history.jsonl")
    faults_file = _Entry("faults.jsonl")
    leaders_file = _Entry("leaders.jsonl")
    members_file = _Entry("members.json")
    watches_file = _Entry(earlier.WATCHES)
    certificate_file = _Entry("certificate.jsonl")
    crash_file = _Entry("traceback.txt")
    results_file = _Entry("results.json")
    report_file = _Entry("report.html")
    simulation_file = _Entry(f"members/{SIMULATION}")
    members = _Entry("members")

    @classmethod
    def create(cls, path: Path) -> RunDirectory:
        """A new directory; RunDirectoryError where there is something already."""
        try:
            if path.is_symlink() or path.exists():
                if not path.is_dir():
                    raise RunDirectoryError(f"{path} exists and is not a directory")
                if any(path.iterdir()):
                    raise RunDirectoryError(f"{path} exists and is not empty")
            path.mkdir(parents=True, exist_ok=True)
            run = cls(path.resolve())
            run.members.mkdir()
        except OSError as error:
            raise RunDirectoryError(f"cannot make the run directory {path}: {error.strerror}") from error
        return run

    @classmethod
    def open(cls, path: Path) -> RunDirectory:
        """A complete or interrupted run; RunDirectoryError says what is missing."""
        run = cls(path.resolve())
        try:
            if not path.is_dir():
                why = "is not a directory" if path.exists() else "does not exist"
                raise RunDirectoryError(f"{path} {why}")
            has_plan, has_history = run.plan_file.is_file(), run.history_file.is_file()
        except OSError as error:
            raise RunDirectoryError(f"cannot read {path}: {error.strerror}") from error
        if not has_plan:
            raise RunDirectoryError(f"{path} is not a run directory: it has no {run.plan_file.name}")
        plan = run.read_plan()
        state = plan.get("state")
        if state == FAILED:
            raise RunDirectoryError(f"{path} holds a run that failed: {plan.get('error', 'no reason given')}")
        if state not in (COMPLETE, INTERRUPTED):
            raise RunDirectoryError(f"{path} holds a run that has not ended (state {state!r})")
        if not has_history:
            raise RunDirectoryError(f"{path} is not a whole run: it has no {run.history_file.name}")
        return run

    def read_plan(self) -> dict[str, Any]:
        stored = _read(self.plan_file)
        return earlier.plan(stored) if earlier.is_plan(stored) else stored

    def is_format_1(self) -> bool:
        return self.plan_file.exists() and earlier.is_plan(_read(self.plan_file))

    def write_plan(self, plan: Mapping[str, Any]) -> None:
        _replace(self.plan_file, plan)

    def update_plan(self, **changes: Any) -> None:
        self.write_plan({**self.read_plan(), **changes})

    def count_lines(self) -> dict[str, int]:
        """Of the files that grow during a run, by their relative paths. The plan has them as `lines`."""
        counts = {}
        for path in (
            self.history_file,
            self.faults_file,
            self.leaders_file,
            *sorted(self.members.glob("*.log")),
        ):
            with suppress(FileNotFoundError), path.open(encoding="latin-1") as lines:
                counts[path.relative_to(self.path).as_posix()] = sum(
                    1 for line in lines if not line.isspace()
                )
        return counts

    def missing_lines(self) -> str:
        """Which file has lost lines since the run ended, in a sentence; empty if none has."""
        plan, now = self.read_plan(), self.count_lines()
        for name, lines in plan.get("lines", {}).items():
            if now.get(name, 0) < lines:
                return f"{name} has {now.get(name, 0):,} of the {lines:,} lines that the run wrote"
        planned = plan.get("state") == COMPLETE and (plan.get("schedule") or {}).get("phases")
        return f"{self.faults_file.name} is missing" if planned and not self.faults_file.exists() else ""

    def read_members(self) -> dict[str, Any]:
        """What became of the members; empty for a run that never came so far."""
        return _read(self.members_file) if self.members_file.exists() else {}

    def write_members(self, members: Mapping[str, Any]) -> None:
        _replace(self.members_file, members)

    def read_results(self) -> dict[str, Any]:
        return _read(self.results_file)

    def write_results(self, results: Mapping[str, Any]) -> None:
        """Results of format 1 are kept beside the new ones. RunFormatError for those of a later release."""
        try:
            before = self.read_results()
        except RunFormatError:
            raise
        except RunDirectoryError:  # missing or broken: nothing to keep
            before = {}
        if before and FIELD not in before and self.is_format_1():
            write_lines(self.path / earlier.KEPT_RESULTS, [self.results_file.read_text(encoding="utf-8")])
        _replace(self.results_file, results)

    def check_certificate(self, known: Format) -> None:
        """RunFormatError for one of a later release. One that is missing or broken may be replaced."""
        try:
            first = next(read_lines(self.certificate_file), {})
        except RunDirectoryError:
            return
        known.check(first, self.certificate_file, RunFormatError)

    def write_certificate(self, lines: Iterable[Mapping[str, Any]]) -> None:
        write_lines(self.certificate_file, (_encode(line) + "\n" for line in lines))

    def faults(self) -> list[dict[str, Any]]:
        """Each with its ``words`` for people."""
        if not self.faults_file.exists():
            return []
        return list(map(earlier.fault, read_lines(self.faults_file)))

    def leaders(self, type: str = "leader") -> list[dict[str, Any]]:
        """The records of one type, `leader` or `rivals`; none where nobody looked."""
        records = read_lines(self.leaders_file) if self.leaders_file.exists() else ()
        return [each for each in records if each.get("type", "leader") == type]

    def rivals(self) -> list[dict[str, Any]]:
        """Each time that several members said they lead."""
        found = self.leaders("rivals")
        for each in found:
            terms = each.get("terms")
            numbers = [each.get("at_ns"), *terms.values()] if isinstance(terms, dict) else []
            if len(numbers) < 3 or not all(isinstance(number, int) for number in numbers):
                raise RunDirectoryError(f"{self.leaders_file}: no time and two terms in {json.dumps(each)}")
        return found

    def leader_changes(self) -> list[int] | None:
        """When a leader was first seen, in ns; None where nobody looked."""
        if not self.leaders_file.exists():
            return None
        led = [each for each in self.leaders() if each.get("member") and isinstance(each.get("at_ns"), int)]
        return [
            next(same)["at_ns"] for _, same in groupby(led, lambda each: (each["member"], each.get("term")))
        ]


def read_lines(path: Path) -> Iterator[dict[str, Any]]:
    """The objects of a JSON-lines file; RunDirectoryError names the first broken line by its number."""
    from porcupine import files, jsonl  # too slow to load for --help

    with reading(path):
        yield from (dict(record) for _, record in jsonl.read_records(files.read_lines(path)))


@contextmanager
def reading(path: Path) -> Iterator[None]:
    """What is wrong with the file becomes a RunDirectoryError that names it."""
    try:
        yield
    except OSError as error:
        raise RunDirectoryError(f"cannot read {path}: {error.strerror}") from error
    except json.JSONDecodeError as error:
        raise RunDirectoryError(f"{path} is not JSON: {error}") from error
    except ValueError as error:
        raise RunDirectoryError(f"{path}: {error}") from error


_encode = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode


class LineWriter:
    """Appends JSON objects, one a line. `close` returns when they are on the disk."""

    def __init__(self, path: Path) -> None:
        self._file: TextIO = path.open("a", encoding="utf-8", buffering=1 << 16)

    def write(self, value: Mapping[str, Any]) -> None:
        self._file.write(_encode(value) + "\n")

    def flush(self) -> None:
        self._file.flush()

    def close(self) -> None:
        """Safe to call twice."""
        if not self._file.closed:
            self._file.flush()
            os.fsync(self._file.fileno())
            self._file.close()


def _read(path: Path) -> dict[str, Any]:
    from porcupine.files import read_document

    with reading(path):
        value = read_document(path, json.loads)
    if not isinstance(value, dict):
        raise RunDirectoryError(f"{path} is not a JSON object")
    RUN_FORMAT.check(value, path, RunFormatError)
    return value


def _replace(path: Path, value: Mapping[str, Any]) -> None:
    write_lines(path, (json.dumps({**RUN_FORMAT.stamped(value), **value}, indent=2), "\n"))


def write_lines(path: Path, lines: Iterable[str]) -> None:
    """In one step: the file is never half there."""
    partial = path.with_name(path.name + ".partial")
    try:
        with partial.open("w", encoding="utf-8") as file:
            file.writelines(lines)
            file.flush()
            os.fsync(file.fileno())
        partial.replace(path)
    except OSError as error:
        raise RunDirectoryError(f"cannot write {path}: {error.strerror}") from error
