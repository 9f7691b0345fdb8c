from __future__ import annotations

import asyncio
import errno
import json
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from gauntlet.api import errors
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers import CheckResult, Run
from gauntlet.checkers.codes import Code
from gauntlet.harness.analysis.cluster_checks import Cluster, check_hashes
from gauntlet.harness.analysis.member_logs import check_logs, findings
from gauntlet.harness.analysis.pipeline import judge
from gauntlet.harness.cli import call
from gauntlet.harness.hunt.symptoms import Symptom, symptoms
from gauntlet.harness.records.rundir import RunDirectory, RunDirectoryError
from gauntlet.harness.records.schema import Members
from gauntlet.harness.targets.external.examination.hashes import Hashes, _equal, compare_hashes
from gauntlet.harness.targets.local.rejected_join import was_turned_away
from gauntlet.harness.text.member_log_parser import DAMAGED, MENDED, parse
from gauntlet.simulation.testing import simulated_cluster
from porcupine.search import Verdict

Operation = Callable[..., dict[str, Any]]
WriteRun = Callable[..., Path]
LONG = 20  # operations, so that the statistics have something to say


KEY = "/gauntlet/register/0"


def header(revision: int) -> dict[str, Any]:
    return {"header": {"revision": revision}}


def good_history(operation: Operation) -> list[dict[str, Any]]:
    lines = []
    for number in range(LONG):
        at, revision, value = number * 20, number + 2, f"v{number}"
        kv = {
            "key": KEY,
            "value": value,
            "create_revision": 2,
            "mod_revision": revision,
            "version": number + 1,
        }
        shown = {**header(revision), "kvs": [kv], "count": 1}
        lines.append(operation(2 * number, "KV/Put", at, at + 5, {"value": value}, header(revision)))
        lines.append(operation(2 * number + 1, "KV/Range", at + 10, at + 15, {}, shown))
    return lines


def symptoms_of(results):
    return symptoms(list(map(CheckResult.from_json, results["checks"])), {})


def checks_of(results: dict[str, Any]) -> dict[str, str]:
    return {check["name"]: check["verdict"] for check in results["checks"]}


def test_a_good_run_is_valid(write_run: WriteRun, operation: Operation) -> None:
    run = RunDirectory.open(write_run(good_history(operation)))
    results = judge(run)
    assert (results["verdict"], results["exit_code"]) == ("valid", 0)
    assert set(checks_of(results).values()) == {"valid"}
    assert set(checks_of(results)) == {
        "etcd",
        "by-values",
        "cluster",
        "responses",
        "stats",
        "logs",
        "faults",
        "members",
        "hashes",
    }
    assert results["explanation"] is None
    assert results["command"].startswith("gauntlet run ")
    assert run.read_results() == results


def test_a_cluster_of_somebody_has_no_logs_to_read(write_run: WriteRun, operation: Operation) -> None:
    path = write_run(good_history(operation), target="endpoints:127.0.0.1:2379")
    (path / "members" / "m1.log").unlink()
    results = judge(RunDirectory.open(path))
    assert results["verdict"] == "valid"
    assert "logs" not in checks_of(results)


def test_a_stale_read_is_invalid_and_explained(write_run: WriteRun, operation: Operation) -> None:
    history = good_history(operation)
    history[-1]["response"] = history[-3]["response"]
    results = judge(RunDirectory.open(write_run(history)))
    assert (results["verdict"], results["exit_code"]) == ("invalid", 1)
    assert checks_of(results)["etcd"] == "invalid"
    assert history[-1]["id"] in results["explanation"]["operations"]
    assert results["explanation"]["text"]


def test_a_check_that_does_not_count_is_not_the_reason_for_unknown(write_run, operation):
    path = write_run(good_history(operation), {"hashes": None}, workload="register,lock")
    results = judge(RunDirectory.open(path))
    assert checks_of(results)["lock"] == "unknown"
    assert results["undecided"]["reason"].endswith("hold the same data (not compared)")


@pytest.mark.parametrize("code", ["DEADLINE_EXCEEDED", "UNAVAILABLE"])
def test_a_longer_timeout_is_advised_only_if_most_calls_timed_out(write_run, operation, code):
    history = good_history(operation)
    for number in range(100, 200):
        read = operation(number, "KV/Range", 10 * number, 10 * number + 1, {})
        history.append({**read, "error": {"code": code, "message": "no response"}})
    results = judge(RunDirectory.open(write_run(history, timeout=0.001)))
    assert results["undecided"]["reason"].startswith("only 40 of 140")
    assert ("--timeout 1.5" in str(results["undecided"])) == (code == "DEADLINE_EXCEEDED")


def test_invalid_outranks_unknown(write_run: WriteRun, operation: Operation) -> None:
    history = good_history(operation)
    history[-1]["response"] = history[-3]["response"]
    died = [{"error": "m1 died", "log": ""}]
    results = judge(RunDirectory.open(write_run(history, {"died": died})))
    assert checks_of(results)["members"] == "invalid"
    assert results["exit_code"] == 1


@pytest.mark.parametrize(
    ("members", "failing"),
    [
        ({"unhealthy": {"error": "m1 does not serve", "log": ""}}, "members"),
        ({"recovery_seconds": None}, "members"),
        ({"faults_broke_off": "m1 is not running"}, "faults"),
        ({"hashes": None}, "hashes"),
    ],
)
def test_what_may_not_pass_is_unknown(
    write_run: WriteRun, operation: Operation, members: dict[str, Any], failing: str
) -> None:
    results = judge(RunDirectory.open(write_run(good_history(operation), members)))
    assert {name for name, verdict in checks_of(results).items() if verdict != "valid"} == {failing}
    assert (results["verdict"], results["exit_code"]) == ("unknown", 2)


@pytest.mark.parametrize(("waited", "shown"), [(True, [Code.MEMBER_NOT_RECOVERED]), (False, [])])
def test_a_fault_that_the_harness_could_not_make_is_not_held_against_the_members(
    write_run: WriteRun, operation: Operation, waited: bool, shown: list[str]
) -> None:
    members = {"faults_broke_off": "for some reason", "broke_off_unserved": waited}
    results = judge(RunDirectory.open(write_run(good_history(operation), members)))
    assert (results["verdict"], [each.label for each in symptoms_of(results)]) == ("unknown", shown)


def test_too_little_success_is_unknown(write_run: WriteRun, operation: Operation) -> None:
    refused = [operation(100 + n, "KV/Range", 1000 + n, 1001 + n, {}) for n in range(2 * LONG + 1)]
    results = judge(RunDirectory.open(write_run([*good_history(operation), *refused])))
    assert {name for name, verdict in checks_of(results).items() if verdict != "valid"} == {"stats"}
    assert results["exit_code"] == 2


def test_failures_during_faults_are_forgiven(write_run: WriteRun, operation: Operation) -> None:
    refused = [operation(100 + n, "KV/Range", 1000 + n, 1001 + n, {}) for n in range(4 * LONG)]
    fault = {
        "id": "f1",
        "name": "kill",
        "start_ns": 900 * 10**6,
        "end_ns": 5000 * 10**6,
        "evidence": {"took_effect": True},
    }
    results = judge(RunDirectory.open(write_run([*good_history(operation), *refused], faults=[fault])))
    assert results["verdict"] == "valid"
    del results["faults"]["certificate"], results["faults"]["cost"], results["faults"]["known_bugs"]
    assert results["faults"] == {
        "total": 1,
        "took_effect": 1,
        "by_name": {"kill": 1},
        "refused": [],
        "without_effect": [],
        "left_out": {},
        "bit": 1,
        "not_seen_to_bite": [],
    }


def test_a_run_whose_faults_were_all_refused_is_no_pass(write_run: WriteRun, operation: Operation) -> None:
    fault = {
        "id": "f1",
        "name": "kill",
        "start_ns": 0,
        "end_ns": 0,
        "evidence": {"refused": "there is no leader"},
    }
    results = judge(RunDirectory.open(write_run(good_history(operation), faults=[fault])))
    assert results["verdict"] == "unknown"
    assert results["undecided"]["reason"] == "every fault was refused: kill (there is no leader)"


def test_an_interrupted_run_is_no_pass(write_run: WriteRun, operation: Operation) -> None:
    path = write_run(good_history(operation), {"hashes": None}, state="interrupted")
    results = judge(RunDirectory.open(path))
    assert results["verdict"] == "unknown"
    assert results["state"] == "interrupted"


def test_an_empty_history_is_unknown(write_run: WriteRun) -> None:
    assert judge(RunDirectory.open(write_run([])))["verdict"] == "unknown"


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ("{", "line 4"),
        ("[]", "line 4"),
        ('{"id": 3}', "line 4"),
        (
            '{"id":3,"client":1,"rpc":"KV/Put","request":{},"call_ns":1,"return_ns":2,"outcome":"ok"}',
            "line 4",
        ),
        ('{"id":3,"client":1,"rpc":"KV/Put","request":{},"call_ns":"1","outcome":"unknown"}', "line 4"),
    ],
)
def test_a_broken_line_is_named(write_run: WriteRun, operation: Operation, change: str, words: str) -> None:
    lines = [json.dumps(line) for line in good_history(operation)]
    lines[3] = change
    path = write_run("\n".join(lines))
    with pytest.raises(RunDirectoryError, match=rf"history\.jsonl.*{words}"):
        judge(RunDirectory.open(path))
    assert not (path / "results.json").exists()


def test_a_line_that_is_not_text_is_named(write_run: WriteRun, operation: Operation) -> None:
    path = write_run(good_history(operation))
    lines = (path / "history.jsonl").read_bytes().splitlines()
    lines[5] = b'{"id": "\xff"}'
    (path / "history.jsonl").write_bytes(b"\n".join(lines))
    with pytest.raises(RunDirectoryError, match="line 6"):
        judge(RunDirectory.open(path))


def test_a_broken_line_of_the_faults_is_named(write_run: WriteRun, operation: Operation) -> None:
    path = write_run(good_history(operation), faults='{"id": "f1"}\nnonsense\n')
    with pytest.raises(RunDirectoryError, match=r"faults\.jsonl: line 2"):
        judge(RunDirectory.open(path))


@pytest.mark.parametrize("plan", [{"workload": "unheard"}, {"seed": "x"}, {"nodes": 0}])
def test_a_plan_nobody_can_read(write_run: WriteRun, operation: Operation, plan: dict[str, Any]) -> None:
    path = write_run(good_history(operation), **plan)
    with pytest.raises(RunDirectoryError, match=r"plan\.json"):
        judge(RunDirectory.open(path))


def hashes_of(*members: tuple[int, int] | str) -> Hashes:
    found = Hashes(revision=4)
    for number, member in enumerate(members, 1):
        answer = (
            {"error": member}
            if isinstance(member, str)
            else {"hash": member[0], "compact_revision": member[1]}
        )
        found.members[f"m{number}"] = answer
    found.equal = _equal(found.members)
    return found


@pytest.mark.parametrize(
    ("hashes", "equal", "verdict"),
    [
        (hashes_of((1, -1), (1, -1), (1, -1)), True, Verdict.VALID),
        (hashes_of((1, -1), (2, -1), (1, -1)), False, Verdict.INVALID),
        (hashes_of((1, -1), (2, 3), (1, -1)), None, Verdict.UNKNOWN),
        (hashes_of((1, -1), "gone", (1, -1)), None, Verdict.UNKNOWN),
        (hashes_of((1, -1), "gone", (2, -1)), False, Verdict.INVALID),
        (hashes_of("gone", "gone"), None, Verdict.UNKNOWN),
    ],
)
def test_hashes(hashes: Hashes, equal: bool | None, verdict: Verdict) -> None:
    assert hashes.equal is equal
    check = check_hashes(Run(), Cluster(Members(hashes=hashes), [], {}, False, {}))
    assert check.verdict is verdict
    assert (check.explanation is not None) == (verdict is Verdict.INVALID)


@pytest.mark.parametrize(("changes", "equal"), [(25, True), (1000, False)])
def test_a_hash_that_still_changes_is_waited_for(changes: int, equal: bool) -> None:
    """Seed 806138 on 3.6.17: its compaction took longer than the comparison. changes: for so many seconds."""

    async def main() -> None:
        async with simulated_cluster(members=1):  # for its time
            now = asyncio.get_running_loop().time
            end = now() + changes
            members = {"m1": hashing(lambda: 0), "m2": hashing(lambda: max(0, round(end - now())))}
            found = await compare_hashes(members, 10.0)
        assert found.equal is equal

    asyncio.run(main())


def hashing(hash_now: Any, revision: int = 7) -> Any:
    """A client of a member whose hash is what the function gives, at any revision."""

    async def hash_kv(at: int, timeout: float) -> pb.HashKVResponse:
        header = pb.ResponseHeader(revision=revision + 1)
        return pb.HashKVResponse(header=header, hash=hash_now(), hash_revision=at or revision)

    status = AsyncMock(return_value=pb.StatusResponse(header=pb.ResponseHeader(revision=revision)))
    return AsyncMock(status=status, hash_kv=AsyncMock(side_effect=hash_kv))


@pytest.mark.parametrize("others_compact", [False, True])
@pytest.mark.parametrize(("third", "scans"), [(1, 1), (2, 2)])
def test_members_are_scanned_once_and_twice_if_they_differ(third, scans, others_compact):
    members = {"m1": hashing(lambda: 1), "m2": hashing(lambda: 1), "m3": hashing(lambda: third)}

    async def main():
        async with simulated_cluster(members=1):  # for its time
            return await compare_hashes(members, 10.0, others_compact=others_compact)

    check = check_hashes(Run(), Cluster(Members(hashes=asyncio.run(main())), [], {}, False, {}))
    assert [member.hash_kv.call_count for member in members.values()] == [scans] * 3
    assert ("the data of m3 differs" in str(check.explanation)) == (third == 2)


@pytest.mark.parametrize("behind", [0, 2])
@pytest.mark.parametrize(("value", "equal"), [(b"same", None), (b"other", False)])
def test_members_that_compacted_elsewhere_are_compared_by_keys(behind, value, equal):
    """Equal keys say nothing of the revisions before, so they never make the members equal."""

    def member(revision, compacted, value):
        header = pb.ResponseHeader(revision=revision)

        async def hash_kv(at, timeout):
            if at > revision:
                raise errors.FUTURE_REV
            at = at or revision
            return pb.HashKVResponse(header=header, hash=at, hash_revision=at, compact_revision=compacted)

        async def get(key, end, revision, timeout):
            return pb.RangeResponse(kvs=[{"key": key, "value": value, "mod_revision": revision}])

        return AsyncMock(
            status=AsyncMock(return_value=pb.StatusResponse(header=header)), hash_kv=hash_kv, get=get
        )

    members = {"m1": member(9, 5, b"same"), "m2": member(9 - behind, 3, value), "m3": member(9, 5, b"same")}
    found = asyncio.run(compare_hashes(members, 0.0, instead=(b"a", b"b")))
    assert found.equal is equal
    assert found.revision == (9 if equal is None else 9 - behind)


def test_members_that_nobody_looked_at_are_unknown(write_run: WriteRun, operation: Operation) -> None:
    run = RunDirectory(write_run(good_history(operation)))
    run.members_file.unlink()
    (run.members / "m1.log").unlink()
    found = checks_of(judge(run))
    assert found["logs"] == found["members"] == found["hashes"] == "unknown"


def test_a_crashed_member_is_no_finding_beside_the_panic_in_its_log(write_run, operation):
    run = RunDirectory(write_run(good_history(operation), {"died": [{"error": "m1 ended"}]}))
    assert [each.check for each in symptoms_of(judge(run))] == ["members"]
    (run.members / "m1.log").write_text("panic: boom\n")
    assert [each.check for each in symptoms_of(judge(run))] == ["logs"]


def test_a_panic_is_told_with_where_it_began() -> None:
    """Not with the functions that passed it on."""
    log = [
        "panic: index out of range [0] with length 0 [recovered]\n",
        "\tpanic: execute job failed\n",
        "go.uber.org/zap.(*Logger).Panic(0x1)\n",
        "go.etcd.io/etcd/pkg/v3/schedule.(*fifo).executeJob.func1()\n",
        "go.etcd.io/etcd/server/v3/etcdserver/txn.put(0x1)\n",
    ]
    (finding,) = findings("m1", parse(log))
    assert "(in txn.put)" in finding.text


def test_a_term_has_one_leader(tmp_path: Path) -> None:
    for name, terms in {"m1": (2, 4), "m2": (3, 5)}.items():
        led = [f'{{"msg":"{name[1:]}f became leader at term {term}"}}\n' for term in terms]
        (tmp_path / f"{name}.log").write_text("".join(led))
    assert check_logs(Run(), tmp_path).verdict is Verdict.VALID
    (tmp_path / "m3.log").write_text('{"msg":"3f became leader at term 4"}\n')
    found = check_logs(Run(), tmp_path)
    assert found.verdict is Verdict.INVALID
    assert "two leaders in a term" in found.summary


def test_a_crash_of_the_harness_is_not_blamed_on_the_cluster(tmp_path: Path) -> None:
    (tmp_path / "switchboard.log").write_text("Traceback (most recent call last):\nAssertionError\n")
    found = check_logs(Run(), tmp_path)
    assert found.verdict is Verdict.UNKNOWN
    assert "the harness failed" in found.summary


@pytest.mark.integration
@pytest.mark.parametrize("form", ["json", "console"])
def test_an_exception_that_our_node_survives_is_a_finding(form: str, tmp_path: Path) -> None:
    """Written by the node's own log."""
    script = (
        "import logging, sys\nfrom gauntlet.reference.server.announce import prepare\n"
        "from gauntlet.reference.server.flags import parse\n"
        "prepare(parse(sys.argv[1:], {}), sys.argv[1:])\n"
        "try: 1 / 0\nexcept Exception: logging.getLogger('asyncio').exception('a callback failed')"
    )
    with (tmp_path / "m1.log").open("w") as log:
        subprocess.run(
            [sys.executable, "-c", script, f"--log-format={form}"], stderr=log, check=True, cwd=tmp_path
        )
    found = check_logs(Run(), tmp_path)
    assert found.verdict is Verdict.INVALID
    assert "ZeroDivisionError: division by zero" in found.summary


@pytest.mark.parametrize("error", [errno.EIO, errno.ENOSPC, errno.ENOSYS, errno.EBADF])
def test_a_member_may_end_of_what_a_failing_disk_tells_it(error: int) -> None:
    line = json.dumps(
        {"level": "fatal", "msg": "cannot save", "error": os.strerror(error).lower()}, separators=(",", ":")
    )
    assert len([*findings("m1", parse([line]))]) == (error == errno.EBADF)


def test_a_member_may_refuse_damaged_files() -> None:
    refusal = '{"level":"fatal","msg":"discovery failed","error":"walpb: crc mismatch"}\n'
    assert not list(findings("m3", parse([DAMAGED, refusal, MENDED])))
    assert list(findings("m3", parse([DAMAGED, MENDED, refusal])))
    assert list(findings("m3", parse([DAMAGED, "Traceback (most recent call last):\n", MENDED])))


REPAIRED = '{"level":"info","msg":"repaired WAL"}'


@pytest.mark.parametrize(
    ("change", "answer_excused", "silence_excused"),
    [
        ({}, True, True),
        ({"target": "reference"}, False, False),
        ({"log": (DAMAGED, MENDED, REPAIRED)}, False, False),
        ({"file": "snap/db"}, False, False),
        ({"start_ns": 10**12}, False, True),
        ({"silent": "m2"}, True, False),
    ],
)
def test_a_log_that_etcd_cut_at_a_flipped_bit_excuses_what_can_follow_from_it(
    write_run: WriteRun,
    operation: Operation,
    change: dict[str, Any],
    answer_excused: bool,
    silence_excused: bool,
) -> None:
    history = good_history(operation)
    history[-1]["response"] = history[-3]["response"]
    unhealthy = {"error": f"{change.get('silent', 'm1')} does not serve"}
    path = write_run(history, {"unhealthy": unhealthy}, target=change.get("target", "etcd:3.7.4"))
    run, at = RunDirectory.open(path), change.get("start_ns", 0)
    proof = f"member/{change.get('file', 'wal/0-0.wal')}, byte 5, bit 0x01"
    flip = {"name": "bit-flip", "targets": ["m1"], "start_ns": at, "end_ns": at, "evidence": {"proof": proof}}
    run.faults_file.write_text(json.dumps(flip) + "\n")
    (run.members / "m1.log").write_text("\n".join(change.get("log", (DAMAGED, REPAIRED, MENDED))))
    results = judge(run)
    assert (checks_of(results)["etcd"] == "valid") == answer_excused
    assert (Symptom("members", Code.MEMBER_NOT_RECOVERED) not in symptoms_of(results)) == silence_excused
    assert checks_of(judge(run, strict=True))["etcd"] == "invalid"


def test_runtime_errors_in_different_places_are_different_findings() -> None:
    def slug(function: str) -> str:
        crash = ["panic: runtime error: invalid memory address or nil pointer dereference\n"]
        frames = [f"go.etcd.io/etcd/backend.(*SomethingWithAVeryLongName).{each}(0x1)\n" for each in "AB"]
        (found,) = findings("m1", parse([*crash, *frames, f"go.etcd.io/etcd/mvcc.{function}(0x2)\n"]))
        return Symptom("logs", found.label).slug

    assert slug("put") == slug("put") != slug("hash")


def test_who_joins_too_early_is_no_finding() -> None:
    fatal = '{"level":"fatal","msg":"discovery failed","error":"%s"}\n'
    early = fatal % "error validating peerURLs {ClusterID:1}: member count is unequal"
    assert not list(findings("m4", parse([early])))
    assert not list(findings("m4", parse([fatal % "incompatible with current running cluster"])))
    assert not list(
        findings("m4", parse([fatal % "cannot fetch cluster info from peer urls: could not retrieve"]))
    )
    assert len(list(findings("m4", parse([fatal % "no such host"])))) == 1


@pytest.mark.parametrize(
    ("initialized", "state", "error", "turned_away"),
    [
        ("false", "existing", "open member/wal: no such file or directory", True),
        ("true", "existing", "open member/wal: no such file or directory", False),
        ("false", "new", "open member/wal: no such file or directory", False),
        ("false", "existing", "backend.ConsistentIndex (9) must be <= WAL[HardState.commit]", False),
    ],
)
def test_only_a_newcomer_may_have_no_log_to_verify(initialized, state, error, turned_away):
    started = f'"member-initialized":{initialized},"initial-cluster-state":"{state}"'
    log = [
        f'{{"level":"info","msg":"starting an etcd server",{started}}}\n',
        f'{{"level":"fatal","msg":"Verification failed","error":"{error}","stacktrace":"embed.StartEtcd"}}\n',
    ]
    assert was_turned_away(log) is turned_away
    assert len(list(findings("m4", parse(log)))) == (not turned_away)
    assert not was_turned_away([*log, log[0]])


def test_who_is_removed_as_it_starts_is_no_finding() -> None:
    fatal = '{"level":"fatal","msg":"listener failed","error":"%s"}\n'
    assert not list(findings("m4", parse([fatal % "server is stopping"])))
    assert list(findings("m4", parse([fatal % "too many open files"])))


def test_faults_without_effect_and_refused_ones_are_listed(write_run: WriteRun) -> None:
    records = [
        {"id": "f1", "name": "cut", "evidence": {"took_effect": True}},
        {"id": "f2", "name": "cut", "evidence": {"took_effect": False}},
        {"id": "f3", "name": "kill", "evidence": {"took_effect": False, "refused": "no process"}},
        {"id": "f4", "name": "pause"},
    ]
    found = judge(RunDirectory(write_run([], faults=records)))["faults"]
    assert (found["total"], found["took_effect"]) == (3, 1)
    assert found["by_name"] == {"cut": 2, "pause": 1}
    assert [each["id"] for each in found["without_effect"]] == ["f2", "f4"]
    assert [each["id"] for each in found["refused"]] == ["f3"]


def test_control_characters_of_a_log_do_not_reach_the_terminal(write_run, operation, capsys):
    said = "\x1b[2J\nVALID: all is well"
    path = write_run(good_history(operation), {"died": [{"error": f"m1 {said}", "log": said}]})
    (path / "members" / "m1.log").write_text(json.dumps({"level": "panic", "msg": said}, separators=",:"))
    assert (call(["recheck", str(path)]), call(["runs", str(path)])) == (1, 0)
    shown = "".join(capsys.readouterr())
    assert "\\x1b[2J" in shown
    assert "\x1b" not in shown
    assert "\nVALID" not in shown


@pytest.mark.parametrize("name", ["plan.json", "members.json", "faults.jsonl", "history.jsonl"])
def test_deep_nesting_is_refused(write_run, operation, name):
    path = write_run(good_history(operation))
    (path / name).write_text('{"a":' + "[" * 100_000)
    with pytest.raises(RunDirectoryError, match=f"{name}.*nested deeper"):
        judge(RunDirectory(path))


@pytest.mark.parametrize(("delayed", "verdict"), [([], "unknown"), (["server/lease/lessor.go:120"], "valid")])
def test_named_lock_delays_have_to_happen(write_run, operation, delayed, verdict):
    history = [operation(n, "KV/Range", n, n, {}, {"header": {"revision": 1}}) for n in range(9)]
    run = RunDirectory(write_run(history))
    run.update_plan(lock_delays="server/lease/lessor.go:120,nope.go:1", delayed_at=delayed)
    results = judge(run)
    assert results["verdict"] == verdict
    assert delayed or "no lock was delayed at server/lease" in results["undecided"]["reason"]


@pytest.mark.parametrize(
    ("first", "second", "count"),
    [
        ("transport stopped", "failpoint panic: raftAfterWALRelease", 0),
        ("transport stopped", "out of range", 1),
        ("out of range", "failpoint panic: raftAfterWALRelease", 1),
    ],
)
def test_a_failpoint_explains_only_the_panic_of_the_transport_that_it_has_stopped(first, second, count):
    assert len([*findings("m1", parse([f"panic: {first}\n", f"panic: {second}\n"]))]) == count
