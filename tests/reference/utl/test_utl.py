"""`gauntlet utl` on files of our own making, without any program of etcd's."""

from __future__ import annotations

import hashlib
import json
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from gauntlet.harness import cli
from gauntlet.reference.backend import BUCKETS, KEY, META, MemoryBackend
from gauntlet.reference.formats.bolt.reader import Reader
from gauntlet.reference.mvcc.store import Store
from gauntlet.reference.server.config import SEGMENT_BYTES
from gauntlet.reference.server.disk import FileDisk
from gauntlet.reference.server.system import SystemFiles
from gauntlet.reference.steps import finished
from gauntlet.reference.utl.file import DatabaseFile

Capture = pytest.CaptureFixture[str]
Utl = Callable[..., tuple[int, str, str]]
PAGE = 4096


@pytest.fixture
def utl(capsys: Capture) -> Utl:
    """Exit code, stdout and stderr of `gauntlet utl`."""

    def run(*arguments: object) -> tuple[int, str, str]:
        capsys.readouterr()
        return cli.call(["utl", *map(str, arguments)]), *capsys.readouterr()

    return run


@pytest.fixture
def store() -> Store:
    """1,000 keys in 2,000 revisions."""
    store = Store(MemoryBackend())
    for number in range(2000):
        store.put(b"key%d" % (number % 1000), b"%d" % number * 20)
    store.backend.commit(2005, 3)
    return store


@pytest.fixture
def database(store: Store, tmp_path: Path) -> Path:
    path = tmp_path / "db"
    with DatabaseFile(path, 1, write=True, create=True) as file:
        file.fill(PAGE, {name: store.backend.range(name, b"", b"") for name in BUCKETS})
    return path


def pages(path: Path) -> Reader:
    data = path.read_bytes()
    return Reader(lambda offset, length: data[offset : offset + length])


def damage(path: Path, page: int) -> None:
    with path.open("r+b") as file:
        file.seek(page * PAGE)
        file.write(bytes(16))


def test_what_is_in_a_database(store: Store, database: Path, utl: Utl) -> None:
    code, out, _ = utl("snapshot", "status", database, "-w", "json")
    assert code == 0
    found = json.loads(out)
    assert (found["revision"], found["totalKey"]) == (2001, 1000)
    assert found["totalSize"] == database.stat().st_size
    hashed = finished(store.hash_kv())
    assert utl("hashkv", database)[1] == f"{hashed.hash}, 2001, {hashed.compact_revision}\n"
    assert utl("dump-db", "list-bucket", database)[1].split() == list(BUCKETS)
    last = utl("dump-db", "iterate-bucket", database, "key", "--decode", "--limit", 1)[1]
    assert last.startswith(
        'rev={Revision:{Main:2001 Sub:0} tombstone:false}, value=[key "key999" | val "1999'
    )


def test_a_snapshot_becomes_a_directory(database: Path, tmp_path: Path, utl: Utl) -> None:
    content = database.read_bytes()
    database.write_bytes(content + hashlib.sha256(content).digest())
    data = tmp_path / "data"
    flags = (
        *("--name", "b", "--initial-cluster", "a=http://127.0.0.1:1,b=http://127.0.0.1:2"),
        *("--initial-advertise-peer-urls", "http://127.0.0.1:2", "--data-dir", data),
    )
    assert utl("snapshot", "restore", database, *flags)[0] == 0
    disk = FileDisk(SystemFiles(), time.monotonic, data, segment_bytes=SEGMENT_BYTES)
    recovered = disk.load()
    disk.close()
    assert recovered.snapshot is not None
    assert (recovered.snapshot.index, recovered.hard_state.commit) == (2, 2)
    assert recovered.node_id in recovered.snapshot.conf_state.voters
    tree = json.loads(recovered.snapshot.data)["Root"]["Children"]["0"]["Children"]["members"]["Children"]
    assert set(tree) == {f"{voter:x}" for voter in recovered.snapshot.conf_state.voters}
    found = pages(data / "member/snap/db")
    assert len(dict(found.pairs("members"))) == 2
    assert dict(found.pairs(KEY)) == dict(pages(database).pairs(KEY))
    assert "method=ConfChangeAddNode" in utl("dump-logs", data, "--start-index", 1)[1]
    with (data / "member/snap/db").open("r+b") as file:  # the other meta page has the new cluster too
        file.seek(found.meta.txid % 2 * PAGE)
        file.write(bytes(PAGE))
    assert len(dict(pages(data / "member/snap/db").pairs("members"))) == 2


@pytest.mark.parametrize(
    ("flags", "reason"),
    [
        ((), "snapshot missing hash"),
        (("--skip-hash-check", "--name", "other"), 'couldn\'t find local name "other"'),
        (
            ("--skip-hash-check", "--initial-advertise-peer-urls", "http://127.0.0.1:5"),
            "--initial-cluster has",
        ),
        (("--skip-hash-check", "--bump-revision", "5"), "--mark-compacted required"),
        (("--skip-hash-check", "--bump-revision=-3"), "must not be negative"),
        (("--skip-hash-check", "--mark-compacted", f"--bump-revision={2**63}"), "leaves no revisions"),
    ],
)
def test_nothing_is_made_of_what_makes_no_member(
    flags: tuple[str, ...], reason: str, database: Path, tmp_path: Path, utl: Utl
) -> None:
    code, _, said = utl("snapshot", "restore", database, "--data-dir", tmp_path / "data", *flags)
    assert code in (1, 128)
    assert reason in said
    assert not (tmp_path / "data").exists()


def test_a_database_in_use_is_left_alone(database: Path, utl: Utl) -> None:
    with DatabaseFile(database, 1, write=True):
        code, _, said = utl("--timeout", "50ms", "snapshot", "status", database)
    assert code == 1
    assert "in use" in said
    assert utl("snapshot", "status", database)[0] == 0


def test_a_lost_leaf_costs_its_revisions(database: Path, tmp_path: Path, utl: Utl) -> None:
    tree = pages(database).buckets[KEY]
    damage(database, tree.levels[0].pages[3])
    code, _, said = utl("snapshot", "status", database)
    assert code == 1
    assert f"gauntlet utl salvage {database} NEW" in said
    assert utl("snapshot", "restore", database, "--skip-hash-check", "--data-dir", tmp_path / "data")[0] == 1
    assert not (tmp_path / "data").exists()
    code, out, _ = utl("salvage", database, tmp_path / "new")
    assert code == 0
    assert "Lost with page" in out
    saved = dict(pages(tmp_path / "new").pairs(KEY))
    assert 1900 < len(saved) < 2000
    assert utl("snapshot", "status", tmp_path / "new")[0] == 0
    assert utl("salvage", database, tmp_path / "new")[0] == 1  # never over another file


def test_an_altered_value_is_refused_and_saved_with_a_warning(
    database: Path, tmp_path: Path, utl: Utl
) -> None:
    before = pages(database)
    page, (key, value) = before.buckets[KEY].levels[0].pages[0], next(before.pairs(KEY))
    data = bytearray(database.read_bytes())
    data[data.index(key + value, page * PAGE) + len(key + value) - 1] ^= 1
    database.write_bytes(data)
    assert f"page {page}: its checksum is wrong" in utl("snapshot", "status", database)[2]
    assert f"Page {page} has a wrong checksum" in utl("salvage", database, tmp_path / "new")[1]
    assert len(list(pages(tmp_path / "new").pairs(KEY))) == 2000


def test_a_lost_branch_costs_nothing(database: Path, tmp_path: Path, utl: Utl) -> None:
    """Its leaves are found."""
    before = dict(pages(database).pairs(KEY))
    damage(database, pages(database).buckets[KEY].root)
    assert utl("salvage", database, tmp_path / "new")[0] == 0
    after = pages(tmp_path / "new")
    assert dict(after.pairs(KEY)) == before
    assert dict(after.pairs(META))


def test_both_meta_pages_may_be_lost(database: Path, tmp_path: Path, utl: Utl) -> None:
    before = dict(pages(database).pairs(KEY))
    damage(database, 0)
    with database.open("r+b") as file:
        file.write(bytes(2 * PAGE))
    assert "neither of its two meta pages" in utl("snapshot", "status", database)[2]
    assert utl("salvage", database, tmp_path / "new")[0] == 0
    assert dict(pages(tmp_path / "new").pairs(KEY)) == before


def test_what_is_no_database(tmp_path: Path, utl: Utl) -> None:
    path = tmp_path / "text"
    path.write_text("no database\n" * 2000)
    assert utl("snapshot", "status", path)[0] == 1
    assert utl("salvage", path, tmp_path / "new")[0] == 1
    assert not (tmp_path / "new").exists()
