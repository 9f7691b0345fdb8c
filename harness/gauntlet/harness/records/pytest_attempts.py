"""The record of one attempt at a pytest test (pytest.json), which is stored in the test's folder beside or
above its runs.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
from gauntlet.harness.errors import counted, printable
from gauntlet.harness.records.format_versions import Format, FormatError
from gauntlet.harness.records.run_listing import BROKEN, RunSummary, oldest_first
from gauntlet.harness.records.rundir import RunDirectory, write_lines

FILE: Final = "pytest.json"
PAGE: Final = "test.html"
PASSED: Final = "passed"
FAILED: Final = "failed"
TEST_FORMAT: Final = Format("test", 1)
_BY_GRAVITY: Final = ("invalid", FAILED, "unknown")


class Step(msgspec.Struct, omit_defaults=True):
    """A step that a scenario test took, with its time in the run. `faults` are the faults that were active
    then.
    """

    at_ns: int
    text: str
    member: str = ""
    caller: str = ""  # a named client, or a fault
    role: str = ""
    faults: str = ""
    times: int = 1  # in a row

    @property
    def asked(self) -> str:
        return f"{self.member} ({self.role})" if self.member else ""

    @property
    def words(self) -> str:
        times = f"{self.times} times " if self.times > 1 else ""
        return f"{self.caller}: {times}{self.text}" if self.caller else f"{times}{self.text}"


class RecordedTest(msgspec.Struct):
    """The saved record of one attempt at a pytest test. Paths are relative to the test's folder."""

    test: str
    outcome: str  # passed, failed, skipped, xfailed or interrupted
    failure: str = ""  # the message of what it raised
    failed_at: str = ""  # as `at test_x.py:12`
    failed_for_verdict: bool = False
    crash: str = ""  # of a member, which no run has reported
    command: str = ""
    seed: int = 0
    tested: str = ""  # the target with its version and any mutant
    started: str = ""  # ISO 8601, UTC
    runs: list[str] = msgspec.field(default_factory=list)
    logs: str = ""  # the folder of its cluster's members, if it had a running cluster
    main_page: str = PAGE  # the one to open first
    steps: list[Step] = msgspec.field(default_factory=list)  # the last of its scenario, if it failed

    def write(self, folder: Path) -> None:
        """Writes the record to pytest.json in the folder. Raises RunDirectoryError if that fails."""
        stamped = TEST_FORMAT.stamped(msgspec.to_builtins(self))
        write_lines(folder / FILE, [msgspec.json.format(msgspec.json.encode(stamped)).decode(), "\n"])

    def state(self, runs: Sequence[RunSummary]) -> str:
        """Returns the test's overall result as one word, from its outcome and its runs' verdicts.

        A test that has failed is never `valid`.
        """
        states = {run.state for run in runs}
        if self.crash:
            states.add("invalid")
        if self.outcome == FAILED and not (self.failed_for_verdict and "unknown" in states):
            states.add(FAILED)
        grave = next((state for state in _BY_GRAVITY if state in states), None)
        return grave or ("valid" if states == {"valid"} and self.outcome == PASSED else self.outcome)

    def headline(self, runs: Sequence[RunSummary]) -> str:
        """Returns a one-line explanation of the test's overall result (`state`), or "" if there is none."""
        state = self.state(runs)
        of_runs = next((run.about for run in runs if run.state == state and run.about), "")
        text = self.crash or (self.failure if state == FAILED else of_runs or self.failure)
        return printable(text.partition("\n")[0])


class Listing(NamedTuple):
    """The runs and test attempts below a folder, split into current and superseded ones, each oldest first.

    `current` has the newest attempt at each test, and every run that belongs to no test. `earlier` has the
    attempts that a newer one has superseded.
    """

    current: list[RunSummary]
    earlier: list[RunSummary]


def by_test(folder: Path, runs: Sequence[RunSummary]) -> Listing:
    """Groups the runs below the folder by pytest test, so that each attempt at a test has a single summary.

    An attempt without any run gets a summary too. An attempt supersedes only those in the same folder, so the
    results of several CI jobs can be listed side by side.
    """
    others = {run.path.resolve(): run for run in runs}
    attempts: dict[tuple[Path, str], list[RunSummary]] = defaultdict(list)
    current, earlier = [], []
    for home in _folders_of_tests(folder):
        try:
            record = _read(home / FILE)
        except (OSError, FormatError, msgspec.DecodeError) as error:
            current.append(RunSummary(home, BROKEN, printable(f"cannot read {FILE}: {error}")))
            continue
        paths = ((home / run).resolve() for run in record.runs)
        own = [others.pop(path) for path in paths if path in others]
        attempts[home.parent, record.test].append(_summary(home, record, own))
    for of_one_test in attempts.values():
        *superseded, newest = oldest_first(of_one_test)
        current.append(newest)
        earlier += superseded
    return Listing(oldest_first([*others.values(), *current]), oldest_first(earlier))


def _folders_of_tests(folder: Path) -> Iterator[Path]:
    for path, folders, files in os.walk(folder):
        if FILE in files:
            yield Path(path)
        if FILE in files or RunDirectory.plan_file.name in files:
            folders.clear()


def _read(path: Path) -> RecordedTest:
    stored = msgspec.json.decode(path.read_bytes().removeprefix(b"\xef\xbb\xbf"), type=dict)
    TEST_FORMAT.check(stored, path)
    return msgspec.convert(stored, RecordedTest)


def _summary(home: Path, record: RecordedTest, runs: Sequence[RunSummary]) -> RunSummary:
    if len(runs) == 1:
        (summary,) = runs
    else:
        summary = RunSummary(
            home,
            "",
            started=record.started,
            workload=counted(len(runs), "run") if runs else "no run",
            faults=",".join(dict.fromkeys(name for run in runs for name in run.faults.split(","))),
            seed=record.seed,
            operations=sum(run.operations or 0 for run in runs) if runs else None,
            tested=printable(record.tested),
        )
    return replace(
        summary,
        path=Path(os.path.normpath(home / record.main_page)),
        state=record.state(runs),
        about=record.headline(runs),
        test=printable(record.test),
    )
