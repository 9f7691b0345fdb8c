"""Recovers the readable contents of a damaged database into a new file.

1. Each commit writes a root page that locates all buckets. Recent root pages stay for a while, so the file
   also holds some earlier states, a few moments apart. The least damaged of the newest states is used.
2. Leaf pages that are unreachable, because a page above them is damaged, are still in the file. They fill the
   gaps as far as possible. Some may be stale copies, so keys that were deleted and compacted may come back.
3. The consistent index is kept, so a member that is given the file replays its log from there. That restores
   what an earlier state lacks, but nothing that is missing from the middle.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from gauntlet.reference import backend as buckets
from gauntlet.reference.formats import store_dump
from gauntlet.reference.formats.bolt.pages import (
    BUCKET,
    HEADER,
    IN_VALUE,
    LEAF,
    NO_FREELIST,
    PAGE_BYTES,
    PAGE_SIZES,
    CorruptFileError,
    Meta,
    Pair,
    decode_leaf,
)
from gauntlet.reference.formats.bolt.reader import Damage, Read, Reader, read_metas
from gauntlet.reference.mvcc import revision
from gauntlet.reference.server.migration import convert_store
from gauntlet.reference.utl.commands import rewrite
from gauntlet.reference.utl.file import UtlError
from gauntlet.reference.utl.source import file_format, open_database

_STATES = 5


@dataclass(slots=True)
class State:
    index: int
    buckets: dict[str, dict[bytes, bytes]]
    damage: list[Damage]
    altered: set[int]  # pages that are taken although their checksum is wrong


def salvage(path: Path, target: Path, patience: float) -> None:
    """Writes the readable contents of the damaged database `path` to `target`, and prints what was lost."""
    if path.exists() and file_format(path) == 1:
        _salvage_dump(path, target, patience)
        return
    with open_database(path, patience) as file:
        size = file.size
        metas = read_metas(file.read)
        page_bytes = metas[0].page_bytes if metas else _page_bytes(file.read, size)
        roots = sorted(_roots(file.read, size, page_bytes), reverse=True)[:_STATES]
        if not roots:
            raise UtlError(f"{path}: no page of it says which buckets there are: nothing can be saved")
        end = size // page_bytes
        states = [
            _state(file.read, Meta(page_bytes, root, NO_FREELIST, end, 0), index) for index, root in roots
        ]
        best = min(states, key=lambda state: (len(state.damage), -state.index))
        filled = _fill(best, file.read, size, page_bytes)
    contents = {name: sorted(pairs.items()) for name, pairs in best.buckets.items()}
    rewrite(target, page_bytes, contents, patience)
    for name, pairs in best.buckets.items():
        print(f"{name}: {len(pairs)} saved")
    if best.index < roots[0][0]:
        print(f"It is the state at index {best.index} of the log; the newest was {roots[0][0]}.")
    for damage in best.damage:
        print(f"Lost with {damage}: {_range(damage)}")
    for page in sorted(best.altered):
        print(f"Page {page} has a wrong checksum. It is saved as it is: something in it may be altered.")
    if filled:
        print(f"{filled} of the pairs in these places were found elsewhere. Deleted keys may be among them.")


def _salvage_dump(path: Path, target: Path, patience: float) -> None:
    """Salvages a file in the node's storage format 1, which holds only one state, by saving its intact
    frames.
    """
    contents, damage = store_dump.recover(path.read_bytes())
    if not any(contents.values()):
        raise UtlError(f"{path}: {'; '.join(damage)}: nothing can be saved")
    rewrite(target, PAGE_BYTES, convert_store(contents).pairs(), patience)
    for name, pairs in contents.items():
        print(f"{name}: {len(pairs)} saved")
    for line in damage:
        print(f"Lost: {line}")


def _state(read: Read, meta: Meta, index: int) -> State:
    reader = Reader(read, meta, lenient=True)
    contents = {name: dict(reader.pairs(name)) for name in reader.buckets}
    return State(index, contents, reader.damage, reader.altered)


def _range(damage: Damage) -> str:
    if damage.bucket != buckets.KEY:
        return f"keys of bucket {damage.bucket}"
    first = revision.main_of(damage.start) if damage.start else 1
    last = f"up to {revision.main_of(damage.end)}" if damage.end else "on"
    return f"revisions from {first} {last}"


def _fill(state: State, read: Read, size: int, page_bytes: int) -> int:
    """Fills damaged ranges of the key bucket in `state` from unreachable leaf pages.

    Returns the number of key-value pairs that were recovered.
    """
    filled = 0
    gaps = [damage for damage in state.damage if damage.bucket == buckets.KEY]
    for _, pairs, flags in _leaves(read, size, page_bytes) if gaps else ():
        if flags or not all(_is_change(key) for key, _ in pairs):
            continue
        found = state.buckets[buckets.KEY]
        for key, value in pairs:
            if key not in found and any(gap.start <= key and (not gap.end or key < gap.end) for gap in gaps):
                found[key] = value
                filled += 1
    return filled


def _is_change(key: bytes) -> bool:
    return len(key) in (revision.LENGTH, revision.TOMBSTONE_LENGTH) and key[8:9] == b"_"


def _roots(read: Read, size: int, page_bytes: int) -> Iterator[tuple[int, int]]:
    """Yields (consistent index, page number) for every root page in the file, which lists etcd's buckets."""
    for page, pairs, flags in _leaves(read, size, page_bytes):
        if flags == BUCKET:
            meta = dict(pairs).get(buckets.META.encode(), b"")
            try:
                index = dict(decode_leaf(meta[IN_VALUE.size :])[0]).get(buckets.CONSISTENT_INDEX, b"")
            except CorruptFileError:
                continue
            yield int.from_bytes(index, "big"), page


def _leaves(read: Read, size: int, page_bytes: int) -> Iterator[tuple[int, list[Pair], int]]:
    """Yields (page number, key-value pairs, flags) for every leaf page in the file, reachable or not."""
    end = size // page_bytes
    for page in range(2, end):
        number, kind, _, more = HEADER.unpack(read(page * page_bytes, HEADER.size))
        if (number, kind) == (page, LEAF) and page + more < end:
            try:
                yield page, *decode_leaf(read(page * page_bytes, (more + 1) * page_bytes))
            except CorruptFileError:
                continue


def _page_bytes(read: Read, size: int) -> int:
    """Guesses a database's page size: the size at which the most page headers have the correct page
    number.
    """

    def fitting(page_bytes: int) -> int:
        numbers = range(2, min(size // page_bytes, 200))
        return sum(int.from_bytes(read(number * page_bytes, 8), "little") == number for number in numbers)

    return max(PAGE_SIZES, key=fitting)
