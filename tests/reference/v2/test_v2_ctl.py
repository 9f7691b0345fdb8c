"""`gauntlet-etcdctl` with ETCDCTL_API=2, beside etcdctl 3.4; and migrate and backup."""

from __future__ import annotations

import asyncio
import base64
import re
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest
from support import REFERENCE, wait_until
from support.ctl_runs import Result, Run
from support.v2_servers import Server, encoded, level, witness

pytestmark = pytest.mark.integration
HERE = Path(__file__).parent
V2 = "ETCDCTL_API=2 --timeout=1m --total-timeout=1m"


@pytest.fixture(autouse=True)
def _outputs_go_to(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def ctl(command: str, endpoints: str, program: Sequence[str] = ()) -> Result:
    async def run() -> Result:
        running = Run(command, endpoints, program)
        running.type("typed\n")
        return await running.ended()

    return asyncio.run(run())


def v3_pairs(member: Server, start: str = "/a") -> dict[bytes, tuple[bytes, bool]]:
    """Each key's value, and whether it has a lease."""
    pairs = member.v3("kv/range", key=encoded(start), range_end=encoded("\0")).get("kvs", [])
    return {
        base64.b64decode(kv["key"]): (base64.b64decode(kv.get("value", "")), "lease" in kv) for kv in pairs
    }


def add_learner(member: Server) -> str:
    added = member.v3("cluster/member/add", peerURLs=["http://127.0.0.1:1"], isLearner=True)
    return f"{int(added['member']['ID']):x}"


def await_raft(member: Server) -> None:
    """Makes room for a membership change, with a read that goes through the log and takes no v2 index.

    etcd 3.4 responds to a change before Raft counts it as applied. Raft drops the next change if it comes
    in that gap, and its request times out (etcd-io/etcd#14040).
    """
    assert member.get("/", quorum=True).status == 200


def test_a_session_reads_as_with_etcdctl_3_4_on_etcd_3_4(server: Callable[..., Server]) -> None:
    sides = {server().alone(): (), server(witness()).alone(): witness("etcdctl")}
    learners = {member: add_learner(member) for member in sides}
    level(*sides)

    def neutral(line: str, member: Server) -> object:
        command = re.sub(r"^(ETCDCTL_\S+ )?", rf"\1{V2} ", line).replace("LEARNER", learners[member])
        if line.startswith("member"):
            await_raft(member)
        code, out, err = ctl(command, member.url, sides[member])
        out = re.sub(r'\b[0-9a-f]{12,16}\b|(?<=127.0.0.1):\d\d+|\bm\d\b|[\d:.T-]+Z","ttl":\d+', "*", out)
        # Members stand in the order of their ids.
        return code, sorted(re.split('[\n,"]', out)) if line.startswith(("member", "cluster")) else out, err

    results = [
        (line, *(neutral(line, side) for side in sides))
        for line in (HERE / "session.txt").read_text("utf-8").splitlines()
    ]
    assert [each for each in results if each[1] != each[2]] == []


def test_every_command_and_option_of_etcdctl_3_4_is_there() -> None:
    commands = [""]
    for command in commands:
        theirs, ours = (ctl(f"{V2} {command} --help", "", side).out for side in (witness("etcdctl"), ()))
        options = re.findall(r"^ +(--[\w-]+)", theirs, re.MULTILINE)
        assert ours, command
        assert set(options) <= set(re.findall(r"--[\w-]+", ours)), command
        listed = re.findall(
            r"^ +([a-z-]+)  ", theirs.partition("COMMANDS:")[2].partition("\n\n")[0], re.MULTILINE
        )
        commands += [f"{command} {name}" for name in listed]
    assert len(commands) > 35


def test_the_transcript_and_the_commands_that_go_on(server: Callable[..., Server]) -> None:
    member = server().alone()
    page = (HERE.parents[2] / "docs" / "node" / "v2.md").read_text(encoding="utf-8")
    steps = re.findall(r"^\$ (.*)gauntlet-etcdctl (.*)\n([^$`]*)", page, re.MULTILINE)
    assert len(steps) > 5
    for mode, command, shown in steps:
        assert "".join(ctl(f"{mode and V2} {command}", member.url)[1:]) == shown

    async def follow() -> None:
        watch = Run(f"{V2} watch -f --after-index 1 /app/mode", member.url)
        echo = "sh -c 'echo $ETCD_WATCH_ACTION $ETCD_WATCH_KEY $ETCD_WATCH_VALUE $ETCD_WATCH_MODIFIED_INDEX'"
        runs = Run(f"{V2} exec-watch -r --after-index 3 /app -- {echo}", member.url)
        health = Run(f"{V2} cluster-health -f", member.url)
        member.put("/app/mode", value="red")
        for run, printed in {
            watch: "blue\nred\n",
            runs: "set /app/mode red 4\n",
            health: "next check",
        }.items():
            await run.prints(printed)
            assert (await run.interrupted()).code == 0

    asyncio.run(follow())
    assert ctl(f"{V2} get /app/mode", f"127.0.0.1:1,{member.url}") == (0, "red\n", "")
    assert ctl(f"{V2} get /app/mode", "127.0.0.1:1").code == 2
    told = ctl(f"{V2} --debug -u a:secret set /told x", member.url).err
    assert f"cURL Command: curl -X PUT {member.url}/v2/keys/told -d value=x" in told
    assert "secret" not in told + ctl(f"{V2} --debug user add a:secret", member.url).err
    for command in ("user add root:p", "user passwd root", "auth enable", "-u root user list", "help ls"):
        assert ctl(f"{V2} {command}", member.url).code == 0
    assert ctl(f"{V2} -u root:p user list", member.url) == (1, "", "Insufficient credentials\n")

    member.put("/_etcd/v2/users/intruder")
    assert "need other names" in ctl("migrate", member.url).err


def test_migrate_reads_the_snapshot_and_the_log_of_etcd_3_4(
    server: Callable[..., Server], tmp_path: Path
) -> None:
    old, new = server(witness()).alone("--snapshot-count=3"), server().alone()
    learner = add_learner(old)
    old.put("/empty", dir=True)
    old.put("/brief", dir=True, ttl=9000)
    for key in ("/brief/a", "/d/_hidden", "/d/%C3%BC", "/gone/a", "/swapped"):
        old.put(key, value="ö")
    wait_until(lambda: list(old.folder.glob("member/snap/*.snap")), "a snapshot")
    old.stop(kill=False)
    old.alone()
    # Of these, all that succeed take indexes, which the name of the in-order key shows.
    for status in (204, 410):
        await_raft(old)
        assert old.ask("DELETE", f"/v2/members/{learner}").status == status
    old.ask("PUT", "/v2/auth/roles/r", {"role": "r"})
    old.put("/gone", dir=True, prevExist=True, ttl=0)
    wait_until(lambda: old.get("/gone").status == 404, "the directory to expire")
    old.put("/swapped", value=b"\xff", prevValue="ö")
    old.put("/swapped", value="no", prevValue="ö")
    old.ask("DELETE", "/v2/keys/?recursive=true")
    old.v3("kv/put", key=encoded("/of-v3"))
    queued = old.ask("POST", "/v2/keys/queue").json()["node"]["key"]
    old.stop()

    files = {file: file.stat().st_mtime_ns for file in old.folder.rglob("*")}
    migrate = f"migrate --data-dir {old.folder}"
    assert ctl(f"{migrate} --no-ttl", new.url) == (0, "migrated 4 keys; 0 existed already\n", "")
    assert files == {file: file.stat().st_mtime_ns for file in old.folder.rglob("*")}
    migrate += f" --wal-dir {(old.folder / 'member/wal').rename(tmp_path / 'wal')}"
    assert ctl(migrate, new.url).out == "migrated 1 keys; 4 existed already\n"
    assert v3_pairs(new) == {
        b"/brief/a": ("ö".encode(), True),
        b"/d/_hidden": ("ö".encode(), False),
        "/d/ü".encode(): ("ö".encode(), False),
        b"/swapped": (b"\xff", False),
        queued.encode(): (b"", False),
    }

    program = tmp_path / "transform"
    program.write_text(
        f"#!{sys.executable}\nimport json\nfirst = json.loads(input())\n"
        f"print(json.dumps(dict(key='{encoded('first')}', mod_revision=first['modifiedIndex']), indent=1))"
    )
    program.chmod(0o700)
    assert ctl(f"{migrate} --transformer {program}", new.url).code == 0
    assert v3_pairs(new, "a") == {b"first": (b"", True)}
    for wrong in ("--transformer false", "--transformer cat", "--wal-dir none"):
        assert ctl(f"{migrate} {wrong}", new.url).err.startswith("Error: ")


@pytest.mark.parametrize("kind", ["node", "etcd"])
def test_a_backup_starts_as_another_cluster(server: Callable[..., Server], kind: str) -> None:
    old, new = (server(REFERENCE if kind == "node" else witness()) for _ in range(2))
    old.alone("--snapshot-count=5")
    last = [old.put("/a", value=number) for number in range(9)][-1]
    old.v3("kv/put", key=encoded("of-v3"))
    member_id = old.v3("maintenance/status")["header"]["member_id"]
    old.stop(kill=False)
    command = (
        f"{V2} backup --data-dir {old.folder} --backup-dir {new.folder} --backup-wal-dir {new.folder}.wal"
    )
    assert [ctl(command, "").code for _ in range(2)] == [0, 1]
    read = new.alone("--force-new-cluster", f"--wal-dir={new.folder}.wal").get("/a", quorum=True)
    assert read.json()["node"] == last.json()["node"]
    assert read.headers["x-etcd-cluster-id"] != last.headers["x-etcd-cluster-id"]
    assert new.v3("maintenance/status")["header"]["member_id"] == member_id
    assert b"of-v3" in v3_pairs(new)


def test_commands_of_exec_watch_never_overlap_and_migrated_leases_last(server: Callable[..., Server]) -> None:
    member = server().alone()
    for number in range(4):
        member.put("/a", value=number)

    async def follow() -> None:
        alone = "sh -c 'mkdir lock && sync lock && rmdir lock && echo $ETCD_WATCH_VALUE'"
        runs = Run(f"{V2} exec-watch --after-index 1 /a -- {alone}", member.url)
        await runs.prints("1\n2\n3\n")
        await runs.interrupted()

    asyncio.run(follow())
    member.put("/brief", ttl=8)
    assert ctl("migrate", member.url).code == 0
    (pair,) = member.v3("kv/range", key=encoded("/brief"))["kvs"]
    assert member.v3("lease/timetolive", ID=pair["lease"])["grantedTTL"] == "10"
