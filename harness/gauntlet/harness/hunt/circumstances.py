"""The parts of a bug report that say what was done to the cluster, in terms of stock etcd."""

from __future__ import annotations

import json
import re
import shlex
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from typing import Any, Final

from gauntlet.checkers.explain.diagnosis import Diagnosis
from gauntlet.checkers.verdict import Explanation
from gauntlet.harness.analysis.timed_logs import read_logs
from gauntlet.harness.errors import printable
from gauntlet.harness.faults.episode import TRAP
from gauntlet.harness.hunt.damage import Line, window
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import members_of
from gauntlet.harness.report.markdown import as_code, as_text
from gauntlet.workloads.client import READS

MOST_STEPS: Final = 60
MOST_ALIKE: Final = 3  # requests of one kind in a row
MOST_FRAMES: Final = 8
LOG_LINES: Final = 10  # before the fault, and after it
LONGEST_VALUE: Final = 40
_OF_THE_SETUP: Final = re.compile(r"--(name|data-dir|listen-|advertise-|initial-(advertise|cluster))")
_WITH_ETCDCTL: Final = {  # the command, its arguments, and its flags
    "KV/Put": ("put", ("key", "value"), {"lease": "lease", "prev_kv": "prev-kv"}),
    "KV/DeleteRange": ("del", ("key", "range_end"), {"prev_kv": "prev-kv"}),
    "KV/Range": ("get", ("key", "range_end"), {"revision": "rev", "limit": "limit"}),
    "KV/Compact": ("compact", ("revision",), {"physical": "physical"}),
    "Watch/Watch": (
        "watch",
        ("key", "range_end"),
        {"start_revision": "rev", "prev_kv": "prev-kv", "progress_notify": "progress-notify"},
    ),
    "Maintenance/Defragment": ("defrag", (), {}),
    "Maintenance/HashKV": ("endpoint hashkv", (), {"revision": "rev"}),
    "Lease/LeaseGrant": ("lease grant", ("TTL",), {}),
    "Lease/LeaseRevoke": ("lease revoke", ("ID",), {}),
}
_FAULTS: Final = {  # what begins one, and what ends it
    "kill": ("kill -9 {who}", "start {who} again"),
    "power": ("cut the power of {who}", "start {who} again"),
    "restart": ("kill -TERM {who}", "start {who} again"),
    "pause": ("kill -STOP {who}", "kill -CONT {who}"),
}


def circumstances(
    run: RunDirectory, diagnosis: Diagnosis, lines: Sequence[Line], version: str
) -> Iterator[str]:
    """As Markdown. lines: of the history. version: of the release whose source is linked; empty for none."""
    since_ns, at_ns = window(diagnosis, run, lines)
    if diagnosis.member:
        yield from ("", f"**The member:** {as_text(diagnosis.damage or diagnosis.member)}.", "")
        yield from (f"- {label}: {as_text(text)}" for label, text in diagnosis.rows())
    faults = [
        fault
        for fault in sorted(run.faults(), key=lambda fault: fault["start_ns"])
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
    stored = run.read_plan()
    if stored.get("etcd_versions"):
        yield from ("", "**With stock etcd:** start each member with these settings, beside its URLs.", "")
        yield f"    {printable(shlex.join([*stored.get('env', ()), 'etcd', *_flags(run, diagnosis.member)]))}"
    yield from ("", "**The steps,** with the members' client URLs in `$m1` and so on:", "")
    yield from (f"    {printable(step)}" for step in _steps(run, diagnosis.finding, lines, at_ns))


def _at(ns: int) -> str:
    return f"{ns / 1e9:.3f} s"


def _stack(trap: Line) -> list[str]:
    """`FUNCTION FILE:LINE`, the innermost first."""
    return str(trap["evidence"]["proof"]).split(" < ")


def source_line(trap: Line) -> str:
    """Of the site, as `FILE:LINE`."""
    function = re.split("[:+]", trap["params"]["site"])[1]
    frames = [frame.partition(" ") for frame in _stack(trap)]
    return next((place for name, _, place in frames if name == function), frames[0][2])


def _linked(frame: str, version: str) -> str:
    function, _, place = frame.partition(" ")
    file, _, line = place.partition(":")
    linked = version and file.startswith(("server/", "pkg/", "client/"))
    url = f" https://github.com/etcd-io/etcd/blob/v{version}/{file}#L{line}" if linked else ""
    return f"{as_code(function)} in {as_code(place)}{url}"


def _flags(run: RunDirectory, member: str) -> list[str]:
    told = json.loads(run.simulation_file.read_text(encoding="utf-8")) if run.simulation_file.exists() else {}
    flags = told.get("flags", {}).get(member or "m1") or run.read_plan().get("member_flags") or ()
    return [flag for flag in dict.fromkeys(flags) if not _OF_THE_SETUP.match(flag)]


def _log(run: RunDirectory, diagnosis: Diagnosis, since_ns: int, at_ns: int) -> Iterator[str]:
    """Before the crash and after it, the lines that the member logs least."""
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


def _message(logged: bytes) -> bytes:
    return logged.partition(b'"msg":"')[2].partition(b'"')[0]


def _steps(run: RunDirectory, about: Explanation, lines: Sequence[Line], until_ns: int) -> list[str]:
    """What changed the cluster, and the requests that show the finding."""
    named = {*(about.get("operations") or ())}
    streams = {str(record.get("watcher")).partition(".")[0] for record in about.get("records") or ()}
    steps: list[tuple[int, str, str]] = []  # when, the kind, the text
    for line in lines:
        if "request" not in line or "rpc" not in line:
            continue
        if "stream" in line:
            if str(line["stream"]) in streams or line["id"] in named:
                steps.append((line["at_ns"], "" if line["id"] in named else line["rpc"], _request(line)))
        elif line["id"] in named:
            steps.append((line["call_ns"], "", f"{_request(line)}  # {_outcome(line)}"))
        elif line.get("outcome") in ("ok", "unknown") and _changes(line):
            steps.append((line["call_ns"], line["rpc"], _request(line)))
    for fault in sorted(run.faults(), key=lambda fault: fault["name"] != TRAP):  # it comes before its action
        if not fault["evidence"].get("refused"):
            words = zip((fault["start_ns"], fault["end_ns"]), _fault(fault), strict=False)
            steps += ((at_ns, "", f"# {text}") for at_ns, text in words)
    steps = sorted((step for step in steps if step[0] <= until_ns), key=lambda step: step[0])
    texts: list[str] = []
    for kind, group in groupby(steps, key=lambda step: step[1]):
        alike = [text for _, _, text in group]
        if kind and len(alike) > MOST_ALIKE:
            alike[1:-1] = [f"# {len(alike) - 2} more of {kind}"]
        texts += alike
    earlier = len(texts) - MOST_STEPS
    return (
        [f"# {earlier} earlier steps are in the run's history.jsonl", *texts[earlier:]]
        if earlier > 0
        else texts
    )


def _changes(line: Line) -> bool:
    return line["rpc"] not in READS and (line["rpc"] != "Maintenance/Alarm" or bool(line["request"]))


def _fault(fault: Line) -> tuple[str, ...]:
    """What begins it, and what ends it."""
    who, lasted = ", ".join(fault["targets"]), f"{(fault['end_ns'] - fault['start_ns']) / 1e9:.3g} s"
    if fault["name"] == TRAP:
        return (f"a goroutine of {who} stops for {lasted} before {source_line(fault)}, as at a failpoint",)
    if words := _FAULTS.get(fault["name"]):
        return words[0].format(who=who), words[1].format(who=who)
    by = f", by a {fault['params']['by']}" if "by" in fault["params"] else ""
    return f"for {lasted}: {fault['words']}{by}", f"over: {fault['words']}"


def _request(line: Line) -> str:
    """As etcdctl sends it, or else as JSON."""
    request: Mapping[str, Any] = line["request"].get("create_request", line["request"])
    command, arguments, flags = _WITH_ETCDCTL.get(line["rpc"], ("", (), {}))
    user = f" --user={line['user']}" if line.get("user") else ""
    plain = all(
        isinstance(value, int) or (isinstance(value, str) and value.isprintable())
        for value in request.values()
    )
    if request.get("key") == request.get("range_end") == "\0":
        request, plain = {name: value for name, value in request.items() if name not in arguments}, True
        command += " --prefix ''"
    if not (command and plain and request.keys() <= {*arguments, *flags, "fragment"}):
        return f"# {line['rpc']} to {line['member']}{user}: {json.dumps(line['request'])[:300]}"
    words = [_word(name, request[name]) for name in arguments if name in request]
    words += (f"--{flag}={_word(name, request[name])}" for name, flag in flags.items() if name in request)
    text = " ".join([f"etcdctl --endpoints=${line['member']}{user}", command, *words])
    granted = line["rpc"] == "Lease/LeaseGrant" and line.get("response", {}).get("ID")
    return f"{_lease(granted)}=$({text} | cut -d' ' -f2)" if granted else text


def _lease(number: Any) -> str:
    """The name of a shell variable."""
    return f"lease_{int(number) % 2**64:x}"


def _word(name: str, value: object) -> str:
    if name in ("lease", "ID"):
        return f"${_lease(value)}"
    text = str(value).lower() if isinstance(value, bool) else str(value)
    return (
        shlex.quote(text) if len(text) <= LONGEST_VALUE or name != "value" else f'"$(printf %{len(text)}s)"'
    )


def _outcome(line: Line) -> str:
    if "response" not in line:
        return str(line.get("error", {}).get("message", "no response"))
    return f"responds at revision {line['response'].get('header', {}).get('revision')}"
