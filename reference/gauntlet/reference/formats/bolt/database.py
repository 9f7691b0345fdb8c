"""Builds copy-on-write commits for a bbolt file: changes go into new pages, which a meta page then activates.

Rules:
1. Pages reachable from the newest state are never overwritten. A commit writes its pages, syncs, writes the
   older of the two meta pages, and syncs again. So a crash at any moment leaves the state before or after the
   commit.
2. Pages that transaction T frees are reused from T + 2 on. bbolt reuses them from T + 1, which makes the
   older meta page useless when the newest is damaged.
3. Pages that no tree reaches are free. As in etcd, the file holds no freelist: the free pages are found by a
   scan when it is opened.
4. A branch page has at least two children. bbolt crashes if it has to merge an only child.
5. A page is filled before the next is begun, because etcd writes in key order. After deletions, a nearly
   empty page is merged with its neighbour. Many large pairs share leaves of several pages, because a single
   pair of 2 KB would leave half of a page empty.
6. A pinned state stays readable: its pages are not overwritten until it is released.

Two transaction ids give a page's lifetime: when it was written and when it was freed. Pages written before
the first pin count as old.

This module does not write to the file. The caller must perform the writes that `commit` returns, in order, or
never use the object again.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from gauntlet.reference.formats.bolt.free import FreePages
from gauntlet.reference.formats.bolt.pages import (
    BUCKET,
    ELEMENT_BYTES,
    HEADER,
    IN_VALUE,
    NO_FREELIST,
    PAGE_BYTES,
    SEAL_BYTES,
    CorruptFileError,
    Meta,
    Pair,
    decode_leaf,
    encode_branch,
    encode_leaf,
    encode_meta,
    is_altered,
    leaf_bytes,
    sealed,
)
from gauntlet.reference.formats.bolt.reader import Level, Read, Reader, Tree

Changes = Mapping[bytes, bytes | None]
"""The writes to one bucket: each key's new value, or None to delete the key."""
Node = tuple[bytes, int]
"""A reference to a B+tree page: (its first key, its page number)."""

_FEW_PAIRS, _FEW_CHILDREN = 32, 8  # that a page may have left before it is packed together with the next
_WRITE_BYTES = 1 << 20
_WIDE_LEAF = 4  # pages


class Write(NamedTuple):
    offset: int
    data: bytes


@dataclass(frozen=True, slots=True)
class Commit:
    """The file writes that make up one bbolt commit.

    Write and sync `pages` first, then `meta`. The commit is durable only when `meta` is synced.
    """

    pages: list[Write]
    meta: Write


class _Edit(NamedTuple):
    """A change to one level of a B+tree: `nodes` replace the level's pages [low, high)."""

    low: int
    high: int
    nodes: list[Node]


class _GivenUp(NamedTuple):
    txid: int
    written: int
    page: int
    pages: int


class Database:
    """An open bbolt file, for which `commit` computes the writes of each transaction. Not thread safe."""

    def __init__(self, read: Read, *, whole: Reader | None = None) -> None:
        """Opens the file through `read`. Raises CorruptFileError if it is damaged.

        `whole` is a Reader that has already read the file, to avoid reading it again.
        """
        reader = whole or Reader(read)
        reader.check()
        self._read = read
        self._meta = replace(reader.meta, freelist=NO_FREELIST)
        self._end = reader.meta.end  # with the pages of the commit that is made
        self._root = reader.root
        self._trees = reader.buckets
        self._values: dict[bytes, bytes] = {}  # in the tree of buckets, of those that have not changed since
        self._wide = reader.wide
        self._free = FreePages()
        self._written: dict[int, int] = {}  # by page, while a state is pinned
        self._pins: list[Pin] = []
        self._new: dict[int, bytes] = {}  # of the commit that is made
        self._given_up = [_GivenUp(reader.meta.txid, 0, *run) for run in _unused(reader.used)]
        if reader.freelist is not None:
            self._given_up.append(_GivenUp(reader.meta.txid + 1, 0, *reader.freelist))

    @property
    def size(self) -> int:
        """The size of the file, in bytes."""
        return self._meta.end * self._meta.page_bytes

    @property
    def size_in_use(self) -> int:
        free = self._free.count + sum(run.pages for run in self._given_up)
        return self.size - free * self._meta.page_bytes

    def pin(self) -> Pin:
        """Returns a view of the current state that stays readable during later commits, until
        `Pin.release`.
        """
        pin = Pin(self._read, self._meta, self._pins)
        self._pins.append(pin)
        return pin

    def commit(self, batch: Mapping[str, Changes]) -> Commit:
        """Applies the changes of each bucket as one transaction, and returns the file writes to perform.

        Buckets named in `batch` are created if they are missing.
        """
        self._meta = replace(self._meta, txid=self._meta.txid + 1)
        self._reuse()
        for name, changes in batch.items():
            tree = self._trees.get(name)
            if tree is None:
                tree = self._trees[name] = Tree()
            if changes:
                self._change(tree, changes)
                self._values.pop(name.encode(), None)
        self._write_root()
        meta = self._meta = replace(self._meta, root=self._root.root, end=self._end)
        pages, self._new = self._new, {}
        slot = meta.txid % 2
        return Commit(
            list(_joined(pages, meta.page_bytes)), Write(slot * meta.page_bytes, encode_meta(meta, slot))
        )

    # Pages.

    def _reuse(self) -> None:
        """Makes pages freed at least two transactions ago reusable, unless a pinned state still uses them."""
        txid, pins = self._meta.txid, [pin.txid for pin in self._pins]
        if not pins:
            self._written.clear()
        kept = []
        for run in self._given_up:
            if run.txid > txid - 2 or any(run.written <= pin < run.txid for pin in pins):
                kept.append(run)
            else:
                self._free.add(run.page, run.pages)
        self._given_up = kept

    def _take(self, count: int) -> int:
        page = self._free.take(count)
        if not page:
            page = self._end
            self._end += count
        if self._pins:
            self._written[page] = self._meta.txid
        return page

    def _give_up(self, page: int, count: int) -> None:
        self._given_up.append(_GivenUp(self._meta.txid, self._written.pop(page, 0), page, count))

    def _write_leaf(self, pairs: Sequence[Pair], size: int, flags: int = 0) -> Node:
        more = (size + SEAL_BYTES - 1) // self._meta.page_bytes
        page = self._take(more + 1)
        self._new[page] = sealed(encode_leaf(pairs, page, more, flags), (more + 1) * self._meta.page_bytes)
        return pairs[0][0] if pairs else b"", page

    def _write_branch(self, children: Sequence[Node], size: int) -> Node:
        more = (size + SEAL_BYTES - 1) // self._meta.page_bytes
        page = self._take(more + 1)
        self._new[page] = sealed(encode_branch(children, page, more), (more + 1) * self._meta.page_bytes)
        if more:
            self._wide[page] = more + 1
        return children[0][0], page

    def _give_up_branches(self, pages: Iterable[int]) -> None:
        for page in pages:
            self._give_up(page, self._wide.pop(page, 1))

    def _pack_leaves(self, pairs: Sequence[Pair]) -> list[Node]:
        sizes = [ELEMENT_BYTES + len(key) + len(value) for key, value in pairs]
        room = self._meta.page_bytes
        if len(sizes) > _FEW_PAIRS and 8 * sum(sizes) > len(sizes) * room:
            room *= _WIDE_LEAF
        return [self._write_leaf(pairs[low:high], size) for low, high, size in _filled(sizes, room, 1)]

    def _pack_branches(self, children: Sequence[Node]) -> list[Node]:
        sizes = [ELEMENT_BYTES + len(key) for key, _ in children]
        return [
            self._write_branch(children[low:high], size)
            for low, high, size in _filled(sizes, self._meta.page_bytes, 2)
        ]

    # Trees.

    def _write_root(self) -> None:
        """Rewrites the root tree, which lists the buckets, as a single leaf.

        Every commit does so, because the tree is small and any bucket may have moved.
        """
        if self._root.levels:
            leaves = self._root.levels[0].pages
            for page in leaves:
                self._give_up(page, self._length(page))
            self._give_up_branches(page for level in self._root.levels[1:] for page in level.pages)
        pairs = []
        for name, tree in sorted((name.encode(), tree) for name, tree in self._trees.items()):
            if name not in self._values:
                value = IN_VALUE.pack(tree.root, 0)
                self._values[name] = value if tree.levels else value + encode_leaf(tree.inline)
            pairs.append((name, self._values[name]))
        key, page = self._write_leaf(pairs, leaf_bytes(pairs), BUCKET)
        self._root = Tree([Level([key], [page])])

    def _length(self, page: int) -> int:
        size = self._meta.page_bytes
        more: int = HEADER.unpack(self._read(page * size, HEADER.size))[3]
        return more + 1

    def _change(self, tree: Tree, changes: Changes) -> None:
        keys = sorted(changes)
        if not tree.levels:
            self._grow(tree, _merged(tree.inline, keys, changes))
            return
        edits, left = self._change_leaves(tree.levels[0], keys, changes)
        if left is not None:
            self._give_up_branches(page for level in tree.levels[1:] for page in level.pages)
            tree.levels = []
            self._grow(tree, left)
            return
        for depth in range(1, len(tree.levels)):
            below = tree.levels[depth - 1]
            if len(below.pages) + sum(len(nodes) - high + low for low, high, nodes in edits) == 1:
                # One page is left here: it is the root.
                self._give_up_branches(page for level in tree.levels[depth:] for page in level.pages)
                del tree.levels[depth:]
                break
            above = self._change_branches(tree.levels[depth], below, edits)
            _replace(below, edits)
            edits = above
        _replace(tree.levels[-1], edits)
        self._raise(tree)

    def _grow(self, tree: Tree, pairs: list[Pair]) -> None:
        """Stores `pairs` in a tree that has no pages: inline if bbolt would inline them, else in new
        pages.
        """
        if leaf_bytes(pairs) <= self._meta.page_bytes // 4:
            tree.inline = pairs
            return
        tree.inline = []
        tree.levels = [_level(self._pack_leaves(pairs))]
        self._raise(tree)

    def _raise(self, tree: Tree) -> None:
        """Adds branch levels on top of the tree until it has a single root page."""
        while len(tree.levels[-1].pages) > 1:
            top = tree.levels[-1]
            tree.levels.append(_level(self._pack_branches(list(zip(top.keys, top.pages, strict=True)))))

    def _change_leaves(
        self, leaves: Level, keys: list[bytes], changes: Changes
    ) -> tuple[list[_Edit], list[Pair] | None]:
        """Applies `changes` to the leaf pages, and returns (the edits to the leaf level, None).

        If the remaining pairs are few enough to be stored inline, returns ([], those pairs).
        """
        starts, pages = leaves.keys, leaves.pages
        touched: list[tuple[int, int]] = []
        at = 0
        while at < len(keys):
            leaf = _place(starts, keys[at])
            touched.append((leaf, leaf + 1))
            at = bisect_left(keys, starts[leaf + 1], at) if leaf + 1 < len(starts) else len(keys)
        read: dict[int, list[Pair]] = {}

        def pairs_of(low: int, high: int) -> list[Pair]:
            pairs: list[Pair] = []
            for page in pages[low:high]:
                if page not in read:
                    read[page] = self._replaced_leaf(page)
                pairs += read[page]
            first = bisect_left(keys, starts[low]) if low else 0
            last = bisect_left(keys, starts[high]) if high < len(starts) else len(keys)
            return _merged(pairs, keys[first:last], changes)

        deleting = None in changes.values()

        def few(pairs: list[Pair]) -> bool:
            return deleting and len(pairs) < _FEW_PAIRS and leaf_bytes(pairs) < self._meta.page_bytes // 4

        packed = _spans(touched, len(pages), pairs_of, few)
        if len(packed) == 1 and packed[0][1] - packed[0][0] == len(pages):
            pairs = packed[0][2]
            if leaf_bytes(pairs) <= self._meta.page_bytes // 4:
                return [], pairs
        return [_Edit(low, high, self._pack_leaves(pairs)) for low, high, pairs in packed], None

    def _replaced_leaf(self, page: int) -> list[Pair]:
        size = self._meta.page_bytes
        data = self._read(page * size, size)
        number, _, _, more = HEADER.unpack_from(data)
        if number != page:
            raise CorruptFileError(f"page {page} says that it is page {number}")
        if more:
            data = self._read(page * size, (more + 1) * size)
        if is_altered(data):
            raise CorruptFileError(f"page {page}: its checksum is wrong")
        self._give_up(page, more + 1)
        return decode_leaf(data)[0]

    def _change_branches(self, level: Level, below: Level, edits: list[_Edit]) -> list[_Edit]:
        """Rewrites the branch pages of `level` whose children `edits` replace; returns the edits to
        `level`.
        """
        touched = [
            (_place(level.keys, below.keys[low]), _place(level.keys, below.keys[high - 1]) + 1)
            for low, high, _ in edits
        ]

        def children(low: int, high: int) -> list[Node]:
            at = bisect_left(below.keys, level.keys[low]) if low else 0
            end = bisect_left(below.keys, level.keys[high]) if high < len(level.keys) else len(below.keys)
            nodes: list[Node] = []
            for edit in edits:
                if at <= edit.low < end:
                    nodes += zip(below.keys[at : edit.low], below.pages[at : edit.low], strict=True)
                    nodes += edit.nodes
                    at = edit.high
            nodes += zip(below.keys[at:end], below.pages[at:end], strict=True)
            return nodes

        shrinking = any(len(nodes) < high - low for low, high, nodes in edits)
        fewest = _FEW_CHILDREN if shrinking else 2
        packed = _spans(touched, len(level.pages), children, lambda nodes: len(nodes) < fewest)
        found = []
        for low, high, nodes in packed:
            self._give_up_branches(level.pages[low:high])
            found.append(_Edit(low, high, self._pack_branches(nodes)))
        return found


class Pin:
    """A frozen state of a database, readable as the bytes of a standalone bbolt file.

    Both meta pages of that file point to this state.
    """

    def __init__(self, read: Read, meta: Meta, pins: list[Pin]) -> None:
        self.txid = meta.txid
        self.size = meta.end * meta.page_bytes
        newest = meta.txid % 2
        older = replace(meta, txid=meta.txid - 1)
        self._head = b"".join(encode_meta(meta if slot == newest else older, slot) for slot in (0, 1))
        self._read = read
        self._pins = pins

    def read(self, offset: int, length: int) -> bytes:
        """Returns `length` bytes from `offset`, or fewer at the end of the meta pages or of the file."""
        if offset < len(self._head):
            return self._head[offset : offset + length]
        return self._read(offset, min(length, self.size - offset))

    def release(self) -> None:
        """Unpins this state, so that later commits may reuse its pages. It must not be read afterwards."""
        if self in self._pins:
            self._pins.remove(self)


def empty_file(page_bytes: int = PAGE_BYTES) -> bytes:
    """Returns the bytes of a bbolt file without buckets."""
    root = encode_leaf([], number=2).ljust(page_bytes, b"\0")
    metas = (encode_meta(Meta(page_bytes, 2, NO_FREELIST, 3, txid), txid) for txid in (0, 1))
    return b"".join((*metas, root))


def _unused(used: bytearray) -> Iterator[tuple[int, int]]:
    """Yields (first page, page count) for each range of consecutive pages that `used` marks with 0."""
    start = used.find(0)
    while start >= 0:
        end = used.find(1, start)
        end = len(used) if end < 0 else end
        yield start, end - start
        start = used.find(0, end)


def _joined(pages: dict[int, bytes], page_bytes: int) -> Iterator[Write]:
    """Yields the writes for `pages` in file order, merging adjacent pages into one write."""
    parts: list[bytes] = []
    start = size = 0
    for page in sorted(pages):
        data = pages[page]
        offset = page * page_bytes
        if offset != start + size or size >= _WRITE_BYTES:
            if parts:
                yield Write(start, b"".join(parts))
            parts, start, size = [], offset, 0
        parts.append(data)
        size += len(data)
    yield Write(start, b"".join(parts))


def _filled(sizes: Sequence[int], page_bytes: int, fewest: int) -> Iterator[tuple[int, int, int]]:
    """Splits elements of the given sizes into pages that are as full as possible.

    Each page gets at least `fewest` elements. Yields (start index, end index, size in bytes) for each page.
    """
    begin, size = 0, HEADER.size
    cuts: list[tuple[int, int, int]] = []
    for place, more in enumerate(sizes):
        if size + more + SEAL_BYTES > page_bytes and place - begin >= fewest:
            cuts.append((begin, place, size))
            begin, size = place, HEADER.size
        size += more
    if len(sizes) - begin < fewest and cuts:
        first, last, full = cuts.pop()
        moved = sizes[last - 1]
        if last - 1 - first >= fewest:
            cuts.append((first, last - 1, full - moved))
            begin, size = last - 1, size + moved
        else:
            begin, size = first, full + size - HEADER.size
    yield from cuts
    yield begin, len(sizes), size


def _level(nodes: Iterable[Node]) -> Level:
    keys, pages = zip(*nodes, strict=True)
    return Level(list(keys), list(pages))


def _place(starts: Sequence[bytes], key: bytes) -> int:
    """Returns the index of the page where `key` belongs, given each page's first key in `starts`."""
    return max(bisect_right(starts, key) - 1, 0)


def _replace(level: Level, edits: list[_Edit]) -> None:
    for low, high, nodes in reversed(edits):
        level.keys[low:high] = [key for key, _ in nodes]
        level.pages[low:high] = [page for _, page in nodes]


def _merged(pairs: list[Pair], keys: list[bytes], changes: Changes) -> list[Pair]:
    """Returns `pairs`, sorted, with the `changes` of `keys` applied. A change to None deletes the key."""
    if not keys:
        return pairs
    if not pairs or keys[0] > pairs[-1][0]:
        return pairs + [(key, value) for key in keys if (value := changes[key]) is not None]
    found = dict(pairs)
    for key in keys:
        value = changes[key]
        if value is None:
            found.pop(key, None)
        else:
            found[key] = value
    return sorted(found.items())


def _spans[T](
    touched: Iterable[tuple[int, int]],
    count: int,
    content: Callable[[int, int], list[T]],
    few: Callable[[list[T]], bool],
) -> list[tuple[int, int, list[T]]]:
    """Returns the ranges of a tree level's `count` pages that must be repacked, as (low, high, items).

    These are the `touched` ranges, merged where adjacent, and extended to a neighbouring page while `few`
    says that the items are too few for a page.
    """
    joined: list[tuple[int, int]] = []
    for low, high in touched:
        if joined and low <= joined[-1][1]:
            low = joined.pop()[0]
        joined.append((low, high))
    found: list[tuple[int, int, list[T]]] = []
    for low, high in joined:
        if found and low < found[-1][1]:
            low, high = found[-1][0], max(high, found.pop()[1])
        items = content(low, high)
        while high - low < count and few(items):
            if high < count:
                high += 1
            else:
                low -= 1
                if found and low < found[-1][1]:
                    low = found.pop()[0]
            items = content(low, high)
        found.append((low, high, items))
    return found
