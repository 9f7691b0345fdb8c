"""The run directory: everything about one run, complete enough to be judged again elsewhere.

    plan.json       what was to happen, and the command that repeats it; `state` tells how far it got
    history.jsonl   the requests and their responses, a line for each call and each message of a stream, in
                    the order in which they ended (`gauntlet.checkers.history`)
    faults.jsonl    one fault a line: when, on which members, and the evidence that it took effect
    sharp.jsonl     one sharp phase a line, with the fields of a fault; only if the run had any
    leaders.jsonl   which member was the leader when, and when several claimed to be
    members.json    the members' versions, which of them exited by themselves, their final hashes; and
                    the machine: cores, load, and the wall-clock time of second 0
    members/        logs of the members, where we ran them; their data too, where the run was not valid; of
                    simulated ones also what the seed chose and the digest of all that happened
    certificate.jsonl   the evidence for the checks of the history (`gauntlet.checkers.certificates`)
    results.json    the verdict; report.html shows it
    checkpoint.json while it runs: what the run would leave if it were interrupted now

A long run has `epochs` in its plan: how many have begun. Then epochs/0001, epochs/0002 ... are run
directories of their own, with history.jsonl.gz, and it has no history file itself: its readers
join those of the epochs.

`state` goes from running to one of
    complete        everything that was planned happened
    interrupted     stopped early, the history is whole up to that moment
    failed          the harness could not go on; `error` says why. Such a run is judged, as far as it goes,
                    only if members.json has an `error` too: an exception that left the history whole
A run that was killed, or hit a full disk, keeps its checkpoint, and is read as if interrupted there.
plan.json, members.json and results.json are replaced atomically, so none of them is ever partly written.
Each has a `format_version`; that of plan.json is the directory's.
"""

from __future__ import annotations

import gzip
import json
import os
import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import groupby
from pathlib import Path
from stat import S_ISDIR, S_ISREG
from typing import Any

from gauntlet.harness.errors import HarnessError
from gauntlet.harness.records import earlier_releases
from gauntlet.harness.records.format_versions import FIELD, LONG_RUN_FORMAT, RUN_FORMAT, Format, FormatError
from gauntlet.harness.records.json_lines import COMPRESSED, encode, first_lines
from gauntlet.harness.records.json_lines import LineWriter as LineWriter

RUNS = Path("gauntlet-runs")  # where runs go that are not told where
SIMULATION = "simulation.json"
EPOCHS = "epochs"
EPOCH_OF = "epoch_of"  # in the plan of an epoch: when its run started, and its number
SPOILED_BY = "spoiled_by"  # likewise: the known bugs that an earlier epoch met on its cluster
TEST_COMMAND = "test_command"  # in the plan of a run under pytest: the command that repeats its test
TEST_FAILURE = "test_failure"  # in the plan of a scenario: why its test failed, if not for this verdict
CARRIED = "carried"  # in a line that an epoch has only for its checks, since it is another's own
_MOST_EPOCHS = 10_000_000
RUNNING, COMPLETE, INTERRUPTED, FAILED = "running", "complete", "interrupted", "failed"


class RunDirectoryError(HarnessError):
    """Raised, with a one-line message, when a run directory is incomplete or cannot be read or written."""


class RunFormatError(RunDirectoryError, FormatError):
    """Raised for a run that a later Gauntlet release wrote in a format that this one cannot read."""


@dataclass(frozen=True, slots=True)
class _Entry:
    name: str

    def __get__(self, run: RunDirectory | None, _owner: type) -> Path:
        return Path(run.path if run else "", self.name)


class _MaybeCompressed(_Entry):
    def __get__(self, run: RunDirectory | None, owner: type) -> Path:
        plain = super().__get__(run, owner)
        compressed = plain.with_name(plain.name + COMPRESSED)
        return compressed if run and not plain.exists() and compressed.exists() else plain


@dataclass(frozen=True, slots=True)
class RunDirectory:
    """The directory with the files of one run.

    Its methods read and write plain JSON values. schema.py defines the typed records for them.
    """

    path: Path

    plan_file = _Entry("plan.json")
    history_file = _MaybeCompressed("history.jsonl")
    checkpoint_file = _Entry("checkpoint.json")
    faults_file = _Entry("faults.jsonl")
    sharp_phases_file = _Entry("sharp.jsonl")
    leaders_file = _Entry("leaders.jsonl")
    members_file = _Entry("members.json")
    watches_file = _Entry(earlier_releases.WATCHES)
    certificate_file = _Entry("certificate.jsonl")
    crash_file = _Entry("traceback.txt")
    results_file = _Entry("results.json")
    report_file = _Entry("report.html")
    simulation_file = _Entry(f"members/{SIMULATION}")
    members = _Entry("members")

    @classmethod
    def create(cls, path: Path) -> RunDirectory:
        """Creates a run directory. Raises RunDirectoryError if the path exists and is not an empty
        directory.
        """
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
        """Opens an existing run directory. Raises RunDirectoryError with the reason if the run cannot be
        checked.
        """
        run = cls(path.resolve())
        try:
            if not S_ISDIR(path.stat().st_mode):  # since Python 3.14, is_dir hides every error
                raise RunDirectoryError(f"{path} is not a directory")
            has_plan, has_history = run.plan_file.is_file(), run.history_file.is_file()
        except FileNotFoundError, NotADirectoryError:
            raise RunDirectoryError(f"{path} does not exist") from None
        except OSError as error:
            raise RunDirectoryError(f"cannot read {path}: {error.strerror}") from error
        if not (has_plan or run.plan_file.is_dir()):  # reading says what is wrong with a directory
            raise RunDirectoryError(f"{path} is not a run directory: it has no {run.plan_file.name}")
        plan = run.read_plan()
        state = plan.get("state")
        if state == RUNNING and run._is_held():
            raise RunDirectoryError(f"{path} holds a run that is still going on")
        if run.checkpoint() or (EPOCHS in plan and run.epochs()):
            return run
        if state == FAILED and has_history and run.read_members().get("error"):
            return run
        if state == FAILED:
            raise RunDirectoryError(f"{path} holds a run that failed: {plan.get('error', 'no reason given')}")
        if state not in (COMPLETE, INTERRUPTED):
            raise RunDirectoryError(
                f"{path} holds a run that has not ended (state {state!r}), and has no checkpoint"
            )
        if not has_history:
            raise RunDirectoryError(f"{path} is not a whole run: it has no {run.history_file.name}")
        return run

    @contextmanager
    def held(self) -> Iterator[None]:
        """Locks the directory while a run writes to it. The operating system releases the lock if the process
        is killed.
        """
        import fcntl  # Windows lacks it, and must be able to import this module.

        folder = os.open(self.path, os.O_RDONLY)
        try:
            with suppress(OSError):  # not every file system has locks
                fcntl.flock(folder, fcntl.LOCK_EX | fcntl.LOCK_NB)
            yield
        finally:
            os.close(folder)

    def _is_held(self) -> bool:
        import fcntl  # Windows lacks it, and must be able to import this module.

        folder = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.flock(folder, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except OSError as error:
            return isinstance(error, BlockingIOError)
        finally:
            os.close(folder)
        return False

    @property
    def has_begun(self) -> bool:
        """Whether the run has begun to record its history."""
        return self.history_file.exists() or self.epoch(1).history_file.exists()

    @property
    def is_long(self) -> bool:
        return EPOCHS in self.read_plan()

    def epoch(self, number: int) -> RunDirectory:
        return RunDirectory(self.path / EPOCHS / f"{number:04}")

    def epochs(self) -> list[RunDirectory]:
        """Returns the directories of a long run's epochs, without the last if it broke off before it could be
        checked.
        """
        plan = self.read_plan()
        if type(count := plan.get(EPOCHS, 0)) is not int or not 0 <= count <= _MOST_EPOCHS:
            raise RunDirectoryError(f"{self.plan_file}: {EPOCHS} is {count!r}, not a count")
        epochs = [self.epoch(number) for number in range(1, count + 1)]
        if epochs and plan.get("state") != COMPLETE and not epochs[-1]._can_be_checked():
            epochs.pop()
        return epochs

    def _can_be_checked(self) -> bool:
        if not (self.plan_file.exists() and self.history_file.exists()):
            return False
        return self.read_plan().get("state") in (COMPLETE, INTERRUPTED) or self.checkpoint_file.exists()

    def checkpoint(self) -> dict[str, Any]:
        """Returns the last checkpoint of a run that did not end cleanly, or {} if it did or has no
        checkpoint.
        """
        if not self.checkpoint_file.exists() or self.read_plan().get("state") not in (RUNNING, FAILED):
            return {}
        found = _read(self.checkpoint_file)
        sizes, unwritten = found.get("bytes"), found.get("unwritten")
        if not (
            isinstance(found.get("members"), dict)
            and isinstance(sizes, dict)
            and all(type(size) is int and size >= 0 for size in sizes.values())
            and isinstance(unwritten, dict)
            and all(isinstance(lines, list) for lines in unwritten.values())
        ):
            raise RunDirectoryError(f"{self.checkpoint_file} is damaged")
        return found

    def write_checkpoint(self, members: Mapping[str, Any], unwritten: Mapping[Path, Sequence[Any]]) -> None:
        """Saves a checkpoint up to which the run can be checked if it is killed.

        `unwritten` maps each growing file, which must have been flushed, to the lines that it still lacks.
        """
        checkpoint = {
            "members": members,
            "bytes": {path.name: path.stat().st_size for path in unwritten if path.exists()},
            "unwritten": {path.name: lines for path, lines in unwritten.items()},
        }
        partial = self.checkpoint_file.with_suffix(".partial")
        partial.write_text(encode(RUN_FORMAT.stamped(checkpoint)), encoding="utf-8")  # a sync would stall
        partial.replace(self.checkpoint_file)

    def text_of(self, path: Path) -> Iterator[str]:
        """Yields the lines of one of the run's JSON-lines files, up to the checkpoint if the run did not end
        cleanly.

        Call it within `reading`, which converts its errors.
        """
        from porcupine import files  # too slow to load for --help

        if path == self.history_file and self.epoch(1).plan_file.exists():
            yield from self._whole_history()
            return
        if not (checkpoint := self.checkpoint()):
            yield from files.read_lines(path)
            return
        if size := checkpoint["bytes"].get(path.name):
            yield from first_lines(path, size)
        yield from map(encode, checkpoint["unwritten"].get(path.name, ()))

    def has_whole_history(self) -> bool:
        """Returns whether the epochs of a long run can be joined into one history.

        They cannot if they had several clusters, or each a clock of its own, as in runs that release 820defb
        wrote.
        """
        return all("border" in epoch.read_members() for epoch in self.epochs()[:-1])

    def _whole_history(self) -> Iterator[str]:
        """Yields the lines of a long run's history, as if it had been recorded without epochs."""
        epochs, carried = self.epochs(), f',"{CARRIED}":true'
        if not self.has_whole_history():
            raise RunDirectoryError(f"{self.path} has no single history: name an epoch, as {epochs[0].path}")
        for epoch in epochs:
            yield from (line for line in epoch.text_of(epoch.history_file) if carried not in line)

    def _records(self, path: Path) -> list[dict[str, Any]]:
        from porcupine.jsonl import read_records

        if not path.exists():
            return []
        with reading(path):
            return [dict(record) for _, record in read_records(self.text_of(path))]

    def _whole(self, path: Path) -> list[dict[str, Any]]:
        """Returns the records of a JSON-lines file.

        For a long run, these are the records of all epochs, with times that count from the start of the
        first.
        """
        if not (self.epoch(1).plan_file.exists() and self.is_long):
            return self._records(path)
        records: list[dict[str, Any]] = []
        begin = None
        for epoch in self.epochs():
            at = epoch.read_members().get("machine", {}).get("begin", {}).get("at")
            if at is not None:
                begin = begin or datetime.fromisoformat(at)
                shift = (datetime.fromisoformat(at) - begin) // timedelta(microseconds=1) * 1000
                own = (each for each in epoch._records(epoch.path / path.name) if CARRIED not in each)
                records += (_later(each, shift) for each in own)
        return records

    def read_plan(self) -> dict[str, Any]:
        stored = _read(self.plan_file)
        return earlier_releases.plan(stored) if earlier_releases.is_plan(stored) else stored

    def is_format_1(self) -> bool:
        return self.plan_file.exists() and earlier_releases.is_plan(_read(self.plan_file))

    def write_plan(self, plan: Mapping[str, Any]) -> None:
        _replace(self.plan_file, plan)

    def update_plan(self, **changes: Any) -> None:
        self.write_plan({**self.read_plan(), **changes})

    def count_lines(self, of_history: int | None = None) -> dict[str, int]:
        """Returns the number of lines in each file that grows during a run, by relative path.

        plan.json stores these counts as `lines`, so that lost lines can be detected later. `of_history` is
        the history file's count, if the caller already knows it.
        """
        counts = {}
        for path in (
            self.history_file,
            self.faults_file,
            self.leaders_file,
            *sorted(self.members.glob("*.log")),
        ):
            name = path.relative_to(self.path).as_posix().removesuffix(COMPRESSED)
            if of_history is not None and path == self.history_file:
                counts[name] = of_history
                continue
            with (
                suppress(FileNotFoundError, EOFError, zlib.error, gzip.BadGzipFile),
                (gzip.open if path.suffix == COMPRESSED else open)(path, "rt", encoding="latin-1") as lines,
            ):
                counts[name] = sum(1 for line in lines if not line.isspace())
        return counts

    def missing_lines(self) -> str:
        """Returns a message that names a file which has lost lines since the run ended, or "" if none has."""
        if self.checkpoint():  # which says how long its files are
            return ""
        plan, now = self.read_plan(), self.count_lines()
        if EPOCHS in plan:
            return next(filter(None, (each.missing_lines() for each in self.epochs())), "")
        for name, lines in plan.get("lines", {}).items():
            if now.get(name, 0) < lines:
                return f"{name} has {now.get(name, 0):,} of the {lines:,} lines that the run wrote"
        planned = plan.get("state") == COMPLETE and (plan.get("schedule") or {}).get("phases")
        return f"{self.faults_file.name} is missing" if planned and not self.faults_file.exists() else ""

    def read_members(self) -> dict[str, Any]:
        """Returns the contents of members.json, or {} if the run ended before it recorded any."""
        if checkpoint := self.checkpoint():
            return dict(checkpoint["members"])
        return _read(self.members_file) if self.members_file.exists() else {}

    def write_members(self, members: Mapping[str, Any]) -> None:
        _replace(self.members_file, members)

    def read_results(self) -> dict[str, Any]:
        return _read(self.results_file)

    def write_results(self, results: Mapping[str, Any]) -> None:
        """Writes results.json. Existing results of format 1 are kept in a file beside it.

        Raises RunFormatError if a later release wrote the existing results.
        """
        try:
            before = self.read_results()
        except RunFormatError:
            raise
        except RunDirectoryError:  # missing or broken: nothing to keep
            before = {}
        if before and FIELD not in before and self.is_format_1():
            write_lines(
                self.path / earlier_releases.KEPT_RESULTS, [self.results_file.read_text(encoding="utf-8")]
            )
        _replace(self.results_file, results)

    def check_certificate(self, known: Format) -> None:
        """Raises RunFormatError if the file with the evidence for the run's verdict (its certificate) comes
        from a later release, in a format newer than `known`.

        A missing or broken certificate is no error, since it may be replaced.
        """
        try:
            first = next(read_lines(self.certificate_file), {})
        except RunDirectoryError:
            return
        known.check(first, self.certificate_file, RunFormatError)

    def write_certificate(self, lines: Iterable[Mapping[str, Any]]) -> None:
        write_lines(self.certificate_file, (encode(line) + "\n" for line in lines))

    def faults(self) -> list[dict[str, Any]]:
        """Returns the records of the run's faults, each with a readable description in `words`."""
        records = self._whole(self.faults_file)
        return [
            earlier_releases.fault(record)
            for record in records
            if not earlier_releases.is_sharp_phase(record)
        ]

    def sharp_phases(self) -> list[dict[str, Any]]:
        """Returns the records of the moments when the workloads paused and one member was slowed slightly, to
        expose short races. The delays of these "sharp phases" are too slight to count as faults.
        """
        if records := self._whole(self.sharp_phases_file):
            return records
        among_faults = filter(earlier_releases.is_sharp_phase, self._whole(self.faults_file))
        return [record for record in among_faults if CARRIED not in record]

    def leaders(self, type: str = "leader") -> list[dict[str, Any]]:
        """Returns the records in leaders.jsonl of one type: `leader`, `rivals` or `stall`.

        The list is empty if the run did not monitor the leader.
        """
        return [each for each in self._whole(self.leaders_file) if each.get("type", "leader") == type]

    def rivals(self) -> list[dict[str, Any]]:
        """Returns a record for each time that several members claimed to be the leader."""
        found = self.leaders("rivals")
        for each in found:
            terms = each.get("terms")
            numbers = [each.get("at_ns"), *terms.values()] if isinstance(terms, dict) else []
            if len(numbers) < 3 or not all(isinstance(number, int) for number in numbers):
                raise RunDirectoryError(f"{self.leaders_file}: no time and two terms in {json.dumps(each)}")
        return found

    def leader_changes(self) -> list[int] | None:
        """Returns when each new leader or term was first seen, in ns, or None if the run did not monitor the
        leader.
        """
        if not (self.leaders_file.exists() or self.epoch(1).leaders_file.exists()):
            return None
        led = [each for each in self.leaders() if each.get("member") and isinstance(each.get("at_ns"), int)]
        return [
            next(same)["at_ns"] for _, same in groupby(led, lambda each: (each["member"], each.get("term")))
        ]


def _later(record: Mapping[str, Any], ns: int) -> dict[str, Any]:
    moved: dict[str, Any] = {
        name: at + ns for name, at in record.items() if name.endswith("_ns") and type(at) is int
    }
    if spans := record.get("spans"):
        moved["spans"] = {member: [at and at + ns for at in span] for member, span in spans.items()}
    if stops := record.get("stops"):
        moved["stops"] = [_later(stop, ns) for stop in stops]
    return {**record, **moved}


def read_lines(path: Path) -> Iterator[dict[str, Any]]:
    """Yields the objects of a JSON-lines file. Raises RunDirectoryError with the number of the first broken
    line.
    """
    from porcupine import files, jsonl  # too slow to load for --help

    with reading(path):
        run = RunDirectory(path.parent)
        lines = (
            run.text_of(path) if path == run.history_file and not path.exists() else files.read_lines(path)
        )
        yield from (dict(record) for _, record in jsonl.read_records(lines))


@contextmanager
def reading(path: Path) -> Iterator[None]:
    """Converts errors in reading or parsing the file into a RunDirectoryError that names the file."""
    try:
        yield
    except OSError as error:
        raise RunDirectoryError(f"cannot read {path}: {error.strerror}") from error
    except json.JSONDecodeError as error:
        raise RunDirectoryError(f"{path} is not JSON: {error}") from error
    except ValueError as error:
        raise RunDirectoryError(f"{path}: {error}") from error


def _read(path: Path) -> dict[str, Any]:
    with reading(path):
        value = _parsed(path)
    if not isinstance(value, dict):
        raise RunDirectoryError(f"{path} is not a JSON object")
    (LONG_RUN_FORMAT if path.name == RunDirectory.plan_file.name else RUN_FORMAT).check(
        value, path, RunFormatError
    )
    return value


def _parsed(path: Path) -> object:
    """Parses a JSON file. One that is as Gauntlet wrote it takes a quick way, since it is read many times."""
    import msgspec  # these are too slow to load for --help
    from porcupine.files import MIB, check_depth, read_document

    status = path.stat()
    if S_ISREG(status.st_mode) and status.st_size <= MIB:
        with suppress(ValueError, RecursionError):  # the usual way accepts more, and explains the rest
            value = msgspec.json.decode(path.read_bytes())
            check_depth(value)
            return value
    return read_document(path, json.loads)


def _replace(path: Path, value: Mapping[str, Any]) -> None:
    write_lines(path, (json.dumps({**RUN_FORMAT.stamped(value), **value}, indent=2), "\n"))


def write_lines(path: Path, lines: Iterable[str]) -> None:
    """Writes the lines to the file atomically, so that a reader never sees a partial file."""
    partial = path.with_name(path.name + ".partial")
    try:
        with partial.open("w", encoding="utf-8") as file:
            file.writelines(lines)
            file.flush()
            os.fsync(file.fileno())
        partial.replace(path)
    except OSError as error:
        raise RunDirectoryError(f"cannot write {path}: {error.strerror}") from error
