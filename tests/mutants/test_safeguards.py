"""Safeguards of the node outside raft: without any one of them, a quick test fails.

SAFEGUARDS lists, by the tests that notice, what is taken out of the code: its name, a file, a piece of its
source, and what takes its place. Whoever changes one of these lines changes the table too. The campaign runs
those tests on a changed copy of the source. Raft's table is in tests/reference/raft/test_raft_rules.py.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

TOP = Path(__file__).resolve().parents[2]

SAFEGUARDS: dict[str, list[tuple[str, str, str, str]]] = {
    "test_disk_power test_disk": [
        (
            "the name of a new segment is synced",
            "server/disk.py",
            "self._files.fsync(self._wal_dir_fd)",
            "pass",
        ),
        ("needed segments stay", "server/disk.py", "self._segments[0][0] >= self._released", "False"),
        ("a failed disk writes no more", "server/disk.py", "if self._failed is not None:", "if False:"),
        ("a snapshot keeps the vote", "server/disk.py", "last.vote if term == last.term else 0", "0"),
    ],
    "test_disk_power test_disk_contract": [
        (
            "pages are synced before meta",
            "server/database.py",
            "commit.pages, self._sync",
            "commit.pages, False",
        ),
        ("an interrupted install is finished", "server/database.py", "self._index() < index", "False"),
        (
            "a copy keeps its file open",
            "server/database.py",
            "if not self._readers:",
            "if self._readers >= 0:",
        ),
        ("damage is not defragmented away", "server/database.py", "reader.check()", "pass"),
    ],
    "test_apply test_node_auth": [
        ("leases get their keys back", "apply.py", "self.lessor.attach(lease_id, key)", "pass"),
        ("long entries are checked", "apply.py", "self._check(request)\n            late", "late"),
        ("a replay makes no tokens", "apply.py", "index <= last_index", "False"),
        ("nested puts count for the quota", "mvcc/decoded.py", "op.cost if isinstance(op, Txn) else 0", "0"),
    ],
    "test_operations": [
        ("no compaction of the future", "mvcc/store.py", "at > self.current_revision", "False"),
        ("nested txns share the limit", "mvcc/checks.py", "allowed - most", "allowed"),
        ("no delete behind a nested put", "mvcc/checks.py", "later.add_all(inner_deleted)", "pass"),
    ],
    "test_watch_hub": [
        (
            "no catching up across a compaction",
            "mvcc/watch.py",
            "first < (spared or store).compact_revision",
            "False",
        ),
        ("no progress ahead of events", "mvcc/watch.py", "self._notified != revision", "False"),
        ("no progress before the start", "mvcc/watch.py", " or watcher.start_revision > revision", ""),
        (
            "watchers keep their place in a snapshot",
            "mvcc/watch.py",
            "max(watcher.next_revision, reached)",
            "watcher.next_revision",
        ),
    ],
    "test_state_lease test_node_leases": [
        ("an expired lease is not renewed", "lease.py", "raise RevokePendingError", "pass"),
        (
            "a lost revocation is repeated",
            "lease.py",
            "self._schedule(lease_id, now + RETRY_INTERVAL)",
            "pass",
        ),
        ("a stalled leader expires nothing", "node.py", "self.is_leader and not stalled", "self.is_leader"),
        ("a stalled leader asks a quorum", "node.py", " and self._clock() > self._in_doubt_until", ""),
        ("a stalled leader renews nothing at once", "services/lease.py", " and node.has_not_stalled", ""),
    ],
    "test_auth_store test_apply test_node_auth": [
        ("a deleted role leaves its users", "auth/store.py", "self._take_role(user, name)", "pass"),
        ("comparing is reading", "apply_auth.py", "in txn.compares:", "in ():"),
        (
            "both branches need rights",
            "apply_auth.py",
            "txn.success + txn.failure",
            "txn.success",
        ),
        ("leases are judged by new rights", "apply_auth.py", " or known.revision != revision", ""),
    ],
    "test_state_membership test_node_members": [
        ("a removed id stays out", "cluster.py", "number in self._removed or ", ""),
        ("refused changes are not stored", "cluster.py", "self._restore(number)", "pass"),
        ("raft hears of no refused change", "reconfigure.py", "result.error is None", "True"),
    ],
    "test_node_waiting test_node_leases": [
        (
            "a late long entry is not proposed",
            "proposals.py",
            "in self._long if data in self.unanswered",
            "in self._long",
        ),
        (
            "a cancelled change is not proposed",
            "proposals.py",
            "self._changes[0].id in self.unanswered",
            "True",
        ),
        ("a leader's own are not forwarded", "proposals.py", "raft.role is not Role.LEADER", "False"),
        ("a stalled leader steps down", "node.py", "self._follow_leader(self.raft.leader)", "pass"),
        ("an old read index is ignored", "reads.py", "context not in self._ids", "not self._ids"),
        ("a lost read index is asked again", "reads.py", "now >= self._retry_at", "False"),
        ("reads time out", "reads.py", "now - self._asked_at >= self._timeout", "False"),
    ],
    "test_wire_connection": [
        (
            "unfinished messages are bounded",
            "wire/calls.py",
            "connection.partial_bytes > self.terms.limits.partial_bytes",
            "False",
        ),
        (
            "unanswered requests are bounded",
            "wire/connection.py",
            "self._under_way <= self.limits.under_way_bytes",
            "True",
        ),
        (
            "unread answers are bounded",
            "wire/connection.py",
            "self.sender.backlog > self.limits.backlog_bytes",
            "False",
        ),
    ],
    "test_http1_server": [
        (
            "unwanted bodies are bounded",
            "wire/http1.py",
            "body.received > self.limits.discard_bytes",
            "False",
        ),
    ],
}
ROWS = [pytest.param(tests, *row, id=name) for tests, rows in SAFEGUARDS.items() for name, *row in rows]


def source(top: Path, file: str) -> Path:
    root = "api" if file.startswith("wire/") else "reference"
    return top / root / "gauntlet" / root / file


def files_of(tests: str) -> list[Path]:
    return [next(TOP.glob(f"tests/*/*/{name}.py")) for name in tests.split()]


@pytest.fixture
def copy(tmp_path: Path) -> Path:
    for root in ("api", "reference"):
        shutil.copytree(TOP / root, tmp_path / root)
    return tmp_path


def run(tests: str, copy: Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [
            sys.executable,
            "-m",
            "pytest",
            "-qx",
            "--tb=line",
            "-pno:cacheprovider",
            "--tier=unit",
            "--tier=integration",
            *files_of(tests),
        ],
        cwd=copy,
        env={**os.environ, "PYTHONPATH": f"{copy / 'api'}{os.pathsep}{copy / 'reference'}"},
        capture_output=True,
        text=True,
        timeout=120,
    )


def test_the_table_fits_the_code() -> None:
    for tests, rows in SAFEGUARDS.items():
        assert files_of(tests)
        for name, file, old, _ in rows:
            assert source(TOP, file).read_text(encoding="utf-8").count(old) == 1, name


@pytest.mark.nightly
@pytest.mark.parametrize("tests", SAFEGUARDS)
def test_control(tests: str, copy: Path) -> None:
    done = run(tests, copy)
    assert done.returncode == pytest.ExitCode.OK, done.stdout


@pytest.mark.nightly
@pytest.mark.parametrize(("tests", "file", "old", "new"), ROWS)
def test_a_missing_safeguard_is_noticed(tests: str, file: str, old: str, new: str, copy: Path) -> None:
    path = source(copy, file)
    path.write_text(path.read_text(encoding="utf-8").replace(old, new), encoding="utf-8")
    done = run(tests, copy)
    print(*done.stdout.splitlines()[-3:], sep="\n")
    assert done.returncode == pytest.ExitCode.TESTS_FAILED
