"""The check `logs`, which searches the members' logs for panics, fatal errors, data races, tracebacks, two
leaders in one term, and wrong or forgotten votes (raft_votes.py).

A member that is killed or stopped logs none of these. Some exits are expected:
- A member that a failpoint crashes logs the failpoint's panic.
- A joining member exits, and is restarted, if it contacts a lagging member that does not know it yet, or if
  no member responds.
- A member whose disk fails must log the error and exit.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator
from contextlib import nullcontext
from pathlib import Path
from typing import Final

from gauntlet.checkers.check import checker
from gauntlet.checkers.codes import Code
from gauntlet.checkers.guarantees import Finding, Tally
from gauntlet.checkers.history import Run
from gauntlet.checkers.verdict import CheckResult
from gauntlet.harness.analysis.raft_votes import Votes
from gauntlet.harness.targets.base import (
    DAMAGED,
    MENDED,
    NEW_SETTINGS,
    OPERATION_FAILED,
    POWER_LOST,
    PROCESS_ENDED,
    RESTORED,
    START_OVER,
)
from gauntlet.harness.targets.failpoints import PANIC
from gauntlet.harness.targets.local.rejected_join import with_rejections
from gauntlet.harness.text.crash_log import GO_CRASHES, LOGGED_CRASHES, STARTED

NAME: Final = "logs"
_HARNESS: Final = ("switchboard", "toxiproxy")  # whose logs lie among those of the members
_TRACEBACK: Final = "Traceback (most recent call last)"
_BAD: Final = re.compile(
    rf"{'|'.join(LOGGED_CRASHES)}|^(?:{'|'.join(GO_CRASHES)})|^\[signal SIG|WARNING: DATA RACE"
    rf'|(?:^|": ?"){re.escape(_TRACEBACK)}'
)
_UNINTENDED: Final = re.compile(r"runtime error: |^fatal error: |^\[signal SIG|WARNING: DATA RACE")
# The last of these is what a write gets that is under way when the disk is mended.
_DISK_FAILED: Final = re.compile("(?i)no space left on device|input/output error|function not implemented")
# Said by an etcd that is removed as it starts. Whether it had a reason to end, the check `members` asks.
_ON_ITS_WAY_OUT: Final = '"msg":"listener failed","error":"server is stopping"'
# A failpoint's panic in etcd's Raft loop stops the transport before it is printed (`raftNode.onStop`).
_TRANSPORT_STOPPED: Final = "panic: transport stopped"
LOST_RENAME: Final = re.compile(r"name lost \(\w+\.snap\.db to db\)")
_ROUTINE: Final = re.compile(r'\{"level": ?"(?:debug|info|warn)"')
_TIME: Final = '"ts":"'
_CUT: Final = "repaired WAL"
_LEADS: Final = re.compile(r"([0-9a-f]+) became leader at term (\d+)")
_FRAME: Final = re.compile(
    r"^\s*(?:File \"[^\"]*/([^\"/]+\.py)\", line \d+, in (\S+)|([\w./\-]+\.\(?\*?[\w.()*]+)\()"
)
_AFTER: Final = 60  # lines behind a bad one in which its stack stands
_FRAMES: Final = 4
_CATCHERS: Final = ("runtime.", "schedule.", "zap")  # frames of those who pass a panic on


@checker(
    NAME,
    "No member's log shows a panic, a fatal error, a data race, two leaders in a term or a wrong vote.",
    logs="no member panics, whatever it is asked",
    one_leader="a term has one leader",
    votes="a member keeps its term and its vote through a restart",
    candidates="a member votes only for a candidate whose log is at least as up to date as its own",
)
def check_logs(_run: Run, tally: Tally, folder: Path) -> CheckResult:
    leaders: dict[tuple[int, str], str] = {}  # restores before it, and term -> id
    votes = Votes()
    logs = sorted(folder.glob("*.log"))
    tally.saw("logs", len(logs))
    for log in logs:
        with log.open(encoding="utf-8", errors="replace") as lines:
            for finding in findings(log.stem, votes.read(log.stem, _elections(lines, leaders, tally))):
                if log.stem in _HARNESS:
                    tally.doubt("logs", f"a part of the harness failed, not the cluster: {finding.text}")
                else:
                    tally.fail(finding)
    votes.judge(tally, "votes")
    votes.judge_candidates(tally, "candidates")
    nothing = None if logs else "there are no members' logs to read"
    return tally.result(NAME, f"{len(logs)} logs", {}, nothing=nothing)


def _elections(lines: Iterable[str], leaders: dict[tuple[int, str], str], tally: Tally) -> Iterator[str]:
    """Yields the lines unchanged, while recording the leader of each term in `leaders`. Reports a violation
    if a term has two leaders.
    """
    restores = 0
    for line in lines:
        restores += RESTORED in line
        found = _LEADS.search(line) if "became leader" in line else None
        if found is not None:
            member, term = found.groups()
            tally.saw("one_leader")
            if leaders.setdefault((restores, term), member) != member:
                text = f"Both {leaders[restores, term]} and {member} became leader in term {term}."
                tally.fail(Finding("one_leader", Code.TWO_LEADERS_IN_TERM, text))
        yield line


def findings(member: str, lines: Iterable[str]) -> Iterator[Finding]:
    """Yields a finding for each panic, fatal error, data race or traceback in a member's log. The lines of a
    stack trace belong to the finding that precedes them.
    """
    last_timed = ""

    def noting_times() -> Iterator[str]:
        nonlocal last_timed
        for line in lines:
            if _TIME in line:
                last_timed = line
            yield line

    reading = _without_refusals(line for line, rejected in with_rejections(noting_times()) if not rejected)
    for line in reading:
        if not _BAD.search(line) or PANIC in line or _ON_ITS_WAY_OUT in line:
            continue
        logged = last_timed.partition(_TIME)[2].partition('"')[0]
        when = {"logged_at" if _TIME in line else "logged_after": logged} if logged else {}
        said, frames = _of_a_logged_traceback(line) or _of_a_crash(line, reading)
        if _DISK_FAILED.search(line) or _DISK_FAILED.search(said):
            continue
        if line.startswith(_TRANSPORT_STOPPED) and PANIC in said:
            continue
        frames = [each for each in frames if not each.startswith(_CATCHERS)][:_FRAMES]
        where = f" (in {' < '.join(frames)})" if frames else ""
        label = re.sub(r"0x[0-9a-f]+|-?\d+", "N", said)[:120]
        if frames and "runtime error: " in said:  # the same words for ever so many mistakes
            label = f"in {' < '.join(frames[:3])}: {label}"
        code = Code.DATA_RACE if "DATA RACE" in said else Code.CRASH_IN_LOG
        text, record = f"{member} said: {said[:400]}{where}", {"message": said[:400], "frames": frames}
        yield Finding("logs", label, text, [record | when], part=member, brief=text, code=code.id)


def _without_refusals(lines: Iterable[str]) -> Iterator[str]:
    """Yields the log lines, without the fatal errors and panics by which a member deliberately exits.

    etcd exits in this way when its files are damaged, although a Python traceback is a defect even then. A
    process may also do so after an injected failure of a file operation, or after a test has changed its
    settings.
    """
    has_failed = False
    for line, damaged in _with_damage(lines):
        if OPERATION_FAILED in line or NEW_SETTINGS in line:
            has_failed = True
        elif PROCESS_ENDED in line or START_OVER in line:
            has_failed = False
        if has_failed and _BAD.search(line) and not _UNINTENDED.search(line):
            continue
        if not damaged or _TRACEBACK in line or not _BAD.search(line):
            yield line


def _with_damage(lines: Iterable[str]) -> Iterator[tuple[str, bool]]:
    """Yields each log line, and whether the member's files were damaged when the line was logged."""
    damaged = False
    for line in lines:
        damaged = DAMAGED in line or (damaged and MENDED not in line)
        yield line, damaged


def took_damage_for_an_end(log: Path) -> bool:
    """Returns whether the member's log shows that it truncated its damaged write-ahead log, as it would after
    a torn write.
    """
    if not log.exists():
        return False
    with log.open(encoding="utf-8", errors="replace") as lines:
        return any(damaged and _CUT in line for line, damaged in _with_damage(lines))


def skipped_a_lost_snapshot(log: Path) -> bool:
    """Returns whether a power loss undid the renaming of a snapshot to the member's database, and the member
    then started with the old database. A member that notices the loss opens two databases as it starts.
    """
    lost, opened = False, 0
    with log.open(encoding="utf-8", errors="replace") if log.exists() else nullcontext(()) as lines:
        for line in lines:
            lost |= line.startswith(POWER_LOST) and bool(LOST_RENAME.search(line))
            opened = 0 if STARTED in line else opened + ('"opened backend db"' in line)
            if lost and '"recovered v3 backend' in line:
                if opened < 2:
                    return True
                lost = False
    return False


def last_error(log: str) -> str:
    """Returns the message and error of the last JSON log line that has an error, or "" if there is none."""
    lines = (line for line in reversed(log.splitlines()) if line.startswith("{") and '"error":"' in line)
    return _said(next(lines, ""))[:200]


def last_message(log: str) -> str:
    """Returns the message of the last log line, without its other JSON fields.

    Returns "" if that line has the level debug, info or warn, since it then does not explain a crash.
    """
    lines = [line for line in log.splitlines() if line.strip()]
    if not lines or _ROUTINE.match(lines[-1]):
        return ""
    return _said(lines[-1])[:200]


def _of_a_crash(line: str, reading: Iterator[str]) -> tuple[str, list[str]]:
    """Returns the message and the stack frames of the crash that starts at `line`. Consumes the lines of its
    stack trace from `reading`.
    """
    said, frames = _said(line), _frames_of(line)
    for _, follower in zip(range(_AFTER), reading, strict=False):
        if STARTED in follower:  # what follows is the next process's own story
            break
        if frame := _frame(follower):
            frames.append(frame)
        elif follower.startswith("panic: ") or "Error" in follower[:60]:
            said = follower.strip()
    return said, frames


def _of_a_logged_traceback(line: str) -> tuple[str, list[str]] | None:
    """Returns the exception line and the stack frames of a Python traceback that is embedded as a JSON string
    in one log line, or None if the line has no traceback.
    """
    begin = line.find(f'"{_TRACEBACK}')
    if begin < 0:
        return None
    try:
        lines = json.JSONDecoder().raw_decode(line, begin)[0].splitlines()
    except ValueError:
        return None
    return lines[-1], [frame for each in reversed(lines) if "File " in each and (frame := _frame(each))]


def _frame(line: str) -> str | None:
    found = _FRAME.match(line)
    return found and ".".join(part for part in found.groups() if part).rpartition("/")[2]


def _said(line: str) -> str:
    try:
        record = json.loads(line)
    except ValueError:
        return line.strip()
    if not isinstance(record, dict):
        return line.strip()
    return ": ".join(str(record[name]) for name in ("msg", "error") if record.get(name))


def _frames_of(line: str) -> list[str]:
    """Returns the function names in the `stacktrace` field of a JSON log line."""
    try:
        stack = json.loads(line).get("stacktrace", "")
    except (ValueError, AttributeError):
        return []
    return [each.rpartition("/")[2] for each in str(stack).split("\n")[::2]]
