"""Reads a bbolt file: its buckets, the pages of each, and any damage to them.

A tree is read level by level, from its root to its leaves. A damaged page is recorded, with the key range
that it covered, and reading continues with the rest. Damage inside a value is detected only in pages that we
wrote, which have a checksum.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import chain
from operator import lt

from gauntlet.reference.formats.bolt.pages import (
    BRANCH,
    BUCKET,
    FREELIST,
    HEADER,
    IN_VALUE,
    LEAF,
    META_BYTES,
    NO_FREELIST,
    PAGE_SIZES,
    CorruptFileError,
    Meta,
    Pair,
    decode_branch,
    decode_leaf,
    decode_meta,
    is_altered,
)

Read = Callable[[int, int], bytes]
"""A function that reads a file: given (offset, length), it returns those bytes, or fewer at the file's
end.
"""


@dataclass(slots=True)
class Level:
    """The pages of one level of a tree in key order, each with the key that it begins at."""

    keys: list[bytes]
    pages: list[int]


@dataclass(slots=True)
class Tree:
    """The B+tree of one bucket. `levels` run from the leaves up to the root.

    An inline bucket has no levels, and its pairs are in `inline`.
    """

    levels: list[Level] = field(default_factory=list)
    inline: list[Pair] = field(default_factory=list)

    @property
    def root(self) -> int:
        return self.levels[-1].pages[0] if self.levels else 0


@dataclass(frozen=True, slots=True)
class Damage:
    """A damaged page of a bbolt file, and the key range [start, end) that is lost with it.

    An empty `end` means no upper bound. `bucket` is empty for the root tree, which lists the buckets.
    """

    page: int
    reason: str
    bucket: str
    start: bytes
    end: bytes

    def __str__(self) -> str:
        return f"page {self.page}: {self.reason}"


def read_metas(read: Read) -> list[Meta]:
    """Returns those of the file's two meta pages that are valid, the newest first."""
    first = decode_meta(read(0, META_BYTES))
    sizes = PAGE_SIZES if first is None else (first.page_bytes,)
    for size in sizes:
        second = decode_meta(read(size, META_BYTES))
        if second is not None and second.page_bytes == size:
            return sorted(filter(None, (first, second)), key=lambda meta: -meta.txid)
    return [] if first is None else [first]


class Reader:
    """Reads a bbolt file as of the transaction of `meta`, by default the newest.

    `buckets` holds the trees by name. `damage` lists the damage found, at first without reading the leaves.
    `used` has a 1 for each reachable page. `wide` holds the length of each branch page that spans several
    pages.
    """

    def __init__(self, read: Read, meta: Meta | None = None, *, lenient: bool = False) -> None:
        """Reads the file's tree structure. Raises CorruptFileError if neither meta page is valid.

        With `lenient`, a page with a wrong checksum is read anyway, and recorded in `altered`.
        """
        if meta is None:
            metas = read_metas(read)
            if not metas:
                raise CorruptFileError("no bbolt database: neither of its two meta pages is valid")
            meta = metas[0]
        self.meta = meta
        self.altered: set[int] = set()
        self._lenient = lenient
        self.damage: list[Damage] = []
        self.buckets: dict[str, Tree] = {}
        self.used = bytearray(meta.end)
        self.used[:2] = b"\1\1"
        self.wide: dict[int, int] = {}
        self.freelist: tuple[int, int] | None = None
        """The (first page, page count) of the file's freelist, or None if it has no valid one."""
        self._read = read
        self._size = meta.page_bytes
        self.root = self._tree("", meta.root)
        for name, value in (pair for pairs in self._leaves("", self.root, BUCKET) for pair in pairs):
            self._open(name.decode("utf-8", "backslashreplace"), value)
        if meta.freelist != NO_FREELIST:
            claimed = self._claim(meta.freelist, FREELIST)
            if isinstance(claimed, str):
                self.damage.append(
                    Damage(meta.freelist, f"the list of free pages: {claimed}", "", b"", b"\0")
                )
            else:
                self.freelist = meta.freelist, claimed[1]

    def check(self) -> None:
        """Raises a CorruptFileError that lists all damage found so far, if there is any."""
        if self.damage:
            raise CorruptFileError("; ".join(map(str, self.damage)))

    def leaves(self, name: str) -> Iterator[list[Pair]]:
        """Yields a bucket's pairs in key order, one list per leaf. Damaged leaves are added to `damage`."""
        return self._leaves(name, self.buckets[name], 0)

    def pairs(self, name: str) -> Iterator[Pair]:
        return chain.from_iterable(self.leaves(name))

    def page(self, number: int) -> bytes:
        """Returns a page with its overflow pages. Raises CorruptFileError if it is missing or damaged."""
        data = self._read(number * self._size, self._size)
        if len(data) < self._size:
            raise CorruptFileError("the file ends before it")
        at, _, _, more = HEADER.unpack_from(data)
        if at != number:
            raise CorruptFileError(f"it says that it is page {at}")
        if more:
            data = self._read(number * self._size, (more + 1) * self._size)
            if len(data) < (more + 1) * self._size:
                raise CorruptFileError("the file ends within it")
        if is_altered(data):
            if not self._lenient:
                raise CorruptFileError("its checksum is wrong")
            self.altered.add(number)
        return data

    def _open(self, name: str, value: bytes) -> None:
        if len(value) < IN_VALUE.size:
            self.damage.append(Damage(self.root.root, f"bucket {name} is no bucket", name, b"", b""))
            return
        root, _ = IN_VALUE.unpack_from(value)
        if root:
            self.buckets[name] = self._tree(name, root)
            return
        self.buckets[name] = tree = Tree()
        try:
            tree.inline = self._ordered(*decode_leaf(value[IN_VALUE.size :]), 0, b"", b"")
        except CorruptFileError as error:
            self.damage.append(Damage(self.root.root, f"bucket {name}: {error}", name, b"", b""))

    def _claim(self, page: int, *kinds: int) -> tuple[int, int] | str:
        """Marks a page as used and returns (kind, length in pages), or a message saying why it is invalid."""
        header = self._read(page * self._size, HEADER.size)
        if not 2 <= page < self.meta.end:
            return "it lies outside of the file's pages"
        if len(header) < HEADER.size:
            return "the file ends before it"
        number, kind, _, more = HEADER.unpack(header)
        if number != page:
            return f"it says that it is page {number}"
        if kind not in kinds:
            return f"it is of the wrong kind, {kind:#x}"
        after = page + more + 1
        if after > self.meta.end:
            return f"it is longer than the file, {more + 1} pages"
        if self.used.find(1, page, after) >= 0:
            return "it belongs to something else too"
        self.used[page:after] = b"\1" * (more + 1)
        if more and kind == BRANCH:
            self.wide[page] = more + 1
        return kind, more + 1

    def _tree(self, name: str, root: int) -> Tree:
        levels: list[Level] = []
        keys, pages = [b""], [root]
        while pages:
            level, leaves = Level([], []), 0
            below_keys: list[bytes] = []
            below_pages: list[int] = []
            for place, page in enumerate(pages):
                claimed = self._claim(page, BRANCH, LEAF)
                try:
                    if isinstance(claimed, str):
                        raise CorruptFileError(claimed)
                    if claimed[0] == LEAF:
                        leaves += 1
                    else:
                        under = decode_branch(self.page(page))
                        below_keys += under[0]
                        below_pages += under[1]
                except CorruptFileError as error:
                    end = keys[place + 1] if place + 1 < len(keys) else b""
                    self.damage.append(Damage(page, str(error), name, keys[place], end))
                    continue
                level.keys.append(keys[place])
                level.pages.append(page)
            if level.pages:
                levels.append(level)
            if leaves:
                if below_pages:
                    self.damage.append(Damage(root, "its leaves lie at different depths", name, b"", b""))
                break
            keys, pages = below_keys, below_pages
        return Tree(levels[::-1])

    def _leaves(self, name: str, tree: Tree, flags: int) -> Iterator[list[Pair]]:
        if not tree.levels:
            yield tree.inline
            return
        leaves = tree.levels[0]
        for place, page in enumerate(leaves.pages):
            start = leaves.keys[place]
            end = leaves.keys[place + 1] if place + 1 < len(leaves.keys) else b""
            try:
                pairs = self._ordered(*decode_leaf(self.page(page)), flags, start, end)
            except CorruptFileError as error:
                self.damage.append(Damage(page, str(error), name, start, end))
                continue
            yield pairs

    @staticmethod
    def _ordered(pairs: list[Pair], found: int, flags: int, start: bytes, end: bytes) -> list[Pair]:
        if pairs and found != flags:
            raise CorruptFileError("it mixes buckets and values")
        keys = [key for key, _ in pairs]
        if not all(map(lt, keys, keys[1:], strict=False)) or (
            keys and (keys[0] < start or (end and keys[-1] >= end))
        ):
            raise CorruptFileError("its keys are out of order")
        return pairs
