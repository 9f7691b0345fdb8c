"""The little HTTP a harness needs: one request on a fresh connection, with a deadline."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import ssl
from dataclasses import dataclass

from gauntlet.harness.tls import Tls


@dataclass(frozen=True, slots=True)
class Answer:
    status: int
    body: bytes
    date: str = ""  # when, by the clock of who answers


@functools.cache
def _context(tls: Tls) -> ssl.SSLContext:
    """Takes any certificate: through a proxy the host's name is another one, and nothing secret is sent."""
    context = tls.context()
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


async def request(
    host: str,
    port: int,
    path: str,
    timeout: float,
    close: bool = True,
    tls: Tls | None = None,
    *,
    method: str = "GET",
    body: bytes = b"",
) -> Answer:
    """OSError when nobody answers properly (ConnectionError and TimeoutError are among them); seconds.

    With close=False the server is not asked to hang up, so that silence is not taken for an end.
    """
    async with asyncio.timeout(timeout):
        context = None if tls is None else _context(tls)
        reader, writer = await asyncio.open_connection(host, port, ssl=context)
        try:
            ending = "Connection: close\r\n\r\n" if close else "\r\n"
            length = f"Content-Length: {len(body)}\r\n" if body else ""
            writer.write(
                f"{method} {path} HTTP/1.1\r\nHost: {host}:{port}\r\n{length}{ending}".encode() + body
            )
            await writer.drain()
            return await _read(reader)
        except (asyncio.IncompleteReadError, asyncio.LimitOverrunError, ValueError) as error:
            raise ConnectionError(f"no whole answer from {host}:{port}: {error}") from error
        finally:
            writer.close()
            with contextlib.suppress(OSError):
                await writer.wait_closed()


async def _read(reader: asyncio.StreamReader) -> Answer:
    head = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1").split("\r\n")
    status = int(head[0].split()[1])
    headers = {}
    for line in head[1:]:
        name, _, value = line.partition(":")
        headers[name.strip().lower()] = value.strip()
    if headers.get("transfer-encoding", "").lower() == "chunked":
        body = await _read_chunks(reader)
    elif "content-length" in headers:
        body = await reader.readexactly(int(headers["content-length"]))
    else:
        body = await reader.read()
    return Answer(status, body, headers.get("date", ""))


async def _read_chunks(reader: asyncio.StreamReader) -> bytes:
    body = bytearray()
    while size := int((await reader.readline()).split(b";")[0], 16):
        body += await reader.readexactly(size)
        await reader.readline()
    return bytes(body)
