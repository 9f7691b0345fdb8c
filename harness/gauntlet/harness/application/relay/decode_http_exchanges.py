"""Interprets an HTTP request and its response as a gRPC call, a call of the JSON gateway, or neither.

Rules:
1. Health checks, reflection and GETs such as /version neither read nor change keys, and are not recorded. Nor
   is a snapshot, which holds every value and password hash.
2. Anything else that is not understood is recorded as undecoded, unless the member certainly refused it.
3. A message that cannot be decoded ends the recording of its own call, but not of the connection's others.
4. JSON requests are read as the gateway of etcd 3.6 and later reads them. Older gateways differ slightly in
   what they accept, so the response decides whether a request was refused.
"""

from __future__ import annotations

import json
import re
import zlib
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any, Final
from urllib.parse import unquote, urlsplit

from gauntlet.api.errors import Code, RpcError, classify
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.api.wire import status
from gauntlet.api.wire.client_connection import HTTP_CODES
from gauntlet.api.wire.json_values import JsonValues
from gauntlet.api.wire.protojson import JsonError, read_message
from gauntlet.harness.application.relay.record_calls import Call, Caller, Undecodable
from gauntlet.harness.transport.gateway import gateway_path
from gauntlet.harness.transport.json_messages import fill_message
from google.protobuf.message import DecodeError

Headers = Mapping[str, str]
"""HTTP headers by lower-case name. HTTP/2's pseudo-headers, such as `:path`, are also set for HTTP/1."""

UNREADABLE: Final = RpcError(Code.ABORTED, "the relay could not decode the rest")
LARGEST: Final = 1 << 28  # bytes of a message after decompression
_SNAPSHOT: Final = "/etcdserverpb.Maintenance/Snapshot"
_HARMLESS: Final = ("/grpc.health.", "/grpc.reflection.", "/grpc.channelz.", _SNAPSHOT)
_GATEWAY: Final = {gateway_path(path): path for path in services}
_ALIASES: Final = re.compile(r"^/v3(alpha|beta)?/(kv/(?=lease/))?")
_SOCKET_TOKEN: Final = re.compile(r"(?:^Bearer, *|[ ;]token=)([^; ]+)")
_MALFORMED: Final = (
    *(Undecodable, DecodeError, RpcError, zlib.error),
    *(JsonError, ValueError, TypeError, RecursionError),
)


def open_exchange(caller: Caller, headers: Headers) -> Exchange:
    verb, path = headers[":method"], unquote(urlsplit(headers[":path"]).path)
    grpc = status.content_subtype(headers.get("content-type", "")) is not None
    if not grpc:
        if verb == "POST" or headers.get("upgrade", "").lower() == "websocket":
            path = _GATEWAY.get(_ALIASES.sub("/v3/", path), path)
        elif verb in ("GET", "HEAD", "OPTIONS") and not path.startswith("/v2/keys"):
            return Exchange(caller)
    if path.startswith(_HARMLESS):
        return Exchange(caller)
    if path not in services:
        return Exchange(
            caller, f"a request for {'/'.join(path.split('/')[:3])[:80]!r}, which is not in etcd's v3 API"
        )
    tags, timeout = {} if grpc else {"gateway": True}, None
    metadata = "" if grpc else "grpc-metadata-"
    if headers.get(f"{metadata}hasleader") == "true":
        tags["require_leader"] = True
    if "grpc-timeout" in headers:
        with suppress(RpcError):
            timeout = status.parse_timeout(headers["grpc-timeout"])
    token = headers.get(f"{metadata}token") or headers.get("authorization", "")
    if "upgrade" in headers:
        shown = _SOCKET_TOKEN.search(f"{headers.get('sec-websocket-protocol')};{headers.get('cookie')}")
        token = shown[1] if shown else token
    call = Call(caller, services[path], token.removeprefix("Bearer "), timeout, tags)
    return _Grpc(caller, call, headers) if grpc else _Json(caller, call)


class Exchange:
    """One HTTP request and its response, as the relay sees them. Data that arrives after its end is ignored.

    Subclasses decode etcd calls; the base class is for other requests. `doubt` is the reason, if any, to
    record the exchange as undecoded.
    """

    def __init__(self, caller: Caller, doubt: str = "", call: Call | None = None) -> None:
        self.response_headers: dict[str, str] = {}  # and trailers
        self._caller, self._doubt, self._call = caller, doubt, call

    def request_data(self, data: bytes, last: bool) -> None:
        if call := self._call:
            try:
                self._requests(call, data, last)
            except _MALFORMED as error:
                self._give_up(call, error)
            if last:
                call.half_close()

    def response_data(self, data: bytes, last: bool) -> None:
        if call := self._call:
            try:
                self._responses(call, data, last)
            except _MALFORMED as error:
                self._give_up(call, error)
        if last:
            self._end(self._error())

    def abort(self, error: RpcError | None) -> None:
        """Ends the exchange early with `error`. None means that the application cancelled it."""
        if error is None and self._call:
            self._call.cancel()
            self._call = None
        self._end(error)

    def _end(self, error: RpcError | None) -> None:
        call, doubt, self._call, self._doubt = self._call, self._doubt, None, ""
        if call:
            call.end(error)
        if doubt and not (error and error.definite):
            self._caller.undecoded(doubt)

    def _give_up(self, call: Call, error: Exception) -> None:
        self._end(UNREADABLE)
        doubt = f"{error if isinstance(error, Undecodable) else 'a malformed message'} in {call.method.name}"
        if not call.method.client_streaming:
            self._doubt = doubt
        else:  # a stream can be served for long, and refused in the end
            self._caller.undecoded(doubt)

    def _error(self) -> RpcError | None:
        headers = self.response_headers
        if (code := headers.get("grpc-status", "")).isdecimal():
            path = self._call.method.path if self._call else ""
            return classify(int(code), unquote(headers.get("grpc-message", "")), path) if int(code) else None
        if (http := headers.get(":status", "")) in ("101", "200"):
            return None
        if http == "400" and self._doubt:
            return RpcError(Code.INVALID_ARGUMENT, "HTTP 400", definite=True)
        unserved = http in ("301", "307", "308", "405", "501")
        return classify(
            Code.UNIMPLEMENTED if unserved else HTTP_CODES.get(http.encode(), Code.UNKNOWN), f"HTTP {http}"
        )

    def _requests(self, call: Call, data: bytes, last: bool) -> None:
        raise NotImplementedError

    def _responses(self, call: Call, data: bytes, last: bool) -> None:
        raise NotImplementedError


class _Grpc(Exchange):
    def __init__(self, caller: Caller, call: Call, headers: Headers) -> None:
        super().__init__(caller, call=call)
        self._request_headers = headers
        self._sent, self._received = bytearray(), bytearray()

    def _requests(self, call: Call, data: bytes, last: bool) -> None:
        self._sent += data
        for message in _messages(self._sent, self._request_headers):
            call.request(call.method.request.FromString(message))
        if last and self._sent:
            raise Undecodable("a truncated message")

    def _responses(self, call: Call, data: bytes, last: bool) -> None:
        if self.response_headers.get(":status") == "200":
            self._received += data
            for message in _messages(self._received, self.response_headers):
                call.response(call.method.response.FromString(message))


def _messages(buffer: bytearray, headers: Headers) -> Iterator[bytes]:
    """Removes the complete gRPC messages from the buffer and yields them, decompressed."""
    while len(buffer) >= (end := 5 + int.from_bytes(buffer[1:5])):
        compressed, message = buffer[0], bytes(buffer[5:end])
        del buffer[:end]
        if not compressed:
            yield message
        elif headers.get("grpc-encoding") == "gzip":
            yield status.decompress(message, LARGEST)
        elif headers.get("grpc-encoding") == "deflate":
            yield zlib.decompressobj().decompress(message, LARGEST)
        else:
            raise Undecodable("an unknown compression")


class _Json(Exchange):
    """Decodes a call of etcd's JSON gateway, parsing requests as the gateway does.

    The gateway acts on a JSON value as soon as it is complete. It ignores whatever follows a single request,
    and treats an empty body as an empty message. It stops reading a stream at a malformed value.
    """

    def __init__(self, caller: Caller, call: Call) -> None:
        super().__init__(caller, call=call)
        self._sent, self._received = JsonValues(), JsonValues()
        self._complete = self._malformed = False
        self._unanswered = 0  # requests of a stream that get exactly one response: to create, to keep alive

    def _requests(self, call: Call, data: bytes, last: bool) -> None:
        try:
            for text in () if self._complete else _texts(self._sent, data, last):
                for _ in read_message(text, message := call.method.request(), first=True):
                    pass
                call.request(message)
                self._unanswered += not isinstance(message, pb.WatchRequest) or message.HasField(
                    "create_request"
                )
                if not call.method.client_streaming:
                    self._complete = True
                    return
        except JsonError:
            if not call.method.client_streaming:
                raise
            self._complete = self._malformed = True
            call.half_close()
        if last and not (call.method.client_streaming or self._complete):
            call.request(call.method.request())

    def _responses(self, call: Call, data: bytes, last: bool) -> None:
        if self.response_headers.get(":status") in ("101", "200"):
            for text in _texts(self._received, data, last):
                if self._call:
                    self._response(call, json.loads(text))
            return
        self._received.feed(data)
        if last:
            with suppress(ValueError, TypeError):  # then the HTTP status says it
                self._end(_refusal(json.loads(self._received.rest()), call) or self._error())

    def _response(self, call: Call, value: Any) -> None:
        if error := _refusal(value, call):
            self._end(error)
            return
        message = call.method.response()
        fill_message(value.get("result", value), message, ignore_unknown_fields=True)
        self._unanswered -= getattr(message, "created", True)
        if self._malformed and self._unanswered < 0:
            raise Undecodable("a malformed message")
        call.response(message)
        if call.method.unary:
            self._end(None)


def _texts(values: JsonValues, data: bytes, last: bool) -> Iterator[bytes]:
    """Feeds `data` to the JSON splitter and yields each complete value. If `last` is true, also yields any
    remaining bytes.
    """
    values.feed(data)
    while (value := values.take()) is not None or values.busy:
        if value is not None:
            yield value
    if last and (rest := values.rest()):
        yield rest


def _object(value: Any) -> dict[str, Any]:
    if not isinstance(value, dict):
        raise TypeError("not a JSON object")
    return value


def _refusal(value: Any, call: Call) -> RpcError | None:
    """Returns the error in a response of the JSON gateway, or None if the response is not an error.

    A stream nests its error under `error`, and before etcd 3.6 names the code `grpc_code`.
    """
    error = value["error"] if isinstance(_object(value).get("error"), dict) else value
    code = error.get("grpc_code", error.get("code"))
    message = str(error.get("message", error.get("error", "")))
    if code == Code.INVALID_ARGUMENT and not message.startswith("etcdserver:"):  # the gateway's own
        return RpcError(Code.INVALID_ARGUMENT, message, definite=True)
    return classify(code, message, call.method.path) if code else None
