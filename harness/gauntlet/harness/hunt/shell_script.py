"""A run as a shell script for stock etcd and etcdctl: from a fresh cluster up to the finding.

There is a script only if it can hold everything that changed the cluster, and the requests that show the
finding. So there is none for a run with a trap, delayed locks, a fault other than a signal, a write whose
outcome is unknown, a lease that expires, a login, or a request that etcdctl cannot send.
"""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from gauntlet.checkers.verdict import Explanation
from gauntlet.harness.analysis.member_logs import NAME as LOGS
from gauntlet.harness.known_bugs.logged_process_activity import Lives
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import FaultRecord, faults_of, sharp_phases_of
from gauntlet.harness.settings.target_spec import Version
from gauntlet.workloads.client import READS

Line = Mapping[str, Any]  # of a history, or a message in one

MOST_STEPS: Final = 100  # nobody reads more
LONGEST_VALUE: Final = 40  # characters that are written out
LONGEST_ARGUMENT: Final = 60_000  # characters; etcdctl reads no longer line in a txn
LEASE_SECONDS: Final = 600  # so that no lease expires only because the script is slower than the run
_PLAIN: Final = re.compile(r"[A-Za-z0-9/_.][\w/.:=,+-]*", re.ASCII)
_OF_THE_SETUP: Final = re.compile(r"--(name|data-dir|listen-|advertise-|initial-(advertise|cluster))")
_CATCH_UP: Final = "snapshot-catchup-entries"
_HAS_CATCH_UP: Final = (3, 5, 14)  # Gauntlet's builds of earlier releases have this flag too
_FAULTS: Final = {  # the command that begins one, and the command that ends it
    "kill": ("stop KILL {member}", "start {member} ${member} ${member}_peer"),
    "restart": ("stop TERM {member}", "start {member} ${member} ${member}_peer"),
    "pause": ("kill -STOP $(cat {member}.pid)", "kill -CONT $(cat {member}.pid)"),
}
_COMMANDS: Final = {  # the command, the fields that are its arguments, and the flag of each other field
    "KV/Put": ("put", ("key", "value"), {"lease": "lease", "prev_kv": "prev-kv"}),
    "KV/DeleteRange": ("del", ("key", "range_end"), {"prev_kv": "prev-kv"}),
    "KV/Range": (
        "get",
        ("key", "range_end"),
        {"revision": "rev", "limit": "limit", "keys_only": "keys-only"},
    ),
    "KV/Compact": ("compact", ("revision",), {"physical": "physical"}),
    "Lease/LeaseRevoke": ("lease revoke", ("ID",), {}),
    "Cluster/MemberList": ("member list", (), {}),
    "Maintenance/Alarm": ("alarm list", (), {}),
    "Maintenance/Defragment": ("defrag", (), {}),
    "Maintenance/HashKV": ("endpoint hashkv", (), {"revision": "rev"}),
    "Maintenance/Status": ("endpoint status", (), {}),
}
_IN_A_TXN: Final = {
    "request_put": "KV/Put",
    "request_range": "KV/Range",
    "request_delete_range": "KV/DeleteRange",
}
_TARGETS: Final = {"VERSION": "version", "CREATE": "create_revision", "MOD": "mod_revision", "VALUE": "value"}
_RESULTS: Final = {"EQUAL": "=", "NOT_EQUAL": "!=", "GREATER": ">", "LESS": "<"}
_FUNCTIONS: Final = """\
start() {{
  {etcd} \\
    --name=$1 --data-dir=$1.etcd --listen-client-urls=$2 --advertise-client-urls=$2 \\
    --listen-peer-urls=$3 --initial-advertise-peer-urls=$3 --initial-cluster=$cluster >>$1.log 2>&1 &
  echo $! >$1.pid
}}
stop() {{ kill -$1 $(cat $2.pid); wait $(cat $2.pid) || true; rm $2.pid; }}
ready() {{  # its log shows that the port is not another cluster's
  for try in $(seq 30); do
    grep -q 'ready to serve' $1.log && etcdctl --endpoints=$2 endpoint health && return
    sleep 1
  done
  tail $1.log; exit 1
}}
trap 'kill -KILL $(cat *.pid)' EXIT"""


class Incomplete(Exception):
    """Raised when the run contains something that a shell script with etcdctl cannot reproduce."""


class _Step(NamedTuple):
    """A command of the script, with its time in the run.

    `member` has to be serving before the command runs; it is empty for a fault.
    """

    at_ns: int
    command: str
    member: str = ""


def stock_script(run: RunDirectory, about: Explanation, lines: Sequence[Line], until_ns: int) -> list[str]:
    """Returns the lines of a shell script that repeats the run with stock etcd, or [] if that is impossible.

    `about` is the finding's explanation, and `lines` are the lines of the history.
    """
    stored = run.read_plan()
    plan, versions = Plan.from_json(stored), stored.get("etcd_versions") or []
    if len(versions) != 1 or not plan.spec.etcds or plan.spec.features.behind_proxy:
        return []
    if plan.tls or plan.auth or stored.get("delayed_at"):
        return []
    members = [f"m{number}" for number in range(1, plan.nodes + 1)]
    try:
        etcd = [*plan.env, "etcd", *_stock_flags(run, members, versions[0])]
        return script(etcd, members, [*faults_of(run), *sharp_phases_of(run)], about, lines, until_ns)
    except Incomplete:
        return []


def _stock_flags(run: RunDirectory, members: Sequence[str], version: str) -> list[str]:
    """Returns the run's member flags in a form that stock etcd of this version accepts.

    If the version lacks `--snapshot-catchup-entries`, that flag is dropped. It matters only if a member
    needed a snapshot, and then Incomplete is raised.
    """
    flags = run.read_plan().get("member_flags") or ()
    if run.simulation_file.exists():
        flags = json.loads(run.simulation_file.read_text(encoding="utf-8")).get("flags", {}).get("m1", flags)
    flags = [flag for flag in dict.fromkeys(flags) if not _OF_THE_SETUP.match(flag)]
    if Version.parse(version) >= _HAS_CATCH_UP:
        return flags
    lives = Lives(run.members)
    if any(life.snapshots_received for member in members for life in lives.of(member)):
        raise Incomplete
    return [flag for flag in flags if _CATCH_UP not in flag]


def script(
    etcd: Sequence[str],
    members: Sequence[str],
    faults: Sequence[FaultRecord],
    about: Explanation,
    lines: Sequence[Line],
    until_ns: int,
) -> list[str]:
    """Returns the lines of a shell script that starts a cluster and repeats the faults and requests up to
    `until_ns`.

    `etcd` is the command that starts a member, without its name and URLs. Raises Incomplete if the script
    cannot repeat the run.
    """
    faults = [fault for fault in faults if fault.start_ns <= until_ns and not fault.evidence.refused]
    steps = [*_fault_steps(faults, until_ns), *_request_steps(about, lines, faults, until_ns)]
    if len(steps) > MOST_STEPS or any(step.member not in ("", *members) for step in steps):
        raise Incomplete
    text = [
        f"{member}=http://127.0.0.1:{number}2379 {member}_peer=http://127.0.0.1:{number}2380"
        for number, member in enumerate(members, 1)
    ]
    text.append(f"cluster={','.join(f'{member}=${member}_peer' for member in members)}")
    text += [*_FUNCTIONS.format(etcd=shlex.join(etcd)).splitlines(), ""]
    text += (f"start {member} ${member} ${member}_peer" for member in members)
    serving: set[str] = set()
    for step in sorted(steps, key=lambda step: step.at_ns):
        if not step.member:
            serving.clear()  # an election may follow
        elif step.member not in serving:
            serving.add(step.member)
            text.append(f"ready {step.member} ${step.member}")
        text += step.command.split("\n")
    unhealed = [fault for fault in faults if fault.end_ns is None or fault.end_ns > until_ns]
    text.append("# the revision and the hash with which each member ends")
    for member in members:
        if not any(member in fault.targets for fault in unhealed):
            text += (f"ready {member} ${member}", f"etcdctl --endpoints=${member} endpoint hashkv -w json")
    return text


def _fault_steps(faults: Sequence[FaultRecord], until_ns: int) -> Iterator[_Step]:
    for fault in faults:
        if fault.name not in _FAULTS:
            raise Incomplete
        begin, end = _FAULTS[fault.name]
        yield from (_Step(fault.start_ns, begin.format(member=member)) for member in fault.targets)
        if fault.end_ns is not None and fault.end_ns <= until_ns:
            yield from (_Step(fault.end_ns, end.format(member=member)) for member in fault.targets)


def _request_steps(
    about: Explanation, lines: Sequence[Line], faults: Sequence[FaultRecord], until_ns: int
) -> Iterator[_Step]:
    """Yields a script step for each request that changed the store or that shows the finding.

    Concurrent requests are ordered by the times of their responses.
    """
    named = set(about.get("operations") or ())
    calls = [line for line in lines if "call_ns" in line and line["call_ns"] <= until_ns]
    is_crash = about.get("check") == LOGS
    is_about_calls = named and named <= {line["id"] for line in calls} and not about.get("records")
    if about.get("check") == "lease" or not (is_crash or is_about_calls):
        raise Incomplete
    leases = _lease_variables(calls, until_ns)
    for line in calls:
        is_named = line["id"] in named and not is_crash
        if not is_named and (line["rpc"] in READS or line["outcome"] not in ("ok", "unknown")):
            continue
        if line.get("user") or (line["outcome"] == "unknown" and not is_named):
            raise Incomplete
        command = _command(line, leases)
        if is_named:
            command = f"# #{line['id']} above: {_outcome(line)}\n{command}"
        yield _Step(_moment(line, faults), command, line["member"])


def _moment(line: Line, faults: Sequence[FaultRecord]) -> int:
    """Returns the time at which a recorded call (`line`) is placed among the faults in a reproduction script.

    That is a time during the call at which its member was running: normally that of the response, but a
    response can arrive after the member went down.
    """
    at_ns: int = line.get("return_ns") or line["call_ns"]
    for fault in faults:
        is_down = fault.start_ns <= at_ns and (fault.end_ns is None or at_ns < fault.end_ns)
        if line["member"] in fault.targets and (is_down or at_ns == fault.start_ns):
            if line["call_ns"] >= fault.start_ns:
                raise Incomplete
            return fault.start_ns - 1
    return at_ns


def _lease_variables(calls: Sequence[Line], until_ns: int) -> dict[int, str]:
    """Returns the name of a shell variable for each lease ID. Raises Incomplete if a lease may have
    expired.
    """
    served = [line for line in calls if line["outcome"] == "ok"]
    ends = {
        line["request"].get("ID"): line["return_ns"] for line in served if line["rpc"] == "Lease/LeaseRevoke"
    }
    variables: dict[int, str] = {}
    for grant in (line for line in served if line["rpc"] == "Lease/LeaseGrant"):
        lease, seconds = grant["response"]["ID"], grant["response"].get("TTL", 0)
        if lease in variables or grant["call_ns"] + seconds * 10**9 < ends.get(lease, until_ns):
            raise Incomplete
        variables[lease] = f"lease{len(variables) + 1}"
    return variables


def _command(line: Line, leases: Mapping[int, str]) -> str:
    etcdctl, request = f"etcdctl --endpoints=${line['member']}", line["request"]
    if line["rpc"] == "Lease/LeaseGrant" and line["outcome"] == "ok":
        return f"{leases[line['response']['ID']]}=$({etcdctl} lease grant {LEASE_SECONDS} | cut -d' ' -f2)"
    if line["rpc"] == "KV/Txn":
        text = [f"{etcdctl} txn -w json <<END", *map(_comparison, request.get("compare", ())), ""]
        for branch in ("success", "failure"):
            text += [*(_inner_request(inner, leases) for inner in request.get(branch, ())), ""]
        return "\n".join([*text, "END"])
    as_json = (
        " -w json" if line["rpc"] in ("KV/Put", "KV/Range", "KV/DeleteRange") else ""
    )  # it has the revision
    return f"{etcdctl} {_request(line['rpc'], request, leases)}{as_json}"


def _inner_request(inner: Line, leases: Mapping[int, str]) -> str:
    for kind, request in inner.items():
        if kind in _IN_A_TXN and request.get("key") != "\0":
            return _request(_IN_A_TXN[kind], request, leases)
    raise Incomplete


def _comparison(comparison: Line) -> str:
    field = _TARGETS.get(comparison.get("target", "VERSION"))
    result = _RESULTS.get(comparison.get("result", "EQUAL"))
    if field is None or result is None or not comparison.keys() <= {"key", "target", "result", field}:
        raise Incomplete
    operand = _value(comparison.get(field)) if field == "value" else comparison.get(field, 0)
    return f'{field.removesuffix("_revision")}("{_plain(comparison.get("key"))}") {result} "{operand}"'


def _request(rpc: str, request: Line, leases: Mapping[int, str]) -> str:
    """Returns the etcdctl arguments that send this request. Raises Incomplete if etcdctl cannot send it."""
    if rpc not in _COMMANDS:
        raise Incomplete
    command, arguments, flags = _COMMANDS[rpc]
    required = set(arguments) - {"range_end"}
    if not required <= request.keys() <= {*arguments, *flags}:
        raise Incomplete
    words = [command]
    for field in (field for field in (*arguments, *flags) if field in request):
        value = request[field]
        if field in ("lease", "ID"):
            if value not in leases:
                raise Incomplete
            word = f"${leases[value]}"
        elif field == "range_end" and value == "\0":
            word = "--from-key"
        elif field == "key" and value == request.get("range_end") == "\0":
            word = "''"
        elif field == "value":
            word = _value(value)
        else:
            word = _plain(json.dumps(value) if isinstance(value, int) else value)
        words.append(f"--{flags[field]}={word}" if field in flags else word)
    return " ".join(words)


def _plain(text: object) -> str:
    """Returns the text if both the shell and etcdctl take it literally. Raises Incomplete otherwise."""
    if not (isinstance(text, str) and _PLAIN.fullmatch(text)) or len(text) > LONGEST_ARGUMENT:
        raise Incomplete
    return text


def _value(value: object) -> str:
    """Returns a value as a shell word. A long value keeps its beginning, and is padded with zeros to its
    length.
    """
    text = _plain(value)
    if len(text) <= LONGEST_VALUE:
        return text
    return f"{text[:LONGEST_VALUE]}$(printf %0{len(text) - LONGEST_VALUE}d 0)"


def _outcome(line: Line) -> str:
    if "response" not in line:
        return "it failed" if line["outcome"] != "unknown" else "it got no response"
    return f"its response had revision {line['response'].get('header', {}).get('revision', 0):d}"
