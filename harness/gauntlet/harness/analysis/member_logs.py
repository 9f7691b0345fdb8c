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
from pathlib import Path
from typing import Final

from gauntlet.checkers.check import checker
from gauntlet.checkers.codes import Code
from gauntlet.checkers.guarantees import Finding, Tally
from gauntlet.checkers.history import Run
from gauntlet.checkers.verdict import CheckResult
from gauntlet.harness.analysis.raft_votes import Votes
from gauntlet.harness.targets.failpoints import PANIC
from gauntlet.harness.targets.local.rejected_join import is_rejection
from gauntlet.harness.text.member_log_parser import (
    GO_CRASHES,
    LOGGED_CRASHES,
    POWER_LOST,
    LogLine,
    json_fields,
    parse,
    read_log,
)

NAME: Final = "logs"
_HARNESS: Final = ("switchboard", "toxiproxy")  # whose logs lie among those of the members
_TRACEBACK: Final = "Traceback (most recent call last)"
_BAD_BEGINNINGS: Final = (*GO_CRASHES, "[signal SIG", _TRACEBACK)
_BAD_PARTS: Final = (*LOGGED_CRASHES, "WARNING: DATA RACE", f'":"{_TRACEBACK}', f'": "{_TRACEBACK}')
_UNINTENDED: Final = re.compile(r"runtime error: |^fatal error: |^\[signal SIG|WARNING: DATA RACE")
# The last of these is what a write gets that is under way when the disk is mended.
_DISK_FAILED: Final = re.compile("(?i)no space left on device|input/output error|function not implemented")
# Said by an etcd that is removed as it starts. Whether it had a reason to end, the check `members` asks.
_ON_ITS_WAY_OUT: Final = '"msg":"listener failed","error":"server is stopping"'
# A failpoint's panic in etcd's Raft loop stops the transport before it is printed (`raftNode.onStop`).
_TRANSPORT_STOPPED: Final = "panic: transport stopped"
LOST_RENAME: Final = re.compile(r"name lost \(\w+\.snap\.db to db\)")
_ROUTINE: Final = ("debug", "info", "warn")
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
        lines = votes.read(log.stem, _elections(read_log(log), leaders, tally))
        for finding in findings(log.stem, lines):
            if log.stem in _HARNESS:
                tally.doubt("logs", f"a part of the harness failed, not the cluster: {finding.text}")
            else:
                tally.fail(finding)
    votes.judge(tally, "votes")
    votes.judge_candidates(tally, "candidates")
    nothing = None if logs else "there are no members' logs to read"
    return tally.result(NAME, f"{len(logs)} logs", {}, nothing=nothing)


def _elections(
    lines: Iterable[LogLine], leaders: dict[tuple[int, str], str], tally: Tally
) -> Iterator[LogLine]:
    """Yields the lines unchanged, while recording the leader of each term in `leaders`. Reports a violation
    if a term has two leaders.
    """
    for line in lines:
        found = _LEADS.search(line.text) if "became leader" in line.text else None
        if found is not None:
            member, term = found.groups()
            tally.saw("one_leader")
            if leaders.setdefault((line.restores, term), member) != member:
                text = f"Both {leaders[line.restores, term]} and {member} became leader in term {term}."
                tally.fail(Finding("one_leader", Code.TWO_LEADERS_IN_TERM, text))
        yield line


def findings(member: str, lines: Iterable[LogLine]) -> Iterator[Finding]:
    """Yields a finding for each panic, fatal error, data race or traceback in a member's log. The lines of a
    stack trace belong to the finding that precedes them.
    """
    reading = (line for line in lines if not _is_deliberate_exit(line))
    for line in reading:
        if not _is_bad(line.text) or PANIC in line.text or _ON_ITS_WAY_OUT in line.text:
            continue
        when = {"logged_at" if line.has_time else "logged_after": line.time} if line.time else {}
        said, frames = _of_a_logged_traceback(line.text) or _of_a_crash(line, reading)
        if _DISK_FAILED.search(line.text) or _DISK_FAILED.search(said):
            continue
        if line.text.startswith(_TRANSPORT_STOPPED) and PANIC in said:
            continue
        frames = [each for each in frames if not each.startswith(_CATCHERS)][:_FRAMES]
        where = f" (in {' < '.join(frames)})" if frames else ""
        label = re.sub(r"0x[0-9a-f]+|-?\d+", "N", said)[:120]
        if frames and "runtime error: " in said:  # the same words for ever so many mistakes
            label = f"in {' < '.join(frames[:3])}: {label}"
        code = Code.DATA_RACE if "DATA RACE" in said else Code.CRASH_IN_LOG
        text, record = f"{member} said: {said[:400]}{where}", {"message": said[:400], "frames": frames}
        yield Finding("logs", label, text, [record | when], part=member, brief=text, code=code.id)


def _is_bad(text: str) -> bool:
    return text.startswith(_BAD_BEGINNINGS) or any(part in text for part in _BAD_PARTS)


def _is_deliberate_exit(line: LogLine) -> bool:
    """Returns whether this is a fatal error or a panic by which a member exits for a good reason.

    etcd exits in this way when the cluster rejects it, and when its files are damaged, although a Python
    traceback is a defect even then. A process may also do so after an injected failure of a file operation,
    or after a test has changed its settings.
    """
    if is_rejection(line):
        return True
    if line.may_give_up and not _UNINTENDED.search(line.text):
        return _is_bad(line.text)
    return line.is_damaged and _TRACEBACK not in line.text and _is_bad(line.text)


def took_damage_for_an_end(log: Path) -> bool:
    """Returns whether the member's log shows that it truncated its damaged write-ahead log, as it would after
    a torn write.
    """
    return any(line.is_damaged and _CUT in line.text for line in read_log(log))


def skipped_a_lost_snapshot(log: Path) -> bool:
    """Returns whether a power loss undid the renaming of a snapshot to the member's database, and the member
    then started with the old database. A member that notices the loss opens two databases as it starts.
    """
    lost, opened = False, 0
    for line in read_log(log):
        if line.text.startswith(POWER_LOST) and LOST_RENAME.search(line.text):
            lost = True
        if line.is_start:
            opened = 0
        elif '"opened backend db"' in line.text:
            opened += 1
        if lost and '"recovered v3 backend' in line.text:
            if opened < 2:
                return True
            lost = False
    return False


def last_error(log: str) -> str:
    """Returns the message and error of the last JSON log line that has an error, or "" if there is none."""
    errors = [
        line for line in parse(log.splitlines()) if line.text.startswith("{") and '"error":"' in line.text
    ]
    return errors[-1].message[:200] if errors else ""


def last_message(log: str) -> str:
    """Returns the message of the last log line, without its other JSON fields.

    Returns "" if that line has the level debug, info or warn, since it then does not explain a crash.
    """
    lines = [text for text in log.splitlines() if text.strip()]
    last = LogLine(lines[-1] if lines else "")
    return "" if last.level in _ROUTINE else last.message[:200]


def _of_a_crash(line: LogLine, reading: Iterator[LogLine]) -> tuple[str, list[str]]:
    """Returns the message and the stack frames of the crash that starts at `line`. Consumes the lines of its
    stack trace from `reading`.
    """
    said, frames = line.message, _frames_of(line.text)
    for _, follower in zip(range(_AFTER), reading, strict=False):
        if follower.is_start:  # what follows is the next process's own story
            break
        if frame := _frame(follower.text):
            frames.append(frame)
        elif follower.text.startswith("panic: ") or "Error" in follower.text[:60]:
            said = follower.text.strip()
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


def _frames_of(line: str) -> list[str]:
    """Returns the function names in the `stacktrace` field of a JSON log line."""
    if (fields := json_fields(line)) is None:
        return []
    return [each.rpartition("/")[2] for each in str(fields.get("stacktrace", "")).split("\n")[::2]]
