"""One v2 request with its body, and the ways to answer it."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from gauntlet.api.go_text import go_json
from gauntlet.api.wire.http_types import HttpRequest, HttpResponder
from gauntlet.api.wire.turns import Turns
from gauntlet.reference.server.pacing import in_turns
from gauntlet.reference.steps import Steps
from gauntlet.reference.v2.errors import HttpError, MethodError

JSON = "application/json"
CHUNK_BYTES = 64 << 10
MAX_BACKLOG = 1 << 20
STALL_SECONDS = 30.0
_BAD_JSON = "Invalid JSON in request body."


@dataclass(slots=True)
class Exchange:
    """One v2 HTTP request with its body, and methods to respond. `headers` are added to the response."""

    request: HttpRequest
    responder: HttpResponder
    body: bytes
    turns: Turns
    headers: dict[str, str] = field(default_factory=dict)
    _drained: asyncio.Event | None = None

    @property
    def writes(self) -> bool:
        return self.request.method not in ("GET", "HEAD")

    @property
    def content_type(self) -> str:
        return self.request.headers.get("content-type", "").partition(";")[0].strip().lower()

    def allow(self, *methods: str) -> None:
        if self.request.method not in methods:
            raise MethodError(*methods)

    def json(self) -> dict[str, Any]:
        """Parses the request body as a JSON object. Raises HttpError 400 if it is anything else."""
        try:
            value = json.loads(self.body)
            json.dumps(value, ensure_ascii=False).encode()  # half of a surrogate pair cannot be stored
        except ValueError, RecursionError:
            value = None
        if not isinstance(value, dict):
            raise HttpError(400, _BAD_JSON)
        return value

    def answer(self, value: object = None, status: int = 200, end: bytes = b"\n") -> None:
        self.responder.send(status, b"" if value is None else go_json(value) + end, JSON, self.headers)

    def start(self) -> None:
        self.responder.start(200, {"Content-Type": JSON, **self.headers})

    async def write(self, data: bytes) -> None:
        """Writes part of the response body, and waits while the client's backlog is too large.

        Raises TimeoutError if the backlog does not drain within STALL_SECONDS.
        """
        self.responder.write(data)
        if self.responder.backlog > MAX_BACKLOG:
            if self._drained is None:
                self._drained = asyncio.Event()
                self.responder.on_drain(self._drained.set)
            self._drained.clear()
            async with asyncio.timeout(STALL_SECONDS):
                await self._drained.wait()

    async def answer_in_pieces(self, pieces: Iterator[bytes]) -> None:
        """Sends `pieces` as a response of any size, generating them no faster than the client reads."""
        chunk = await in_turns(self.turns, _chunk(pieces))
        if len(chunk) < CHUNK_BYTES:
            self.responder.send(200, chunk, JSON, self.headers)
            return
        self.start()
        while chunk:
            await self.write(chunk)
            chunk = await in_turns(self.turns, _chunk(pieces))
        self.responder.end()


def _chunk(pieces: Iterator[bytes]) -> Steps[bytes]:
    chunk = bytearray()
    for piece in pieces:
        chunk += piece
        if len(chunk) >= CHUNK_BYTES:
            break
        yield
    return bytes(chunk)


def field_of(body: dict[str, Any] | None, name: str, kind: type) -> Any:
    """Returns the field `name` of a JSON object, matched case-insensitively as in Go, or None if it is
    absent.

    Raises HttpError if the value is not of the type `kind`, or is a list of anything but strings.
    """
    value = next((value for key, value in (body or {}).items() if key.lower() == name.lower()), None)
    items = value if isinstance(value, list) else ()
    if not (value is None or isinstance(value, kind)) or not all(isinstance(item, str) for item in items):
        raise HttpError(400, _BAD_JSON)
    return value
