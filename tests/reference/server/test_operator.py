"""What goes wrong around a member's process, and what its operator does then."""

from __future__ import annotations

import os
import signal
import subprocess
from pathlib import Path

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness import cli
from gauntlet.reference.server.log import Logger
from released_etcd import Member
from support import DEADLINE, REFERENCE, free_port

RECOVERY = Path(__file__).parents[3] / "docs" / "recovery.md"


def test_the_only_member_is_restored_from_its_database(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    data, peer = tmp_path / "m1.etcd", f"http://127.0.0.1:{free_port()}"
    pairs = {b"%d" % number: b"value %d" % number for number in range(20)}
    with Member(REFERENCE, peer, data, ()) as member:
        for key, value in pairs.items():
            member.call("KV/Put", pb.PutRequest(key=key, value=value), pb.PutResponse)
        member.call("Maintenance/Defragment", pb.DefragmentRequest(), pb.DefragmentResponse)  # commits
        member.how = signal.SIGKILL
    [log] = data.glob("member/wal/*.wal")
    log.write_bytes(log.read_bytes().replace(b"value 3", b"damaged"))
    client = f"http://127.0.0.1:{free_port()}"
    urls = [
        f"--listen-peer-urls={peer}",
        f"--listen-client-urls={client}",
        f"--advertise-client-urls={client}",
    ]
    refused = subprocess.run(
        [*REFERENCE, "--name=m1", *urls], capture_output=True, timeout=DEADLINE, check=False
    )
    assert refused.returncode == 1
    assert b"docs/recovery.md" in refused.stderr

    [command] = [line.split() for line in RECOVERY.read_text().splitlines() if "snapshot restore" in line]
    own = ["--name=m", f"--initial-cluster=m={peer}", f"--initial-advertise-peer-urls={peer}"]
    assert cli.call([*command[1:], *own, "--bump-revision", "1000000", "--mark-compacted"]) == 0
    with Member(REFERENCE, peer, tmp_path / "restored.etcd", ()) as member:
        assert member.everything() == pairs


def test_a_log_that_nobody_reads_holds_nothing_up(monkeypatch: pytest.MonkeyPatch) -> None:
    """Later its reader finds whole lines, and not all of them."""
    reading, writing = os.pipe()
    with open(reading, "rb", buffering=0) as reader, open(writing, "w") as stderr:
        monkeypatch.setattr("sys.stderr", stderr)
        log = Logger()
        for _ in range(300):
            log.info("x" * 10_000)
        read = b""
        while b"again" not in read:
            read += reader.read(1 << 16)
            log.info("again")
    lines = read.splitlines()[:-1]
    assert 100 < len(lines) < 300
    assert all(line.startswith(b'{"level"') and line.count(b"}") == 1 for line in lines)
