"""The parts of a bug report that say what was done to the cluster, in terms of stock etcd."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from gauntlet.checkers.explain.diagnosis import Diagnosis
from gauntlet.harness.analysis.diagnosis import lead_up
from gauntlet.harness.analysis.log_lines_on_timeline import read_logs
from gauntlet.harness.errors import printable
from gauntlet.harness.faults.planning.breakpoint_episode import TRAP
from gauntlet.harness.hunt.shell_script import Line, stock_script
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import members_of
from gauntlet.harness.report.markdown_escaping import as_block, as_code, as_text

MOST_FRAMES: Final = 8
LOG_LINES: Final = 10  # before the fault, and after it


def circumstances(
    run: RunDirectory, diagnosis: Diagnosis, lines: Sequence[Line], version: str
) -> Iterator[str]:
    """Yields the Markdown of a bug report on the affected member, the preceding faults, its log and a script.

    `lines` are the lines of the history. `version` is the etcd release whose source is linked; empty for
    none.
    """
    end_ns = max((line.get("return_ns") or line.get("at_ns") or 0 for line in lines), default=0)
    since_ns, at_ns = lead_up(diagnosis, members_of(run), end_ns)
    if diagnosis.member:
        yield from ("", f"**The member:** {as_text(diagnosis.damage or diagnosis.member)}.", "")
        yield from (f"- {label}: {as_text(text)}" for label, text in diagnosis.rows())
    faults = [
        fault
        for fault in sorted([*run.faults(), *run.sharp_phases()], key=lambda fault: fault["start_ns"])
        if not fault["evidence"].get("refused") and since_ns <= fault["end_ns"] and fault["start_ns"] <= at_ns
    ]
    if faults:
        yield from ("", "**The faults before it:**", "")
    for fault in faults:
        span = f"{_at(fault['start_ns'])} to {_at(fault['end_ns'])}"
        proof = "" if fault["name"] == TRAP else fault["evidence"]["proof"]
        yield f"- {span}: {as_text(fault['words'])}{proof and f' ({as_text(proof)})'}"
    for trap in (fault for fault in faults if fault["name"] == TRAP):
        yield from (
            "",
            f"**The goroutine stood** at its visit {trap['params']['visit']}, before this line:",
            "",
        )
        yield from (f"- {_linked(frame, version)}" for frame in _stack(trap)[:MOST_FRAMES])
    yield from _log(run, diagnosis, since_ns, at_ns)
    if script := stock_script(run, diagnosis.finding, lines, at_ns):
        yield from ("", "**With stock etcd:** these are the run's changes and faults, one after the other.")
        yield "Run them in an empty folder. A bug that depends on timing needs the command below."
        yield from ("", as_block("\n".join(map(printable, script)), "sh"))


def _at(ns: int) -> str:
    return f"{ns / 1e9:.3f} s"


def _stack(trap: Line) -> list[str]:
    """Returns the stack of the goroutine that a trap held, as `FUNCTION FILE:LINE`, the innermost frame
    first.
    """
    return str(trap["evidence"]["proof"]).split(" < ")


def source_line(trap: Line) -> str:
    """Returns the `FILE:LINE` in etcd's source at which a breakpoint held a goroutine.

    `trap` is the run's record of that breakpoint.
    """
    function = re.split("[:+]", trap["params"]["site"])[1]
    frames = [frame.partition(" ") for frame in _stack(trap)]
    return next((place for name, _, place in frames if name == function), frames[0][2])


def _linked(frame: str, version: str) -> str:
    function, _, place = frame.partition(" ")
    file, _, line = place.partition(":")
    linked = version and file.startswith(("server/", "pkg/", "client/"))
    url = f" https://github.com/etcd-io/etcd/blob/v{version}/{file}#L{line}" if linked else ""
    return f"{as_code(function)} in {as_code(place)}{url}"


def _log(run: RunDirectory, diagnosis: Diagnosis, since_ns: int, at_ns: int) -> Iterator[str]:
    """Yields a Markdown excerpt of the affected member's log, for a bug report.

    It has the rarest messages from `since_ns` up to the crash, and after it. `at_ns` is the time of the
    failure.
    """
    logs = read_logs(run.path, members_of(run))
    own = [line for line in logs.lines if line.member == diagnosis.member]
    times = Counter(_message(line.raw) for line in own)
    usual = {_message(line.raw) for line in own if line.at_ns <= 0}  # of every start
    fault, shown = diagnosis.last_fault, []
    moment = fault.start_ns if fault and fault.restarts and fault.start_ns >= since_ns else at_ns
    for begin, end in ((since_ns, moment), (moment + 1, max(at_ns, moment + 10**9))):
        during = [line for line in own if begin <= line.at_ns <= end and _message(line.raw) not in usual]
        during.sort(key=lambda line: (times[_message(line.raw)], abs(line.at_ns - moment)))
        logs.lines = [line for line in own if line in during[:LOG_LINES]]
        shown += logs.window(begin, end, LOG_LINES)
    if shown:
        yield from ("", f"**The log of {diagnosis.member}** around {_at(moment)}:", "")
        yield from (f"    {_at(line.at_ns):>9}  {printable(line.text)}" for line in shown)


def _message(logged: str) -> str:
    return logged.partition('"msg":"')[2].partition('"')[0]
