"""Saves a running member's database, followed by its SHA-256, as `etcdctl snapshot save` does."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

from gauntlet.api.errors import RpcError
from gauntlet.api.snapshot_file import save_responses
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.transport.load_credentials import Credentials, CredentialsError

FAILED = 5  # etcdctl's exit code for a snapshot that did not come
_CALL_SECONDS = 10.0


def save_snapshot(path: Path, endpoint: str, credentials: str) -> int:
    """Saves a snapshot of the member at `endpoint` to `path`, and returns etcdctl's exit code."""
    try:
        print(asyncio.run(_fetch(path, endpoint, Credentials.read(credentials))))
    except (RpcError, CredentialsError, OSError, ValueError) as error:
        print(f"Error: {error}", file=sys.stderr)
        return FAILED
    return 0


async def _fetch(path: Path, endpoint: str, credentials: Credentials) -> str:
    """Downloads the member's snapshot to `path`, and returns the message to print."""
    async with EtcdClient(endpoint, tls=credentials.tls, timeout=_CALL_SECONDS) as client:
        try:
            await client.ready(_CALL_SECONDS)
        except TimeoutError:
            raise ConnectionError(f"no member responds at {endpoint}") from None
        if credentials.user:
            await client.authenticate(credentials.user, credentials.password)
        async with await client.snapshot() as responses:
            return await save_responses(responses, str(path))
