"""`gauntlet utl` beside the tools of etcd, on the files of three releases; and these releases on what it
made."""

from __future__ import annotations

import re
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness import cli
from gauntlet.reference.formats.bolt.reader import Reader
from support.released_etcd import Etcd, sound, upstream

pytestmark = pytest.mark.nightly

Capture = pytest.CaptureFixture[str]
Said = tuple[int, str]
DUMPS = "3.6.17"  # that of 3.7 ends with a panic at every entry


@pytest.fixture
def utl(capsys: Capture) -> Callable[..., Said]:
    """Exit code and stdout of `gauntlet utl`."""

    def run(*arguments: object) -> Said:
        capsys.readouterr()
        code = cli.call(["utl", *map(str, arguments)])
        out, err = capsys.readouterr()
        assert bool(code) == ("Error: " in err), err
        return code, out

    return run


def test_status_and_hash_are_etcdutls(etcd: Etcd, newest: Etcd, utl: Callable[..., Said]) -> None:
    for words in (
        *(["-w", form, "snapshot", "status", etcd.db] for form in ("simple", "table", "json", "fields")),
        *(["hashkv", etcd.db, "-w", form] for form in ("simple", "table", "json", "fields")),
        ["hashkv", etcd.db, "--rev", "100"],
        ["hashkv", etcd.db, "--rev", "30"],  # compacted
        ["hashkv", etcd.db, "--rev", "9999"],
        ["snapshot", "status", etcd.db, "--write-out=protobuf"],
    ):
        theirs = newest.utl(*words)
        assert utl(*words) == (theirs.returncode, theirs.stdout)


@pytest.mark.parametrize(
    "words",
    [
        "snapshot status",
        "snapshot status one two",
        "snapshot status nothing",
        "snapshot status --bogus",
        "snapshot restore nothing --mark-compacted",
        "hashkv",
        "defrag",
        "defrag --data-dir nothing",
        "migrate --data-dir nothing --target-version 3",
        "migrate --data-dir nothing --target-version 3.4",
        "bogus",
    ],
)
def test_what_is_wrong_has_etcdutls_exit_code(words: str, newest: Etcd, utl: Callable[..., Said]) -> None:
    assert utl(*words.split())[0] == newest.utl(*words.split()).returncode


def test_what_is_dumped_is_what_etcds_tools_dump(etcd: Etcd, utl: Callable[..., Said]) -> None:
    def same(ours: list[object], tool: str, theirs: list[object]) -> None:
        code, out = upstream("dumps", DUMPS, tool, *theirs)
        assert utl(*ours) == (code, out)

    same(["dump-db", "list-bucket", etcd.data], "etcd-dump-db", ["list-bucket", etcd.data])
    same(["dump-db", "hash", etcd.db], "etcd-dump-db", ["hash", etcd.db])
    for bucket in ("alarm", "auth", "cluster", "key", "lease", "members", "members_removed", "meta"):
        for more in ([], ["--decode"], ["--limit", "3"]):
            words = ["iterate-bucket", etcd.data, bucket, *more]
            same(["dump-db", *words], "etcd-dump-db", words)

    def plain(text: str) -> list[str]:
        """3.7 prints messages with braces, one space and other escapes."""
        text = re.sub(r" +", " ", text.replace(":<", ":{").replace(" >", "}")).replace(" \n", "\n")
        return [line for line in text.splitlines() if "\\" not in line]

    _, theirs = upstream("dumps", DUMPS, "etcd-dump-logs", etcd.data)
    assert plain(utl("dump-logs", etcd.data)[1]) == plain(theirs)
    assert theirs.count("put:") > 10


def test_defragmented(etcd: Etcd, tmp_path: Path, utl: Callable[..., Said]) -> None:
    data = etcd.copy(tmp_path)
    database = data / "member/snap/db"
    before = utl("hashkv", database)
    assert utl("defrag", "--data-dir", data)[0] == 0
    sound(database)
    assert database.stat().st_size < etcd.db.stat().st_size
    assert utl("hashkv", database) == before
    with etcd.start(data) as member:
        assert str(member.hash_kv().hash) == before[1].split(",")[0]


def test_migrated(
    newest: Etcd, releases: Callable[[str], Etcd], tmp_path: Path, utl: Callable[..., Said]
) -> None:
    older = releases("3.6.17")
    data, theirs = older.copy(tmp_path), older.copy(tmp_path / "theirs")
    for version in ("3.7", "3.6", "3.5", "3.5", "3.6", "3.8"):
        words = ("migrate", "--target-version", version, "--data-dir")
        assert utl(*words, data)[0] == newest.utl(*words, theirs).returncode
        dump = ("dump-db", "iterate-bucket")
        assert utl(*dump, data, "meta") == utl(*dump, theirs, "meta")
    sound(data / "member/snap/db")
    with older.start(data) as member:
        assert member.everything()


def test_saved_and_restored(etcd: Etcd, tmp_path: Path, utl: Callable[..., Said]) -> None:
    """Both tools make members of the same snapshot that agree, down to the records of the log."""
    saved, ours, theirs = tmp_path / "saved", tmp_path / "ours", tmp_path / "theirs"
    with etcd.start(etcd.copy(tmp_path)) as member:
        code, said = utl("snapshot", "save", saved, "--endpoints", member.endpoint)
        wanted, hashed = member.everything(), member.hash_kv()
    assert code == 0
    assert said.splitlines()[0] == f"Snapshot saved at {saved}"
    assert etcd.utl("snapshot", "status", saved).returncode == utl("snapshot", "status", saved)[0] == 0
    flags = (
        *("--name", "m", "--initial-cluster", f"m={etcd.peer}"),
        *("--initial-cluster-token", "again", "--initial-advertise-peer-urls", etcd.peer),
    )
    assert etcd.utl("snapshot", "restore", saved, "--data-dir", theirs, *flags).returncode == 0
    assert utl("snapshot", "restore", saved, "--data-dir", ours, *flags)[0] == 0
    assert utl("snapshot", "restore", saved, "--data-dir", ours, *flags)[0] == 1  # never over another
    sound(ours / "member/snap/db")
    if etcd.version.startswith("3.7"):  # others write fields that are zero, too
        logs = [utl("dump-logs", "--raw", data)[1].splitlines() for data in (ours, theirs)]
        assert [line for line in logs[0] if "CRC" not in line] == [
            line for line in logs[1] if "CRC" not in line
        ]
    with etcd.start(ours) as member:
        assert member.everything() == wanted
        assert member.hash_kv().hash == hashed.hash
    damaged = bytearray(saved.read_bytes())
    damaged[9000] ^= 1
    saved.write_bytes(damaged)
    assert utl("snapshot", "restore", saved, "--data-dir", tmp_path / "none", *flags)[0] == 1
    assert not (tmp_path / "none").exists()


def test_restored_with_higher_revisions(newest: Etcd, tmp_path: Path, utl: Callable[..., Said]) -> None:
    words = [
        *(
            "snapshot",
            "restore",
            newest.db,
            "--skip-hash-check",
            "--bump-revision",
            "1000",
            "--mark-compacted",
        ),
        *("--name", "m", "--initial-cluster", f"m={newest.peer}"),
        *("--initial-advertise-peer-urls", newest.peer, "--data-dir"),
    ]
    ours, theirs = tmp_path / "ours", tmp_path / "theirs"
    assert utl(*words, ours)[0] == newest.utl(*words, theirs).returncode == 0
    for bucket in ("key", "members"):
        dump = ("dump-db", "iterate-bucket", "--decode")
        assert utl(*dump, ours, bucket) == utl(*dump, theirs, bucket)
    answers = []
    node = Path(shutil.copytree(theirs, tmp_path / "node"))
    for start, data in ((newest.start, ours), (newest.start, theirs), (newest.start_ours, node)):
        with start(data) as member:
            member.call("KV/DeleteRange", pb.DeleteRangeRequest(key=b"large"), pb.DeleteRangeResponse)
            hashed = member.hash_kv()
            answers.append((hashed.header.revision, hashed.hash, member.everything()))
        shutil.rmtree(data)
    assert answers[0] == answers[1] == answers[2]


def test_version(newest: Etcd, utl: Callable[..., Said]) -> None:
    assert utl("version") == (0, newest.utl("version").stdout)


def test_a_damaged_database(newest: Etcd, tmp_path: Path, utl: Callable[..., Said], capsys: Capture) -> None:
    """What is said, and what a member then starts on."""
    data = newest.copy(tmp_path)
    database, saved = data / "member/snap/db", tmp_path / "saved"
    assert utl("defrag", "--data-dir", data)[0] == 0  # else an older state in the file may be whole
    content = bytearray(database.read_bytes())
    reader = Reader(lambda offset, length: bytes(content[offset : offset + length]))
    leaves = zip(reader.buckets["key"].levels[0].pages, reader.leaves("key"), strict=True)
    (lost,) = [page for page, pairs in leaves if any(b"large" in value for _, value in pairs)]
    content[lost * 4096 : lost * 4096 + 512] = bytes(512)
    database.write_bytes(content)
    assert cli.call(["utl", "snapshot", "status", str(database)]) == 1
    said = capsys.readouterr().err
    assert f"page {lost}: " in said
    assert f"gauntlet utl salvage {database} NEW" in said
    code, out = utl("salvage", database, saved)
    assert code == 0
    assert f"Lost with page {lost}: " in out
    assert "revisions from " in out
    sound(saved)
    shutil.move(saved, database)
    with newest.start(newest.copy(tmp_path / "whole")) as member:
        wanted = member.everything()
    with newest.start(data) as member:
        found = member.everything()
    assert wanted.pop(b"large")
    assert wanted.items() <= found.items()
    assert set(found) - set(wanted) <= {b"key/1"}  # whose deletion is lost too
