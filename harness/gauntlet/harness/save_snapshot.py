"""Saves the state of a running member as `etcdctl snapshot save` does: the database, and its SHA-256 behind
it."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator
from pathlib import Path

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.snapshot_file import save_responses
from gauntlet.harness.channel import GrpcChannel
from gauntlet.harness.credentials import Credentials, CredentialsError

FAILED = 5  # etcdctl's exit code for a snapshot that did not come
_CALL_SECONDS = 10.0


def save_snapshot(path: Path, endpoint: str, credentials: str) -> int:
    """The exit code."""
    try:
        print(asyncio.run(_fetch(path, endpoint, Credentials.read(credentials))))
    except (RpcError, CredentialsError, OSError, ValueError) as error:
        print(f"Error: {error}", file=sys.stderr)
        return FAILED
    return 0


async def _fetch(path: Path, endpoint: str, credentials: Credentials) -> str:
    """Returns what to print."""
    channel = GrpcChannel(endpoint, credentials.tls)
    try:
        await asyncio.wait_for(channel.ready(), _CALL_SECONDS)
        metadata = []
        if credentials.user:
            request = pb.AuthenticateRequest(name=credentials.user, password=credentials.password)
            asked = "/etcdserverpb.Auth/Authenticate"
            answer = await channel.unary(asked, request.SerializeToString(), _CALL_SECONDS, ())
            metadata.append(("token", pb.AuthenticateResponse.FromString(answer).token))
        stream = await channel.stream("/etcdserverpb.Maintenance/Snapshot", None, metadata)
        await stream.send(pb.SnapshotRequest().SerializeToString())
        await stream.half_close()

        async def responses() -> AsyncIterator[pb.SnapshotResponse]:
            while (message := await stream.receive()) is not None:
                yield pb.SnapshotResponse.FromString(message)

        return await save_responses(responses(), str(path))
    except TimeoutError:
        raise ConnectionError(f"no member answers at {endpoint}") from None
    finally:
        await channel.close()
