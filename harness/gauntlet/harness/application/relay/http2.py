"""Parses both directions of a relayed HTTP/2 connection. Flow control and settings are left to the two
peers.
"""

from __future__ import annotations

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.wire import frames
from gauntlet.api.wire.client_connection import HEADER_LIST_BYTES, RESET_CODES
from gauntlet.api.wire.hpack_decoder import HpackDecoder
from gauntlet.harness.application.relay.decode_http_exchanges import Exchange, open_exchange
from gauntlet.harness.application.relay.record_calls import Caller, Undecodable


class _Direction:
    def __init__(self) -> None:
        self.rest = b""  # of a frame
        self.block = b""  # of headers that continue
        self.ends_stream = False
        self.hpack = HpackDecoder(HEADER_LIST_BYTES, table_bytes=HEADER_LIST_BYTES)


class Http2:
    """A passive parser for both directions of an HTTP/2 connection. Its input begins after the client's
    preface.
    """

    def __init__(self, caller: Caller) -> None:
        self._caller = caller
        self._client, self._member = _Direction(), _Direction()
        self._open: dict[int, Exchange] = {}
        self._newest = 0

    def feed(self, data: bytes, from_client: bool) -> None:
        side = self._client if from_client else self._member
        data, used = side.rest + data, 0
        for kind, flags, stream, payload in frames.split_frames(data):
            used += frames.HEADER_SIZE + len(payload)
            if kind == frames.DATA:
                self._data(side, stream, frames.unpad(payload, flags), bool(flags & frames.END_STREAM))
            elif kind in (frames.HEADERS, frames.CONTINUATION):
                if kind == frames.HEADERS:
                    side.block = frames.unpad(payload, flags)[5 if flags & frames.PRIORITY_FLAG else 0 :]
                    side.ends_stream = bool(flags & frames.END_STREAM)
                else:
                    side.block += payload
                if flags & frames.END_HEADERS:
                    self._headers(side, stream)
            elif kind == frames.RST_STREAM and stream in self._open:
                code = frames.u32(payload)
                error = RpcError(RESET_CODES.get(code, Code.INTERNAL), f"RST_STREAM with error code {code}")
                self._open.pop(stream).abort(None if from_client else error)
            elif kind == frames.GOAWAY and not from_client:
                for unserved in [each for each in self._open if each > frames.u32(payload)]:
                    self._open.pop(unserved).abort(RpcError(Code.UNAVAILABLE, "the connection is draining"))
            elif kind == frames.PUSH_PROMISE:
                raise Undecodable("an HTTP/2 server push")
        side.rest = data[used:]

    def piece(self, data: bytes) -> int:
        """Returns how many bytes, from the start of `data`, complete the HTTP/2 frame that the member is
        sending.

        This lets a proxy forward the member's output one frame at a time.
        """
        rest = self._member.rest
        return max(1, frames.HEADER_SIZE + int.from_bytes((rest[:3] + data[:3])[:3]) - len(rest))

    def close(self, error: RpcError | None) -> None:
        for exchange in self._open.values():
            exchange.abort(error)

    def _headers(self, side: _Direction, stream: int) -> None:
        """Decodes a complete header block, and opens or updates the exchange of its stream.

        The headers of a cancelled stream are decoded too, because they change the HPACK table.
        """
        fields = reversed(side.hpack.decode(side.block))  # the first of a name counts
        headers = {name.decode("latin-1"): value.decode("latin-1") for name, value in fields}
        if side is self._client and stream > self._newest:
            self._newest, self._open[stream] = stream, open_exchange(self._caller, headers)
        elif side is self._member and stream in self._open:
            self._open[stream].response_headers |= headers
        if side.ends_stream:
            self._data(side, stream, b"", True)

    def _data(self, side: _Direction, stream: int, data: bytes, last: bool) -> None:
        if (exchange := self._open.get(stream)) is None:
            return
        if side is self._client:
            exchange.request_data(data, last)
        else:
            exchange.response_data(data, last)
            if last:
                del self._open[stream]
