"""The commands of `gauntlet utl`, except the dump commands, which are in dump_database.py and dump_log.py."""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing
from itertools import chain
from pathlib import Path

from gauntlet.api.errors import RpcError
from gauntlet.api.go_text import size_text, table
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.reference import backend as buckets
from gauntlet.reference.backend import MemoryBackend
from gauntlet.reference.bucket import Bucket
from gauntlet.reference.formats.bolt.pages import CorruptFileError, Pair
from gauntlet.reference.formats.bolt.reader import Reader
from gauntlet.reference.formats.version import HEAD_BYTES, NewerFormatError, format_of
from gauntlet.reference.membership import ClusterConfigError
from gauntlet.reference.mvcc import revision
from gauntlet.reference.mvcc.store import Store
from gauntlet.reference.ports import DiskFailedError
from gauntlet.reference.server.bootstrap import reopen
from gauntlet.reference.server.config import SEGMENT_BYTES
from gauntlet.reference.server.database import MemberDatabase, check_format
from gauntlet.reference.server.disk import DataDirError, FileDisk
from gauntlet.reference.server.release import VERSION
from gauntlet.reference.server.system import SystemFiles
from gauntlet.reference.steps import finished
from gauntlet.reference.utl.file import (
    DatabaseFile,
    UtlError,
    complain,
    database_of,
    sync_directory,
    whole,
)
from gauntlet.reference.utl.log_reader import read_log
from gauntlet.reference.utl.source import file_format, open_database, unmigrated_directory
from google_crc32c import extend

BAD_FEATURE = 4
BAD_ARGUMENTS = 128
_VERSIONS = ((3, 5), (3, 6), (3, 7))


def run(command: Callable[[], None]) -> int:
    """Runs `command` and returns the process's exit code. Expected errors are printed on stderr."""
    try:
        command()
    except UtlError as error:
        return _fail(error, error.code)
    except OSError as error:
        return _fail(f"{error.filename}: {error.strerror}" if error.filename else error, 1)
    except (CorruptFileError, ClusterConfigError, DataDirError, DiskFailedError, NewerFormatError) as error:
        return _fail(error, 1)
    return 0


def _fail(error: object, code: int) -> int:
    print(f"Error: {error}", file=sys.stderr)
    return code


def status(path: Path, write_out: str, patience: float) -> None:
    """Prints the hash, revision, key count, size and storage version of a snapshot or database file.

    `write_out` is the output format, and `patience` the seconds to wait for the file's lock.
    """
    _check_format(write_out)
    total, newest, size, version = 0, 0, 0, ""
    keys: set[bytes] = set()
    with open_database(path, patience) as file:
        reader = Reader(file.read)
        for name in reader.buckets:
            total = extend(total, name.encode())
            for leaf in reader.leaves(name):
                total = extend(total, b"".join(chain.from_iterable(leaf)))
                if name == buckets.KEY and leaf:
                    newest = revision.main_of(leaf[-1][0])
                    for rev, raw in leaf:
                        key = mvccpb.KeyValue.FromString(raw).key
                        (keys.discard if revision.is_tombstone(rev) else keys.add)(key)
                elif name == buckets.META:
                    version = dict(leaf).get(buckets.STORAGE_VERSION, b"").decode()
        complain(path, reader)
        size = reader.meta.end * reader.meta.page_bytes
    _show(
        write_out,
        {"hash": total, "revision": newest, "totalKey": len(keys), "totalSize": size, "version": version},
        ("Hash", "Revision", "Keys", "Size", "Version"),
        ("hash", "revision", "total keys", "total size", "version"),
        (f"{total:x}", str(newest), str(len(keys)), size_text(size), version),
    )


def hash_kv(path: Path, at: int, write_out: str, patience: float) -> None:
    """Prints the KV hash of a database file up to the revision `at`, which is the hash that members compare.

    `write_out` is the output format, and `patience` the seconds to wait for the file's lock.
    """
    _check_format(write_out)
    with open_database(path, patience) as file:
        reader = Reader(file.read)
        kept = {name: Bucket(reader.pairs(name)) for name in reader.buckets if name in buckets.BUCKETS}
        complain(path, reader)
    try:
        found = finished(Store(MemoryBackend(kept)).hash_kv(at))
    except RpcError as error:
        raise UtlError(error.message.removeprefix("etcdserver: ")) from None
    numbers = (found.hash, found.hash_revision, found.compact_revision)
    _show(
        write_out,
        dict(zip(("hash", "hashRevision", "compactRevision"), numbers, strict=True)),
        ("Hash", "Hash revision", "Compact revision"),
        ("hash", "hash revision", "compact revision"),
        [str(number) for number in numbers],
    )


def defragment(data_dir: Path, patience: float) -> None:
    """Rewrites a data directory's database without its free pages.

    `patience` is the seconds to wait for the file's lock; 0 waits forever.
    """
    path = database_of(data_dir)
    if unmigrated_directory(path, patience) or file_format(path) == 1:
        print(f"{data_dir}: format 1 has no free pages, so it stays as it is", file=sys.stderr)
        return
    making = path.with_name("db.tmp.defrag")
    with DatabaseFile(path, patience, write=True) as old:
        check_format(path, old.read)
        reader = whole(path, old)
        try:
            with DatabaseFile(making, patience, write=True, create=True) as new:
                new.fill(reader.meta.page_bytes, {name: reader.pairs(name) for name in reader.buckets})
            before, after = path.stat().st_size, making.stat().st_size
            making.rename(path)
        finally:
            making.unlink(missing_ok=True)
        sync_directory(path.parent)
    print(f"{path}: {size_text(before)} before, {size_text(after)} now", file=sys.stderr)


def migrate(data_dir: Path, target: str, force: bool, patience: float) -> None:
    """Converts a data directory so that the etcd minor version `target` can start on it.

    `force` overrides the compatibility checks. `patience` is the seconds to wait for the database's lock.
    """
    wanted = _minor_version(target)
    path = database_of(data_dir)
    if (directory := unmigrated_directory(path, patience)) is not None:
        if not force:
            _check_migration(directory, _VERSIONS[-1], wanted)
        _convert_directory(directory)
    with DatabaseFile(path, patience, write=True) as file:
        format_of(path, file.read(0, HEAD_BYTES))
        if not force:
            check_format(path, file.read)
        reader = Reader(file.read)
        meta = dict(reader.pairs(buckets.META))
        complain(path, reader)
        present = _storage_version(meta)
        if present == wanted:
            print(f"storage version up-to-date: {target}", file=sys.stderr)
            return
        try:
            _check_migration(data_dir, present, wanted)
        except UtlError as error:
            if not force:
                raise
            print(f"migrating all the same: {error}", file=sys.stderr)
        # 3.5 does not know the field.
        version = None if wanted < (3, 6) else b"%d.%d.0" % wanted
        file.change(reader, {buckets.META: {buckets.STORAGE_VERSION: version}})
    print(f"updated storage version: {target}", file=sys.stderr)


def _convert_directory(data_dir: Path) -> None:
    """Converts a data directory from the node's storage format 1 to format 2, as a member does at startup."""
    if not read_log(data_dir / "member" / "wal").newest_mark:
        raise UtlError(f"{data_dir} has a log, but no snapshot or database yet: start its member once")
    files, clock = SystemFiles(), time.monotonic
    with (
        closing(FileDisk(files, clock, data_dir, segment_bytes=SEGMENT_BYTES)) as disk,
        closing(MemberDatabase(files, clock, disk.snap_dir, disk.tally)) as database,
    ):
        reopen(disk, database)


def _minor_version(text: str) -> tuple[int, int]:
    major, _, minor = text.partition(".")
    if text.count(".") != 1 or not (major.isdecimal() and minor.isdecimal()):
        raise UtlError(f'wrong target version format, expected "X.Y", got "{text}"', BAD_ARGUMENTS)
    if (int(major), int(minor)) < _VERSIONS[0]:
        raise UtlError(f'target version "{text}" not supported. Minimal "3.5"', BAD_ARGUMENTS)
    return int(major), int(minor)


def _storage_version(meta: dict[bytes, bytes]) -> tuple[int, int]:
    stored = meta.get(buckets.STORAGE_VERSION)
    if stored is not None:
        major, minor, *_ = stored.decode().split(".")
        return int(major), int(minor)
    if not int.from_bytes(meta.get(buckets.TERM, b""), "big"):
        raise UtlError("the storage version is unknown: 3.5 has written no snapshot here yet")
    return 3, 5


def _check_migration(data_dir: Path, present: tuple[int, int], wanted: tuple[int, int]) -> None:
    if wanted not in _VERSIONS:
        raise UtlError(f'cannot create migration plan: version "{wanted[0]}.{wanted[1]}.0" is not supported')
    if wanted > present:
        return
    log = read_log(data_dir / "member" / "wal")
    for entry in log.after(log.newest_mark):
        request = pb.InternalRaftRequest()
        if entry.type == 0 and entry.data:
            request.ParseFromString(entry.data)
            if request.HasField("downgrade_version_test"):
                raise UtlError(
                    f"cannot downgrade storage, WAL contains newer entries: entry {entry.index} is of "
                    f"{request.downgrade_version_test.ver}"
                )


def _check_format(write_out: str) -> None:
    if write_out == "protobuf":
        raise UtlError("protobuf not supported as output format", BAD_FEATURE)
    if write_out not in ("simple", "json", "fields", "table"):
        raise UtlError("unsupported output format", BAD_FEATURE)


def _show(
    write_out: str,
    fields: dict[str, int | str],
    names: Iterable[str],
    header: tuple[str, ...],
    row: Iterable[str],
) -> None:
    row = list(row)
    if write_out == "json":
        print(json.dumps(fields, separators=(",", ":")))
    elif write_out == "fields":
        for name, value in zip(names, fields.values(), strict=True):
            print(f'"{name}" : {value}')
    elif write_out == "table":
        print(table(header, row))
    else:
        print(", ".join(row))


def rewrite(path: Path, page_bytes: int, contents: Mapping[str, Iterable[Pair]], patience: float) -> None:
    """Writes a new database file at `path` with the buckets in `contents`. Raises UtlError if `path` exists.

    `patience` is the seconds to wait for the file's lock.
    """
    if path.exists():
        raise UtlError(f"{path} exists")
    making = path.with_name(f"{path.name}.part")
    with DatabaseFile(making, patience, write=True, create=True) as new:
        new.fill(page_bytes, contents)
    os.rename(making, path)
    sync_directory(path.parent)


def version() -> None:
    print(f"etcdutl version: {VERSION}\nAPI version: {VERSION.rpartition('.')[0]}")
