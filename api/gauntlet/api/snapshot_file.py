"""Writes what Maintenance/Snapshot sends to a file: the database, and its SHA-256 behind it."""

from __future__ import annotations

import hashlib
import os
from collections.abc import AsyncIterable
from contextlib import suppress

from gauntlet.api.messages import etcdserverpb as pb

_DIGEST_BYTES = 32


async def save_responses(responses: AsyncIterable[pb.SnapshotResponse], path: str) -> str:
    """Saves a snapshot stream to `path`, and returns the text that `etcdctl snapshot save` prints.

    Only its owner can read the file. After any error `path` is unchanged. Raises ValueError if the data does
    not match its digest.
    """
    part, version = f"{path}.part", ""  # 3.5 does not tell its version
    digest, behind = hashlib.sha256(), b""
    try:
        with os.fdopen(os.open(part, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
            async for response in responses:
                version = response.version or version
                file.write(response.blob)
                data = behind + response.blob
                digest.update(data[:-_DIGEST_BYTES])
                behind = data[-_DIGEST_BYTES:]
            file.flush()
            os.fsync(file.fileno())
        if digest.digest() != behind:
            raise ValueError("the snapshot does not match its SHA-256")
        os.rename(part, path)
    finally:
        with suppress(FileNotFoundError):
            os.unlink(part)
    return f"Snapshot saved at {path}" + (f"\nServer version {version}" if version else "")
