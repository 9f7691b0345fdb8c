"""Detects the format of a member's database or snapshot file from its content.

    1    begins with `gauntlet-store-1` (store_dump.py)
    2    etcd's own files. They have no mark of ours; the database holds etcd's storage version.

A later format must begin with `gauntlet-store-N` or raise the storage version, so that this release
refuses it.
"""

from __future__ import annotations

import re

FORMAT = 2
NEWEST_STORAGE = (3, 7)
HEAD_BYTES = 64
"""How many leading bytes of a file are searched for the format marker `gauntlet-store-N`.

This is enough even where the marker follows the protobuf header of a `.snap` file.
"""


class NewerFormatError(Exception):
    """Raised when a file is in a newer format than this release of Gauntlet can read."""

    def __init__(self, path: object, found: str, newest: object) -> None:
        super().__init__(
            f"{path} has {found}, and this release reads up to {newest}: upgrade Gauntlet to open it"
        )


def format_of(path: object, data: bytes) -> int:
    """Returns the format number of the database, saved snapshot or `.snap` file that begins with `data`.

    Raises NewerFormatError if the format is too new for this release.
    """
    mark = re.search(rb"gauntlet-store-([1-9]\d*)", data[:HEAD_BYTES])
    found = int(mark[1]) if mark else FORMAT
    if found > FORMAT:
        raise NewerFormatError(path, f"format {found}", FORMAT)
    return found


def check_storage_version(path: object, stored: bytes | None) -> None:
    """Raises NewerFormatError if a database's `storageVersion` is that of a newer etcd than is supported."""
    found = re.match(rb"(\d{1,9})\.(\d{1,9})", stored or b"")
    if found and (int(found[1]), int(found[2])) > NEWEST_STORAGE:
        newest = ".".join(map(str, NEWEST_STORAGE))
        raise NewerFormatError(path, f"storage version {found[0].decode()}", newest)
