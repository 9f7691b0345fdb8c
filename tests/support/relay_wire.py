"""Both directions of a connection through the relay's decoder, without sockets."""

import itertools

import hpack
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire import frames
from gauntlet.harness.application.relay.record_calls import Caller
from gauntlet.harness.application.relay.server import Decoder


class Wire:
    def __init__(self, piece):
        self.lines, self.piece = [], piece
        self.now, self.number, self.write = (
            itertools.count().__next__,
            itertools.count().__next__,
            self.lines.append,
        )
        self.decoder = Decoder(Caller(self, {"process": "app1"}, itertools.count().__next__, {}))
        self.encoders = {True: hpack.Encoder(), False: hpack.Encoder()}

    def feed(self, data, client=True):
        for at in range(0, len(data), self.piece):
            self.decoder.feed(data[at : at + self.piece], client)

    def headers(self, stream, fields, client, end=False):
        self.feed(frames.header_frames(stream, self.encoders[client].encode(fields), end, 16), client)

    def message(self, stream, message, client, compress=None):
        data = message if isinstance(message, bytes) else message.SerializeToString()
        data = compress(data) if compress else data
        padded = bytes([2, bool(compress)]) + len(data).to_bytes(4) + data + b"\0\0"
        self.feed(frames.frame(frames.DATA, frames.PADDED, stream, padded), client)

    def call(self, stream, rpc, request, compress=None, encoding="identity"):
        if stream == 1:
            self.feed(frames.settings([]), False)
            self.feed(frames.PREFACE)
        fields = {":method": "POST", ":path": f"/etcdserverpb.{rpc}", "content-type": "application/grpc"}
        self.headers(stream, fields | {"grpc-encoding": encoding}, True)
        self.message(stream, request, True, compress)

    def answer(self, stream, revision, compress=None, encoding="identity"):
        self.headers(stream, {":status": "200", "grpc-encoding": encoding}, False)
        self.message(stream, pb.PutResponse(header={"revision": revision}), False, compress)
        self.headers(stream, {"grpc-status": "0"}, False, end=True)

    def post(self, path, body, more=""):
        self.feed(f"POST {path} HTTP/1.1\r\n{more}Content-Length: {len(body)}\r\n\r\n".encode() + body)

    def reply(self, body, status=200):
        self.feed(b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%b" % (status, len(body), body), False)

    def kinds(self):
        names = ("undecoded", "request", "response", "ended", "closed")
        return [line.get("outcome") or next(filter(line.__contains__, names)) for line in self.lines]
