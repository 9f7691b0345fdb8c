"""What the node of each release stored opens whole. scripts/record_node_files.py records the samples."""

from __future__ import annotations

import asyncio
import errno
import json
import runpy
import shutil
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from itertools import count
from pathlib import Path, PurePath
from random import Random
from typing import Any

import pytest
from click.testing import CliRunner
from gauntlet.harness.cli import main
from gauntlet.reference.backend import BUCKETS, KEY, META, STORAGE_VERSION
from gauntlet.reference.formats import store_dump
from gauntlet.reference.formats.bolt.pages import PAGE_BYTES
from gauntlet.reference.formats.snapshot import decode_snapshot_file, encode_snapshot_file
from gauntlet.reference.formats.wal import SegmentReader
from gauntlet.reference.ports import DiskFailedError
from gauntlet.reference.server.announce import prepare
from gauntlet.reference.server.bootstrap import reopen
from gauntlet.reference.server.config import build
from gauntlet.reference.server.database import MemberDatabase
from gauntlet.reference.server.disk import FileDisk
from gauntlet.reference.server.flags import UsageError, parse
from gauntlet.reference.server.life import REFUSALS, live_in
from gauntlet.reference.server.log import Logger
from gauntlet.reference.server.system import real_host
from gauntlet.reference.utl import commands
from gauntlet.reference.utl.backup import backup
from gauntlet.reference.utl.file import DatabaseFile
from gauntlet.simulation.files import FileSystem, ProcessFiles
from gauntlet.simulation.loop import Killed
from support import lone_member

TOP = Path(__file__).resolve().parents[2]
RELEASES = Path(__file__).with_name("releases")
RECORDER = runpy.run_path(str(TOP / "scripts" / "record_node_files.py"))
running, unpack = RECORDER["running"], RECORDER["unpack"]
FORMAT_1 = "00ec67c"
SEGMENT = 20_480  # bytes, where no process reads the log
DATA = Path("snapshots/m1")
SNAP = DATA / "member" / "snap"
RESTORE = (
    "snapshot restore --data-dir restored/m1 --name m1 --initial-cluster m1=unix://localhost:1 "
    "--initial-advertise-peer-urls unix://localhost:1"
)

every_release = pytest.mark.parametrize(
    "release", sorted(path.name for path in RELEASES.iterdir() if path.is_dir() and path.name.isalnum())
)


@pytest.fixture(autouse=True)
def in_own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def samples(release: str, *longest: int) -> Any:
    """Unpacks them, and returns what the release answered."""
    unpack(RELEASES / release / "node", Path(), *longest)
    return json.loads((RELEASES / release / "node" / "expected.json").read_text())


def tree() -> dict[Path, bytes | None]:
    return {path: path.read_bytes() if path.is_file() else None for path in Path().rglob("*")}


def run_utl(line: str, code: int = 0) -> str:
    result = CliRunner().invoke(main, ["utl", *line.split()], standalone_mode=False, catch_exceptions=False)
    assert result.return_value == code, result.output
    return result.output


def hash_of(path: Path | str) -> int:
    return int(json.loads(run_utl(f"hashkv {path} -w json"))["hash"])


def leave_empty_database() -> None:
    """As a failed start of 8aec900 does."""
    commands.rewrite(SNAP / "db", PAGE_BYTES, dict.fromkeys(BUCKETS, ()), 0)


# Every release.


@pytest.mark.integration
@every_release
@pytest.mark.parametrize("sample", ["log", "snapshots", "cluster"])
def test_data_directories_open_whole(release: str, sample: str) -> None:
    expected = samples(release)[sample]
    names = tuple(sorted(path.name for path in Path(sample).iterdir()))
    with running(TOP, Path(sample), names) as members:
        for member in members:
            assert member.content() == expected["content"]
            assert member.members() == expected["members"]
        if "routes" in expected:
            assert members[0].routes().items() >= expected["routes"].items()
        members[0].call("lease/revoke", ID=1)
        assert "kvs" not in members[-1].call("kv/range", key=b"leased/1")


@pytest.mark.integration
@every_release
def test_a_saved_snapshot_is_restored_whole(release: str) -> None:
    expected = samples(release)["snapshots"]["content"]
    run_utl(f"{RESTORE} saved.db")
    with running(TOP, Path("restored"), ("m1",)) as (member,):
        assert member.content() == expected


@every_release
def test_flags_and_variables_are_still_accepted(release: str) -> None:
    for name, (variable, default) in samples(release)["flags"].items():
        assert parse([f"--{name}={default}"], {}) == {name: default}
        assert name in ("help", "version") or parse([], {variable: default}) == {name: default}


@every_release
def test_reading_commands_see_everything_and_change_nothing(release: str) -> None:
    expected, before = samples(release, SEGMENT)["cluster"]["content"], tree()
    for path in ("saved.db", "cluster/m1/member/snap/db", "cluster/m3/member/snap/db"):
        status = json.loads(run_utl(f"snapshot status {path} -w json"))
        assert (status["revision"], status["totalKey"]) == (expected["revision"], len(expected["keys"]))
        assert status["version"] == "3.7.0"
        assert hash_of(path) == expected["hash"]
    for path in ("saved.db", "cluster/m2"):
        assert run_utl(f"dump-db list-bucket {path}").split() == list(BUCKETS)
        assert "alice" in run_utl(f"dump-db iterate-bucket {path} authUsers --decode")
        assert "leased/2" in run_utl(f"dump-db scan-keys {path} {expected['revision']}")
        assert "Hash: " in run_utl(f"dump-db hash {path}")
    assert "lease_revoke" in run_utl(f"dump-logs {DATA}")
    assert tree() == before


# The tools on format 1.


@pytest.mark.parametrize("case", ["log", "snapshots", "empty db"])
def test_restoring_the_database_of_a_directory_includes_its_log(case: str) -> None:
    expected = samples(FORMAT_1, SEGMENT)["snapshots"]["content"]["hash"]
    assert hash_of(max(SNAP.iterdir())) != expected
    if case == "empty db":
        leave_empty_database()
    run_utl(f"{RESTORE} {'log/m1' if case == 'log' else DATA}/member/snap/db --skip-hash-check")
    assert hash_of("restored/m1/member/snap/db") == expected


def test_the_empty_database_alone_is_not_restored() -> None:
    samples(FORMAT_1, SEGMENT)
    leave_empty_database()
    shutil.copy(SNAP / "db", "copy.db")
    shutil.rmtree(DATA / "member" / "wal")
    assert "empty store" in run_utl(f"{RESTORE} copy.db --skip-hash-check", 1)
    assert "newest .snap file" in run_utl(f"{RESTORE} {SNAP}/db --skip-hash-check", 1)
    assert not Path("restored").exists()
    assert "has no keys" not in run_utl(f"{RESTORE} {max(SNAP.glob('*.snap'))} --skip-hash-check")


@pytest.mark.integration
@pytest.mark.parametrize("end", ["trimmed", "cut", "zeroed"])
def test_an_unusual_end_of_the_log_is_never_passed_over_silently(end: str) -> None:
    expected = samples(FORMAT_1, SEGMENT)["log"]["content"]
    (path,) = Path("log").glob("m1/member/wal/*.wal")
    log = path.read_bytes()
    list(reader := SegmentReader(log, 0, last=True))
    whole = log[: reader.offset]
    ends = {"trimmed": whole, "cut": whole[:-3], "zeroed": whole + bytes(1024) + whole[512:] + bytes(512)}
    path.write_bytes(ends[end])
    assert path.name in run_utl(f"{RESTORE} log/m1/member/snap/db --skip-hash-check", 1)
    if end == "cut":
        refused_start(Path("log/m1"), "corrupt log")
        return
    with running(TOP, Path("log"), ("m1",)) as (member,):
        assert member.content() == expected
    assert path.with_suffix(".wal.broken").read_bytes() == ends[end]


def test_a_restore_without_keys_says_so() -> None:
    buckets = dict.fromkeys(BUCKETS, ()) | {"members": [(b"1", b'{"id":1}')]}
    commands.rewrite(Path("keyless.db"), PAGE_BYTES, buckets, 0)
    assert "has no keys" in run_utl(f"{RESTORE} keyless.db --skip-hash-check")


def test_the_directory_of_a_running_member_is_not_read() -> None:
    samples(FORMAT_1, SEGMENT)
    disk = FileDisk(real_host().files, lambda: 0.0, DATA, segment_bytes=SEGMENT)
    assert "is in use" in run_utl(f"dump-db hash {DATA} --timeout 1ms", 1)
    disk.close()


@pytest.mark.integration
def test_defrag_backup_and_migrate(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(commands, "SEGMENT_BYTES", SEGMENT)
    expected, before = samples(FORMAT_1, SEGMENT)["snapshots"]["content"], tree()
    run_utl(f"defrag --data-dir {DATA}")
    run_utl(f"migrate --data-dir {DATA} --target-version 3.9", 1)
    assert tree() == before
    backup(str(DATA), "", "copy/m1", "")
    run_utl(f"migrate --data-dir {DATA} --target-version 3.6")
    assert "3.6.0" in run_utl(f"snapshot status {SNAP}/db")
    assert hash_of(SNAP / "db") == hash_of("copy/m1/member/snap/db")
    with running(TOP, Path("copy"), ("m1",)) as (member,):
        assert member.content() == expected


def test_a_damaged_snapshot_is_refused_and_can_be_salvaged() -> None:
    expected = samples(FORMAT_1)["snapshots"]["content"]["hash"]
    Path("bad.db").write_bytes(Path("saved.db").read_bytes().replace(b"alice", b"Alice"))
    assert "damaged store of format 1" in run_utl(f"{RESTORE} bad.db --skip-hash-check", 1)
    assert not Path("restored").exists()
    assert "bucket 'authUsers'" in run_utl("salvage bad.db rest.db")
    assert hash_of("rest.db") == expected


def test_damage_to_a_dump_is_noticed_and_misplaces_no_pair() -> None:
    samples(FORMAT_1)
    data, random = Path("saved.db").read_bytes()[:-32], Random(1)
    whole = store_dump.decode(data)
    for at in random.sample(range(len(store_dump.MAGIC), len(data)), 300):
        flipped = data[:at] + bytes([data[at] ^ 1 << random.randrange(8)]) + data[at + 1 :]
        for contents, damage in map(store_dump.recover, (flipped, data[:at])):
            assert damage
            assert all(pairs.items() <= whole[name].items() for name, pairs in contents.items())


# An interrupted migration.


class Machine:
    """A simulated disk with a durable copy of `original`."""

    def __init__(self, original: dict[Path, bytes | None], seed: int) -> None:
        self.system = FileSystem(Random(seed), lambda _: None)
        files = ProcessFiles(self.system, lambda: None)
        for relative, data in sorted(original.items()):
            path = PurePath("/", relative)
            if data is None:
                files.mkdir(path)
            else:
                fd = files.open(path, create=True)
                files.pwrite(fd, data, 0)
                files.fsync(fd)
            files.fsync(files.open_directory(path.parent))

    def start(self, effects: int | None = None) -> object:
        """The log and the store, or None if the process was killed after so many effects."""
        self.system.effects_left = effects
        files, state = ProcessFiles(self.system, lambda: None), None
        try:
            with suppress(Killed):
                disk = FileDisk(files, lambda: 0.0, "/" / DATA, segment_bytes=SEGMENT)
                recovered, backend = reopen(
                    disk, MemberDatabase(files, lambda: 0.0, disk.snap_dir, disk.tally)
                )
                assert backend.count(KEY)
                state = recovered, backend.view()
        finally:
            files.process_ended()
        return state

    def files(self) -> dict[str, bytes]:
        return {path: file.read() for path, file in self.system.files()}


def one_member() -> dict[Path, bytes | None]:
    return {path: data for path, data in tree().items() if path.parts[0] == DATA.parts[0]}


@pytest.mark.parametrize(
    ("failure", "empty_database"), [("kill", False), ("power loss", True), ("kill, then power loss", False)]
)
def test_a_migration_survives_a_failure_at_every_step(failure: str, empty_database: bool) -> None:
    samples(FORMAT_1, SEGMENT)
    original, newest = one_member(), max(SNAP.iterdir())
    control = Machine(original, 0)
    expected, migrated = control.start(), control.files()
    assert not any(store_dump.MAGIC in data for data in migrated.values())
    if empty_database:
        leave_empty_database()
        original = one_member()
    for step in count():
        machine = Machine(original, step)
        finished = machine.start(step)
        if failure == "kill, then power loss":
            machine.start(step + 5)
        if failure != "kill":
            machine.system.lose_power()
        left = machine.files()
        assert left[f"/{newest}"] == original[newest] or left == migrated, step
        assert machine.start() == expected, step
        assert machine.files() == migrated, step
        if finished:
            break
    assert step > 30


def test_the_database_is_durable_before_the_only_snapshot_is_replaced() -> None:
    samples(FORMAT_1, SEGMENT)
    for older in sorted(SNAP.iterdir())[:-1]:
        older.unlink()
    control = Machine(original := one_member(), 0)
    before = control.system.syncs
    expected = control.start()
    for seed in range(20):
        machine = Machine(original, seed)
        machine.system.syncs_left = control.system.syncs - before - 1
        assert machine.start() is None
        machine.system.lose_power()
        assert machine.start() == expected


def test_a_migration_on_a_full_disk_keeps_the_original() -> None:
    samples(FORMAT_1, SEGMENT)
    machine = Machine(one_member(), 0)
    before, system = machine.files(), machine.system
    system.note = lambda effect: setattr(system, "failing", errno.ENOSPC if effect == b"pwrite" else None)
    with pytest.raises(DiskFailedError, match="No space left"):
        machine.start()
    assert machine.files() == before


# Refusals.


def refused_start(data_dir: Path, reason: str, *flags: str) -> None:
    before = tree()
    config = replace(build(parse([*lone_member(data_dir)[1], *flags], {})), segment_bytes=SEGMENT)
    log = Logger("fatal", ("stderr",), "json", None)
    with pytest.raises(REFUSALS, match=reason):
        asyncio.run(live_in(config, log, real_host(), asyncio.Event(), lambda _: pytest.fail("it started")))
    assert tree() == before


def set_snapshot_data(data: bytes) -> None:
    (SNAP / "db").unlink(missing_ok=True)
    path = max(SNAP.glob("*.snap"))
    path.write_bytes(encode_snapshot_file(replace(decode_snapshot_file(path.read_bytes()), data=data)))


def damage_log() -> None:
    (path,) = DATA.glob("member/wal/*.wal")
    path.write_bytes(path.read_bytes().replace(b"alice", b"Alice"))


def newer_storage_version() -> None:
    with DatabaseFile(SNAP / "db", 0, write=True, create=True) as file:
        file.fill(PAGE_BYTES, {META: [(STORAGE_VERSION, b"3.10.0")]})


NEWER: dict[str, Callable[[], object]] = {
    "snap has format 3": lambda: set_snapshot_data(b"gauntlet-store-3"),
    "db has format 10": lambda: (SNAP / "db").write_bytes(b"gauntlet-store-10"),
    "db has storage version 3.10": newer_storage_version,
}
CAUSES = NEWER | {
    "corrupt log": damage_log,
    "corrupt database": lambda: (SNAP / "db").write_bytes(b"nonsense"),
    "the database stands at 0": lambda: set_snapshot_data(b"{}"),
    "damaged store of format 1": lambda: set_snapshot_data(store_dump.MAGIC),
    "no log": lambda: shutil.rmtree(DATA / "member" / "wal"),
}


@every_release
@pytest.mark.parametrize("reason", CAUSES)
def test_a_refused_directory_is_left_untouched(release: str, reason: str) -> None:
    samples(release, SEGMENT)
    CAUSES[reason]()
    for repairable in ("db.tmp", f"{9:016x}-{999:016x}.snap", f"{1:016x}.snap.db"):
        (SNAP / repairable).write_bytes(b"unfinished")
    refused_start(DATA, reason, "--auto-tls")


def test_refused_flags_neither_make_nor_migrate_a_directory() -> None:
    samples(FORMAT_1, SEGMENT)
    refused_start(DATA, "neither simple nor jwt", "--auth-token=other")
    refused_start(Path("new/m1"), "find local name", "--name=other")
    refused_start(Path("new/m1"), "find local name", "--name=other", "--peer-auto-tls")
    with pytest.raises(UsageError, match="cannot write"):
        prepare({"experimental-raft-trace": "missing/trace", "pre-vote": "false"}, [])


@pytest.mark.parametrize("reason", NEWER)
def test_a_newer_format_is_refused_by_name(reason: str) -> None:
    samples("8aec900", SEGMENT)
    NEWER[reason]()
    damage_log()  # a later log may look like this
    before = tree()
    for line in (
        *(f"{command} {SNAP}/db" for command in ("snapshot status", "hashkv", "dump-db hash", RESTORE)),
        f"salvage {SNAP}/db new.db",
        f"defrag --data-dir {DATA}",
        f"migrate --data-dir {DATA} --target-version 3.7",
    ):
        assert reason in run_utl(line, 1)
    assert tree() == before
    refused_start(DATA, reason)
