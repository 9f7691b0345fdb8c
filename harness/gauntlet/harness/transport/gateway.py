"""A channel over etcd's JSON gateway, for stores without gRPC: POSTs, and a WebSocket for each stream.

Like the other channels (channel.py), it makes one attempt per call and raises only classified RpcErrors.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
from typing import Any, Final, NoReturn

from gauntlet.api.errors import Code, RpcError, classify
from gauntlet.api.messages import services
from gauntlet.harness.transport import http as http1
from gauntlet.harness.transport.channel import ChannelStream, Metadata
from gauntlet.harness.transport.json_messages import fill_message, parse_json
from gauntlet.harness.transport.tls import Tls
from google.protobuf import json_format
from google.protobuf.message import Message
from wsproto import ConnectionType, WSConnection
from wsproto.events import AcceptConnection, CloseConnection, Ping, RejectConnection, Request, TextMessage
from wsproto.utilities import ProtocolError

# Where the gateway's path is not the service's and the method's name in small letters.
_IRREGULAR: Final = {
    "KV/Compact": "kv/compaction",
    "Watch/Watch": "watch",
    "Maintenance/MoveLeader": "maintenance/transfer-leadership",
    "Auth/UserChangePassword": "auth/user/changepw",
    "Auth/UserGrantRole": "auth/user/grant",
    "Auth/UserRevokeRole": "auth/user/revoke",
    "Auth/RoleGrantPermission": "auth/role/grant",
    "Auth/RoleRevokePermission": "auth/role/revoke",
}
_GROUPS: Final = ("Lease", "Member", "User", "Role", "Auth")
# What an answer without a code of gRPC means.
_CODES: Final = {
    400: Code.INVALID_ARGUMENT,
    403: Code.PERMISSION_DENIED,
    404: Code.UNIMPLEMENTED,
    501: Code.UNIMPLEMENTED,
    502: Code.UNAVAILABLE,
    503: Code.UNAVAILABLE,
}
_AGAIN: Final = 0.1  # seconds between two tries to connect


def gateway_path(path: str) -> str:
    """Returns the gateway's URL path for a gRPC method, such as `/v3/kv/put` for `/etcdserverpb.KV/Put`."""
    service, method = path.rpartition(".")[2].split("/")
    irregular = _IRREGULAR.get(f"{service}/{method}")
    if irregular is not None:
        return f"/v3/{irregular}"
    for group in _GROUPS:
        rest = method.removeprefix(group)
        if rest and rest != method and rest[0].isupper():
            middle = "" if group == service else f"{group.lower()}/"
            return f"/v3/{service.lower()}/{middle}{rest.lower()}"
    return f"/v3/{service.lower()}/{method.lower()}"


def as_json(message: Message) -> str:
    return json_format.MessageToJson(message, preserving_proto_field_name=True, indent=None)


class GatewayChannel:
    """A `Channel` that makes its calls through etcd's JSON gateway at one HOST:PORT, without TLS."""

    def __init__(self, endpoint: str, tls: Tls | None = None) -> None:
        if tls is not None:
            raise ValueError("the JSON gateway is asked without TLS")
        self._address = endpoint
        self._streams: set[_WebSocket] = set()

    async def ready(self) -> None:
        host, _, port = self._address.rpartition(":")
        while True:
            with contextlib.suppress(OSError):
                _, writer = await asyncio.open_connection(host, int(port))
                writer.close()
                return
            await asyncio.sleep(_AGAIN)

    async def unary(self, path: str, request: bytes, timeout: float | None, metadata: Metadata) -> bytes:
        method = services[path]
        headers = {"Content-Type": "application/json", **_headers(metadata)}
        body = as_json(method.request.FromString(request)).encode()
        try:
            answer = await http1.request(self._address, "POST", gateway_path(path), body, headers, timeout)
        except ConnectionRefusedError as error:
            raise RpcError(Code.UNAVAILABLE, str(error), definite=True) from error
        except TimeoutError as error:
            raise RpcError(Code.DEADLINE_EXCEEDED, "no response in time") from error
        except (OSError, ValueError) as error:
            raise RpcError(Code.UNAVAILABLE, f"the connection broke: {error}") from error
        if answer.status != 200:
            _refuse(answer.status, answer.text, path)
        return _parse(_load(answer.text), method.response).SerializeToString()

    async def stream(self, path: str, timeout: float | None, metadata: Metadata) -> ChannelStream:
        try:
            async with asyncio.timeout(timeout) as limit:
                stream = await _WebSocket.open(self._address, path, _socket_headers(metadata))
        except (OSError, ProtocolError) as error:  # TimeoutError is an OSError
            raise RpcError(Code.UNAVAILABLE, f"no stream: {error}") from error
        stream.deadline = limit.when()
        self._streams.add(stream)
        return stream

    async def close(self) -> None:
        for stream in self._streams:
            stream.cancel()


class _WebSocket:
    """One streaming call over a WebSocket, with each gRPC message sent as a JSON text message."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, path: str) -> None:
        self._reader = reader
        self._writer = writer
        self._path = path
        self._method = services[path]
        self._protocol = WSConnection(ConnectionType.CLIENT)
        self._text = ""
        self._ready: list[str] = []  # whole messages
        self._accepted = self._ended = False
        self._cancelled = asyncio.Event()
        self.deadline: float | None = None  # of the whole stream, by the loop's clock

    @classmethod
    async def open(cls, address: str, path: str, headers: dict[str, str]) -> _WebSocket:
        host, _, port = address.rpartition(":")
        stream = cls(*await asyncio.open_connection(host, int(port)), path)
        extra = [(name.lower().encode(), value.encode()) for name, value in headers.items()]
        try:
            stream._write(Request(host=address, target=gateway_path(path), extra_headers=extra))
            while not stream._accepted:
                if not await stream._read():
                    raise ConnectionError("the connection ended before it became a WebSocket")
        except BaseException:  # also a refusal, a timeout or a cancellation
            stream.cancel()
            raise
        return stream

    async def send(self, message: bytes) -> None:
        if self._ended:
            raise RpcError(Code.CANCELLED, "the stream is closed")
        self._write(TextMessage(data=as_json(self._method.request.FromString(message))))
        try:
            await self._writer.drain()
        except OSError as error:
            raise RpcError(Code.UNAVAILABLE, f"the connection broke: {error}") from error

    async def half_close(self) -> None:
        """Does nothing, because WebSockets have no half-close."""

    async def receive(self) -> bytes | None:
        while not self._ready:
            if self._cancelled.is_set():
                raise RpcError(Code.CANCELLED, "the stream is closed")
            try:
                async with asyncio.timeout_at(self.deadline):
                    if not await self._read():
                        return None
            except TimeoutError as error:
                raise RpcError(Code.DEADLINE_EXCEEDED, "the stream did not end in time") from error
            except (OSError, ProtocolError) as error:
                raise RpcError(Code.UNAVAILABLE, f"the connection broke: {error}") from error
        text = self._ready.pop(0)
        found = _load(text)
        if "error" in found or found.keys() >= {"code", "message"}:  # the second where it has no such stream
            _refuse(400, json.dumps(found.get("error", found)), self._path)
        return _parse(found.get("result", found), self._method.response).SerializeToString()

    def cancel(self) -> None:
        self._ended = True
        self._cancelled.set()
        self._writer.close()

    async def _read(self) -> bool:
        """Reads once from the socket and processes the WebSocket events. Returns False at the end of the
        stream.
        """
        if self._ended:
            return False
        data = await self._reader.read(1 << 16)
        self._protocol.receive_data(data or None)
        for event in self._protocol.events():
            match event:
                case AcceptConnection():
                    self._accepted = True
                case RejectConnection():
                    _refuse(event.status_code, "no WebSocket", self._path)
                case TextMessage():
                    self._text += event.data
                    if event.message_finished:
                        # etcd's gateway sends a line for each message.
                        self._ready += [line for line in self._text.splitlines() if line]
                        self._text = ""
                case Ping():
                    self._write(event.response())
                case CloseConnection():
                    self._ended = True
        return bool(data) and (not self._ended or bool(self._ready))

    def _write(self, event: Any) -> None:
        self._writer.write(self._protocol.send(event))


def _headers(metadata: Metadata) -> dict[str, str]:
    token = dict(metadata).get("token")
    return {} if token is None else {"Authorization": token}


def _socket_headers(metadata: Metadata) -> dict[str, str]:
    """Returns the headers that authenticate a WebSocket. The token is also sent as a cookie, because etcd's
    WebSocket proxy drops the header `Authorization`, and makes a new one from that cookie.
    """
    headers = _headers(metadata)
    return {**headers, "Cookie": f"token={headers['Authorization']}"} if headers else {}


def _load(text: str) -> dict[str, Any]:
    try:
        found = parse_json(text)
    except ValueError:
        found = None
    if not isinstance(found, dict):
        raise RpcError(Code.INTERNAL, f"the response is not a JSON object: {text[:100]!r}")
    return found


def _parse(value: Any, kind: type[Message]) -> Message:
    message = kind()
    try:
        fill_message(value, message, ignore_unknown_fields=True)
    except ValueError as error:
        raise RpcError(Code.INTERNAL, f"the response is not a {kind.__name__}: {error}") from error
    return message


def _refuse(status: int, text: str, path: str) -> NoReturn:
    """Raises the RpcError for an error response of the gateway. The gRPC code is taken from etcd's JSON body,
    or else derived from the HTTP status.
    """
    try:
        said = json.loads(text)
        code, message = int(said["code"]), str(said["message"])
    except ValueError, KeyError, TypeError:
        code, message = _CODES.get(status, Code.UNKNOWN), " ".join(text.split())[:200]
    raise classify(code, message, path)
