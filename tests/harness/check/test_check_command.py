"""`gauntlet check`: every format, every exit code, refusals in one line, and the page."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest
from gauntlet.harness import cli
from gauntlet.harness.analysis.load_run_directory import read_run
from gauntlet.harness.analysis.pipeline import judge
from gauntlet.harness.analysis.saved_histories import read
from gauntlet.harness.records.rundir import RunDirectory, RunDirectoryError

Capture = pytest.CaptureFixture[str]
Line = dict[str, Any]
MS = 1_000_000

KV = [
    '{:process 0, :type :invoke, :f :put, :key "a", :value "1"}',
    '{:process 0, :type :ok, :f :put, :key "a", :value "1"}',
    '{:process 1, :type :invoke, :f :get, :key "a", :value nil}',
    '{:process 1, :type :ok, :f :get, :key "a", :value "1"}',
]
CAS = ["INFO  jepsen.util - 0\t:invoke\t:write\t3", "INFO  jepsen.util - 0\t:ok\t:write\t3"]
CAS += ["INFO  jepsen.util - 1\t:invoke\t:read\tnil", "INFO  jepsen.util - 1\t:ok\t:read\t3"]
TXNS = [
    "{:type :invoke, :process 0, :f :txn, :value [[:append 1 1]], :index 0}",
    "{:type :ok, :process 0, :f :txn, :value [[:append 1 1]], :index 1}",
    "{:type :invoke, :process 1, :f :txn, :value [[:r 1 nil]], :index 2}",
    "{:type :ok, :process 1, :f :txn, :value [[:r 1 [1]]], :index 3}",
]
ADDS = [
    "{:type :invoke, :process 0, :f :add, :value 1}",
    "{:type :ok, :process 0, :f :add, :value 1}",
    "{:type :invoke, :process 1, :f :read, :value nil}",
    "{:type :ok, :process 1, :f :read, :value #{1}}",
]
CALLS = [
    '{"client": 0, "call": ["write", 5], "call_ns": 0, "return_ns": 9, "outcome": "ok"}',
    '{"client": 1, "call": ["read"], "response": 5, "call_ns": 20, "return_ns": 29, "outcome": "ok"}',
]


SETS = [CALLS[0].replace("write", "add"), CALLS[1].replace('"response": 5', '"response": [5]')]

DONE: Line = {"call_ns": 0, "return_ns": 9, "outcome": "ok"}


def robustness(value: str) -> list[str]:
    """A put that etcd's tests wrapped into a transaction, and a read of it."""

    def one(client: int, at: int, asked: Line, told: Line) -> str:
        told = {"Revision": 2, "Error": "", **told}
        return json.dumps({"ClientId": client, "Input": asked, "Call": at, "Output": told, "Return": at + 5})

    put = {"Type": "put-operation", "Put": {"Key": "k", "Value": {"Value": "x"}, "LeaseID": 0}}
    txn = {"Type": "txn", "Txn": {"OperationsOnSuccess": [put]}}
    kv = {"Key": "k", "Value": {"Value": value}, "ModRevision": 2, "Version": 1}
    return [
        one(1, 10, txn, {"Txn": {"Failure": False, "Results": [{}]}}),
        one(2, 30, {"Type": "range", "Range": {"Start": "k"}}, {"Range": {"KVs": [kv], "Count": 1}}),
    ]


def events(revision: int, at_ns: int, value: str) -> Line:
    event = {"Type": "put-operation", "Key": "k", "Value": {"Value": value}, "Revision": revision}
    return {"Revision": revision, "Time": at_ns, "Events": [event | {"IsCreate": revision == 2}]}


ASKED = {"Key": "k", "Revision": 1, "WithPrefix": True}
WATCH = [json.dumps({"Request": ASKED, "Responses": [events(2, 5, "x"), events(3, 9, "y")]})]


def write(path: Path, lines: Sequence[str | Line]) -> Path:
    text = (line if isinstance(line, str) else json.dumps(line) for line in lines)
    path.write_text("".join(f"{line}\n" for line in text), encoding="utf-8")
    return path


def call(*arguments: object) -> int:
    return cli.call(["check", *map(str, arguments)])


def bent(lines: list[str], old: str, new: str) -> list[str]:
    changed = [
        line.replace(old, new) if number == len(lines) - 1 else line for number, line in enumerate(lines)
    ]
    assert changed != lines
    return changed


@pytest.mark.parametrize(
    ("lines", "model", "bad", "taken"),
    [
        (KV, "kv", bent(KV, '"1"', '"2"'), "kv"),
        (CAS, "cas-register", bent(CAS, "3", "4"), "jepsen-log"),
        (CALLS, "register", bent(CALLS, '"response": 5', '"response": 6'), "jsonl"),
        (TXNS, "txn", bent(TXNS, "[1]]", "[2]]"), "edn"),
        (ADDS, "set", bent(ADDS, "#{1}", "#{}"), "edn"),
        (SETS, "set", bent(SETS, "[5]", "[]"), "jsonl"),
        (robustness("x"), "etcd", robustness("y"), "robustness"),
        (WATCH, "watch", bent(WATCH, '"Revision": 3', '"Revision": 2'), "robustness"),
    ],
    ids=["kv", "log", "jsonl", "txn", "set", "set in lines", "operations.json", "watch.json"],
)
def test_every_format_valid_and_invalid(
    lines: list[str], model: str, bad: list[str], taken: str, tmp_path: Path, capsys: Capture
) -> None:
    good = call(write(tmp_path / "good", lines), "--model", model)
    said = capsys.readouterr().out
    assert f"({taken})" in said, "it says what it took the file for"
    # A watch.json alone does not tell what was lost: that no event is missing stays unproven.
    assert good == (2 if model == "watch" else 0), said
    page = tmp_path / "page.html"
    assert call(write(tmp_path / "bad", bad), "--model", model, "--html", page) == 1
    said = capsys.readouterr().out
    assert said.startswith("INVALID: ")
    assert "evidence" in said
    assert "peak memory" in said
    text = page.read_text(encoding="utf-8")
    assert "What this page shows" in text or "state after it" in text
    assert call(tmp_path / "bad", "--model", model, "--json", "--budget", "60") == 1
    results = json.loads(capsys.readouterr().out)
    assert (results["verdict"], results["exit_code"], results["format"]) == ("invalid", 1, taken)
    assert results["explanation"]["label"]


def test_unknown_is_2_and_names_what_blew_up(tmp_path: Path, capsys: Capture) -> None:
    done = {"outcome": "ok", "return_ns": 99}
    calls = [["append", "k", f"{n}"] for n in range(16)]
    lines: list[Line] = [{"client": n, "call": each, "call_ns": 0, **done} for n, each in enumerate(calls)]
    last = {"client": 50, "call": ["get", "k"], "response": "77", "call_ns": 200}
    lines.append({**last, **done, "return_ns": 201})
    assert call(write(tmp_path / "h", lines), "--model", "kv", "--budget", "0.01") == 2
    said = capsys.readouterr().out
    assert said.startswith("UNKNOWN: not decided")
    assert "append(" in said


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["{kv}", "--model", "nonsense"], "unknown model 'nonsense'; `gauntlet checks` lists them"),
        (["{ours}"], "check its directory, or give --model"),
        (["{kv}", "--isolation", "serializable"], "--isolation is for txn, not for kv"),
        (["{txns}", "--isolation", "serialisable"], "did you mean serializable?"),
        (["{kv}", "--html", "{kv}"], "would overwrite the history"),
        (["{kv}", "{kv}", "--html", "{missing}"], "one history at a time"),
        (["{kv}", "--model", "kv", "--format", "xml"], "unknown format 'xml'; there are: auto, jsonl"),
        (["{kv}", "--model", "kv", "--budget", "0"], "--budget"),
        (["{kv}", "--model", "kv", "--jobs", "0"], "jobs"),
        (["{kv}", "--model", "kv", "--kernel", "third"], "unknown kernel 'third'"),
        (["{kv}", "--model", "kv", "--html", "{missing}/page"], "cannot write"),
        (["{kv}", "--model", "register"], "checked by the models kv and kv-whole"),
        (["{kv}", "--model", "etcd"], "which the model etcd cannot check; try kv, kv-whole"),
        (["{txns}", "--model", "txn", "--jobs", "2"], "--jobs is for the models of porcupine; txn is none"),
        (["{ours}", "--model", "register"], "holds the history of a run"),
        (["{shown}", "--model", "set"], "operation 1: read() -> 5"),
        (["{streams}", "--model", "watch"], "line 1: "),
        (["{missing}"], "missing does not exist"),
        (["{empty}", "--model", "kv"], "is empty"),
        (["{other}", "--model", "kv"], "none of the known formats"),
        (["{cut}", "--model", "kv"], "line 3: "),
        (["{binary}", "--model", "kv"], "line 2: not UTF-8"),
        (["{tmp}"], "no plan.json"),
    ],
)
def test_what_cannot_be_judged_is_one_line_and_code_3(
    arguments: list[str], words: str, tmp_path: Path, capsys: Capture
) -> None:
    (tmp_path / "binary").write_bytes(f"{KV[0]}\n".encode() + b"\xff\n")
    files: dict[str, Path] = {
        "kv": write(tmp_path / "kv", KV),
        "txns": write(tmp_path / "txns", TXNS),
        "ours": write(tmp_path / "ours", [{"id": 0, "rpc": "KV/Range", **DONE}]),
        "shown": write(
            tmp_path / "shown",
            [
                {"id": 0, "client": 0, "object": "set", "call": ["add", 1], **DONE},
                {"id": 1, "client": 1, "object": "set", "call": ["read"], "response": 5, **DONE},
            ],
        ),
        "streams": write(tmp_path / "streams", [{"id": 0, "stream": 1, "rpc": "Watch/Watch", **DONE}]),
        "empty": write(tmp_path / "empty", [""]),
        "other": write(tmp_path / "other", ["root:x:0"]),
        "cut": write(tmp_path / "cut", [*KV[:2], KV[2][:30]]),
        "binary": tmp_path / "binary",
        "missing": tmp_path / "missing",
        "tmp": tmp_path,
    }
    assert call(*(argument.format(**files) for argument in arguments)) == 3
    error = capsys.readouterr().err
    assert words in error
    assert error.startswith("gauntlet: ")
    assert error.count("\n") == 1


def test_a_million_lines_are_not_held_as_text(tmp_path: Path) -> None:
    """What reading leaves behind grows with the operations, not with what else stands in their lines."""
    import tracemalloc

    padding = "x" * 20_000
    lines = (
        f'{{:process {n}, :type {kind}, :f :get, :key "a", :value "", :note "{padding}"}}\n'
        for n in range(400)
        for kind in (":invoke", ":ok")
    )
    with (tmp_path / "h").open("w", encoding="utf-8") as file:
        file.writelines(lines)
    tracemalloc.start()
    try:
        saved = read(tmp_path / "h", "auto", "kv")
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert len(saved.run.history) == 400
    assert peak < 8_000_000, "of a file of 16 MB"


# ---- a run's own history ----


def run_lines(told: int = 21) -> list[Line]:
    """Writes and reads of two clients on two members, and all of it watched up to revision `told`."""
    lines = watch_lines(told)
    for number in range(40):
        at, revision, mine = number * 20 * MS, number // 2 + 2, number % 2 == 0
        kv = {"key": "/r/k1", "value": f"v{number - 1}", "mod_revision": revision}
        kv |= {"create_revision": 2, "version": revision - 1}
        read = {"header": {"revision": revision}, "kvs": [kv], "count": 1}
        lines.append(
            {
                "id": 100 + number,
                "client": number % 2,
                "member": f"m{number % 2 + 1}",
                "rpc": "KV/Put" if mine else "KV/Range",
                "request": {"key": "/r/k1", "value": f"v{number}"} if mine else {"key": "/r/k1"},
                "call_ns": at,
                "return_ns": at + 5 * MS,
                "outcome": "ok",
                "response": {"header": {"revision": revision}} if mine else read,
            }
        )
    return lines


def watch_lines(last: int) -> list[Line]:
    who = {"stream": 90, "client": 9, "member": "m1", "rpc": "Watch/Watch"}
    request = {"key": "\0", "range_end": "\0", "start_revision": 2}
    told: list[tuple[int, str, Line]] = [(0, "request", {"create_request": request})]
    told.append((1, "response", {"header": {"revision": 1}, "created": True}))
    for number in range(0, 40, 2):
        revision = number // 2 + 2
        kv = {"key": "/r/k1", "value": f"v{number}", "mod_revision": revision}
        kv |= {"create_revision": 2, "version": revision - 1}
        if revision <= last:
            answer = {"header": {"revision": revision}, "events": [{"kv": kv}]}
            told.append((number * 20 * MS + 6 * MS, "response", answer))
    told.append((900 * MS, "response", {"header": {"revision": 21}}))
    return [{"id": n, **who, "at_ns": at, kind: value} for n, (at, kind, value) in enumerate(told)]


FAULT: Line = {
    "id": "f1",
    "name": "isolate",
    "words": "m2 isolated",
    "kind": "network",
    "start_ns": 580 * MS,
    "end_ns": 640 * MS,
    "targets": ["m2"],
    "params": {},
    "evidence": {"took_effect": True},
}


@pytest.fixture
def run_directory(tmp_path: Path) -> Callable[[list[Line]], Path]:
    def make(lines: list[Line]) -> Path:
        path = tmp_path / "run"
        path.mkdir(exist_ok=True)
        write(path / "history.jsonl", lines)
        write(path / "faults.jsonl", [FAULT])
        (path / "members").mkdir(exist_ok=True)
        write(path / "members" / "m1.log", [{"level": "info", "msg": "ready to serve"}])
        write(
            path / "leaders.jsonl",
            [
                {"type": "leader", "at_ns": 1, "member": "m1", "term": 2},
                {"type": "leader", "at_ns": 5, "member": None, "term": 2},
                {"type": "leader", "at_ns": 9, "member": "m1", "term": 2},
                {"type": "leader", "at_ns": 12, "member": "m2", "term": 3},
            ],
        )
        plan = {"target": "fake", "workload": "kv", "seed": 3, "state": "complete", "prefix": "/r"}
        write(path / "plan.json", [plan])
        hashes = {"revision": 9, "members": {"m1": {"hash": 5}, "m2": {"hash": 5}}, "equal": True}
        write(path / "members.json", [{"died": [], "recovery_seconds": 0.1, "hashes": hashes}])
        return path

    return make


def altered(lines: list[Line]) -> list[Line]:
    """One answer is that of the read before: stale."""
    by_id = {line["id"]: line for line in lines}
    by_id[131]["response"] = by_id[127]["response"]
    return lines


def test_the_altered_history_of_a_run_explains_itself(
    run_directory: Callable[[list[Line]], Path], capsys: Capture
) -> None:
    path = run_directory(run_lines())
    assert call(path) == 0, capsys.readouterr().out
    assert call(path / "history.jsonl", "--model", "etcd") == 0
    capsys.readouterr()
    path = run_directory(altered(run_lines()))
    for arguments in ([path], [path / "history.jsonl", "--model", "etcd"]):
        assert call(*arguments, "--html", path / "page.html") == 1
        said = capsys.readouterr().out
        for words in ("stale answer", "#131", "0.6200-0.6250 s  m2  get(", "^ wrong", "m2 isolated"):
            assert words in said, f"{words!r} is not in {said}"
    page = re.sub(
        r"<script.*?</script>", "", (path / "page.html").read_text(encoding="utf-8"), flags=re.DOTALL
    )
    for words in ("stale answer", "m2 isolated", "m2"):
        assert words in page
    assert cli.call(["recheck", str(path)]) == 1
    assert "m2 isolated" in capsys.readouterr().out
    results = RunDirectory.open(path).read_results()
    assert results["explanation"]["faults"] == ["m2 isolated"]
    assert [each["member"] for each in results["explanation"]["story"]][-1] == "m2"


def test_watches_of_a_run_are_judged_against_its_history(run_directory: Callable[[list[Line]], Path]) -> None:
    path = run_directory(run_lines())
    run = read_run(RunDirectory.open(path))
    assert run.leader_changes == [1, 12], "the same leader seen again is no change"
    results = judge(RunDirectory.open(path))
    (watch,) = (check for check in results["checks"] if check["name"] == "watch")
    assert (watch["verdict"], results["verdict"]) == ("valid", "valid"), results
    assert watch["details"]["events"] == 20
    run_directory(run_lines(15))
    assert judge(RunDirectory.open(path))["verdict"] == "invalid", "a progress notification told of more"
    run_directory([{"id": 0, "stream": 1, "rpc": "Watch/Watch"}])
    with pytest.raises(RunDirectoryError, match=r"history\.jsonl: line 1: "):
        judge(RunDirectory.open(path))
    (path / "leaders.jsonl").unlink()
    assert RunDirectory.open(path).leader_changes() is None


def test_damaged_rivals_are_named_with_their_file(run_directory: Callable[[list[Line]], Path]) -> None:
    path = run_directory(run_lines())
    (path / "leaders.jsonl").write_text('{"type": "rivals", "at_ns": 5, "terms": {}}\n')
    with pytest.raises(RunDirectoryError, match=r"leaders\.jsonl: no time and two terms"):
        judge(RunDirectory.open(path))


def test_a_slow_clock_makes_the_election_time_out_longer(run_directory: Callable[[list[Line]], Path]) -> None:
    path = run_directory(run_lines())
    (path / "faults.jsonl").write_text('{"name": "clock", "params": {"rate": 0.1}}\n')
    assert read_run(RunDirectory.open(path)).election_ms == 10_000


def test_the_verdict_is_first_for_a_script_and_last_on_a_terminal(tmp_path, capsys, monkeypatch):
    (file := tmp_path / "kv").write_text("\n".join(KV))
    assert cli.call(["check", str(file)]) == 0
    verdict = capsys.readouterr().out.splitlines()[0]
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    assert cli.call(["check", str(file)]) == 0
    assert capsys.readouterr().out.splitlines()[-1] == verdict == "VALID: every response is correct"
