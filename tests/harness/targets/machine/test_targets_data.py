"""What is left of members' data is small, and whole."""

from __future__ import annotations

import mmap
import shutil
import subprocess
from collections.abc import Callable, Coroutine
from pathlib import Path
from random import Random
from typing import Any

import pytest
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.targets import Target, TargetOptions, create_target
from gauntlet.harness.targets.machine.data_files import cut_short, data_of, flip_bit, shorten_data, tear_log
from gauntlet.harness.tools import cache
from gauntlet.reference.formats import wal
from gauntlet.reference.raft.types import Entry

Run = Callable[[Coroutine[Any, Any, None]], None]

ODD = b"\0" * 1001  # a value that ends in zeros, as the space behind the log does


def log_of(directory: Path, member: str) -> Path:
    (log,) = (data_of(directory, member) / "member" / "wal").glob("*.wal")
    return log


def test_only_what_is_reserved_is_cut(tmp_path: Path) -> None:
    encoder = wal.Encoder()
    wal.first_segment(encoder, wal.Metadata(1, 2))
    encoder.entries(
        Entry(term=1, index=at, data=bytes(size)) for at, size in enumerate((1, 8, 1001, 0, 4096), 1)
    )
    written = encoder.take()
    folder = data_of(tmp_path, "m1") / "member" / "wal"
    folder.mkdir(parents=True)
    (folder / "0000000000000000-0000000000000000.wal").write_bytes(written + bytes(100_000))
    (folder / "0000000000000001-0000000000000009.wal").write_bytes(written)
    (folder / "0000000000000002-0000000000000012.wal").write_bytes(written[:-500])  # the disk was full
    (folder / "0.tmp").write_bytes(bytes(100_000))
    for _ in range(2):
        shorten_data(tmp_path)
        assert [path.read_bytes() for path in sorted(folder.iterdir())] == [
            bytes(8),
            written + bytes(8),
            written,
            written[:-500],
        ]


@pytest.mark.parametrize("spare_lengths", [False, True])
def test_bits_flip_in_the_lengths_of_large_records_too(tmp_path: Path, spare_lengths: bool) -> None:
    size = 4096
    log = tmp_path / "member" / "wal" / "0000000000000000-0000000000000000.wal"
    log.parent.mkdir(parents=True)
    log.write_bytes(whole := ((size - 8).to_bytes(8, "little") + b"x" * (size - 8)) * 3)
    hit = set()
    for seed in range(60):
        assert flip_bit(tmp_path, Random(seed), spare_lengths) is not None
        (at,) = (at for at, byte in enumerate(log.read_bytes()) if byte != whole[at])
        hit.add((at // size, at % size < 8))
        log.write_bytes(whole)
    assert hit == {(record, in_length) for record in range(3) for in_length in (not spare_lengths, False)}


@pytest.mark.parametrize("commits", [(255, 256), (257, 256)])
def test_a_bit_of_a_database_flips_only_in_its_older_meta_page(tmp_path, commits):
    database = tmp_path / "member/snap/db"
    database.parent.mkdir(parents=True)
    pages = [(bytes(64) + commit.to_bytes(8, "little")).ljust(mmap.PAGESIZE, b"\0") for commit in commits]
    hit = set()
    for seed in range(20):
        database.write_bytes(whole := b"".join(pages))
        assert flip_bit(tmp_path, Random(seed)) is not None
        hit |= {at // mmap.PAGESIZE for at, byte in enumerate(database.read_bytes()) if byte != whole[at]}
    assert hit == {commits.index(min(commits))}


def test_a_torn_log_has_all_its_records_and_a_part_of_another(tmp_path: Path) -> None:
    encoder = wal.Encoder()
    wal.first_segment(encoder, wal.Metadata(1, 2))
    whole = encoder.take()
    log = tmp_path / "member" / "wal" / "0.wal"
    log.parent.mkdir(parents=True)
    log.write_bytes(whole + bytes(10_000))
    tear_log(tmp_path, Random(1))
    before, kept, torn = log.read_bytes().rstrip(b"\0").partition(whole)
    assert (before, kept) == (b"", whole)
    assert 8 < len(torn) < int.from_bytes(torn[:7], "little")


def test_a_torn_snapshot_is_put_back_unless_the_log_has_gone_on(tmp_path: Path) -> None:
    assert cut_short(tmp_path, "snapshot", Random(1)) is None
    record = (8).to_bytes(8, "little") + b"a record"
    old, new, log = files = [
        tmp_path / "member" / each for each in ("snap/1.snap", "snap/2.snap", "wal/0.wal")
    ]
    for file in files:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(record)
    damage = cut_short(tmp_path, "snapshot", Random(1))
    assert damage is not None
    assert b"" < new.read_bytes() < old.read_bytes() == record
    log.write_bytes(2 * record)
    assert not damage.undo()
    log.write_bytes(record + bytes(1000))  # only space was reserved
    assert damage.undo()
    assert new.read_bytes() == record


async def put(target: Target, key: bytes, value: bytes) -> None:
    async with EtcdClient(target.direct_endpoints["m1"]) as client:
        await client.put(key, value, timeout=10.0)


async def get(target: Target, key: bytes) -> bytes:
    async with EtcdClient(target.direct_endpoints["m1"]) as client:
        return bytes((await client.get(key, timeout=10.0)).kvs[0].value)


def targets() -> list[Any]:
    upstream = [
        pytest.param(f"etcd:{version}", marks=pytest.mark.nightly)
        for version in reversed(cache.versions("etcd"))
    ]
    return ["reference", *upstream]


@pytest.mark.integration
@pytest.mark.parametrize("spec", targets())
def test_members_start_again_on_what_is_left(run: Run, tmp_path: Path, spec: str) -> None:
    async def main() -> None:
        options = TargetOptions(tmp_path, nodes=1, toxiproxy="embedded")
        for number in range(2):
            async with create_target(spec, options) as target:
                for before in range(number):
                    assert await get(target, b"%d" % before) == ODD
                await put(target, b"%d" % number, ODD)

    run(main())
    assert log_of(tmp_path, "m1").stat().st_size < 20_000
    assert sum(path.stat().st_blocks * 512 for path in tmp_path.rglob("*")) < 2_000_000


@pytest.mark.nightly
@pytest.mark.parametrize("version", cache.versions("etcd"))
def test_upstreams_tools_read_what_is_left(run: Run, tmp_path: Path, version: str) -> None:
    """`migrate` and, up to 3.5, `backup` read the whole log."""
    tool = cache.cached("etcd", version, "etcdutl")
    if tool is None:
        pytest.skip(f"there is no etcdutl {version}")

    async def main() -> None:
        async with create_target(f"etcd:{version}", TargetOptions(tmp_path, nodes=1)) as target:
            await put(target, b"k", ODD)

    run(main())
    data = data_of(tmp_path, "m1")
    shutil.copytree(data, tmp_path / "copy")
    words = (
        ["backup", "--data-dir", data, "--backup-dir", tmp_path / "backup"]
        if version.startswith("3.5.")
        else ["migrate", "--data-dir", data, "--target-version", "3.5"]
    )
    found = subprocess.run([tool, *words], capture_output=True, text=True, check=False)
    assert found.returncode == 0, found.stderr
