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
    """`headers` go out with whatever is answered."""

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
        """The body as an object. HttpError."""
        try:
            value = json.loads(self.body)
            json.dumps(value, ensure_ascii=False).encode()  # half of a surrogate pair cannot be stored
        except (ValueError, RecursionError):
            value = None
        if not isinstance(value, dict):
            raise HttpError(400, _BAD_JSON)
        return value

    def answer(self, value: object = None, status: int = 200, end: bytes = b"\n") -> None:
        self.responder.send(status, b"" if value is None else go_json(value) + end, JSON, self.headers)

    def start(self) -> None:
        self.responder.start(200, {"Content-Type": JSON, **self.headers})

    async def write(self, data: bytes) -> None:
        """Returns when there is room for more. TimeoutError if the client takes nothing."""
        self.responder.write(data)
        if self.responder.backlog > MAX_BACKLOG:
            if self._drained is None:
                self._drained = asyncio.Event()
                self.responder.on_drain(self._drained.set)
            self._drained.clear()
            async with asyncio.timeout(STALL_SECONDS):
                await self._drained.wait()

    async def answer_in_pieces(self, pieces: Iterator[bytes]) -> None:
        """An answer of any size, made no faster than the client takes it."""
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
    """A field of a JSON object, in any case of letters as Go takes it, or None. A list holds strings.
    HttpError for another kind."""
    value = next((value for key, value in (body or {}).items() if key.lower() == name.lower()), None)
    items = value if isinstance(value, list) else ()
    if not (value is None or isinstance(value, kind)) or not all(isinstance(item, str) for item in items):
        raise HttpError(400, _BAD_JSON)
    return value
