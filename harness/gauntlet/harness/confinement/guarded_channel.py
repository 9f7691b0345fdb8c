"""Applies a confined run's request filter, the guard, to gRPC channels and to raw HTTP requests."""

from __future__ import annotations

import re
from typing import Final

from gauntlet.api.messages import services
from gauntlet.harness.confinement.request_allow_list import Guard, Refused
from gauntlet.harness.transport.channel import Channel, ChannelStream, Dial, Metadata
from gauntlet.harness.transport.gateway import as_json, gateway_path
from gauntlet.harness.transport.json_messages import fill_message, parse_json

_RPCS: Final = {gateway_path(path): path for path in services}
_PAGES: Final = re.compile(r"/(version|metrics|health|(livez|readyz)(/\w+)?)(\?[\w=&]*)?")


def guarded(dial: Dial, guard: Guard | None) -> Dial:
    """Wraps `dial` so that its channels raise Refused for requests that the guard blocks.

    Returns `dial` itself if there is no guard.
    """
    if guard is None:
        return dial
    return lambda endpoint, tls: _GuardedChannel(dial(endpoint, tls), guard)


def admit_http(guard: Guard, method: str, target: str, body: bytes | None) -> bytes | None:
    """Checks an HTTP request with the guard, and returns the body to send.

    Raises Refused unless the request is for a status page, or is a call of the JSON gateway that the guard
    can fully decode and allows.
    """
    if method in ("GET", "HEAD", "OPTIONS") and not body and _PAGES.fullmatch(target):
        return body
    if method != "POST" or target not in _RPCS:
        raise Refused("is unknown to the guard")
    path = _RPCS[target]
    kind = services[path].request
    message = kind()
    try:
        fill_message(parse_json((body or b"{}").decode()), message, ignore_unknown_fields=False)
    except ValueError as error:
        raise Refused("cannot be decoded", path) from error
    request = message.SerializeToString()
    sent = guard.admit(path, request)
    return body if sent == request else as_json(kind.FromString(sent)).encode()


class _GuardedChannel:
    def __init__(self, channel: Channel, guard: Guard) -> None:
        self._channel = channel
        self._guard = guard

    async def ready(self) -> None:
        await self._channel.ready()

    async def unary(self, path: str, request: bytes, timeout: float | None, metadata: Metadata) -> bytes:
        response = await self._channel.unary(path, self._guard.admit(path, request), timeout, metadata)
        self._guard.answered(path, request, response)
        return response

    async def stream(self, path: str, timeout: float | None, metadata: Metadata) -> ChannelStream:
        self._guard.admit_stream(path)
        return _GuardedStream(await self._channel.stream(path, timeout, metadata), path, self._guard)

    async def close(self) -> None:
        await self._channel.close()


class _GuardedStream:
    def __init__(self, stream: ChannelStream, path: str, guard: Guard) -> None:
        self._stream = stream
        self._path = path
        self._guard = guard

    async def send(self, message: bytes) -> None:
        await self._stream.send(self._guard.admit(self._path, message))

    async def half_close(self) -> None:
        await self._stream.half_close()

    async def receive(self) -> bytes | None:
        return await self._stream.receive()

    def cancel(self) -> None:
        self._stream.cancel()
