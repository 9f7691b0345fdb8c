"""Bytes of a connection to history lines, without sockets."""

import gzip
import json
import zlib

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire import frames
from gauntlet.harness.application.relay.server import LOST
from gauntlet.reference.server.gateway.paths import PATHS
from support.relay_wire import Wire

PUT = pb.PutRequest(key=b"a", value=b"1")
PUT_JSON = b'{"key": "YQ==", "value": "MQ=="}'
DONE = b'{"header": {"revision": "2"}}'
WATCH = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"a"))


@pytest.fixture(params=[1, 1 << 20], ids=["bytewise", "whole"])
def wire(request):
    return Wire(request.param)


def test_concurrent_calls_get_their_own_responses_and_clients(wire):
    wire.call(1, "KV/Put", PUT)
    wire.call(3, "KV/Put", pb.PutRequest(key=b"b"))
    wire.answer(3, 2)
    wire.answer(1, 3)
    seen = [
        (each["request"]["key"], each["response"]["header"]["revision"], each["client"])
        for each in wire.lines
    ]
    assert seen == [("b", 2, 1), ("a", 3, 0)]


@pytest.mark.parametrize("how", [(gzip.compress, "gzip"), (zlib.compress, "deflate")])
def test_compressed_messages(wire, how):
    wire.call(1, "KV/Put", PUT, *how)
    wire.answer(1, 2, *how)
    [line] = wire.lines
    assert (line["request"], line["response"]) == ({"key": "a", "value": "1"}, {"header": {"revision": 2}})


def test_a_late_response_to_a_cancelled_call_still_fills_the_header_table(wire):
    wire.call(1, "KV/Put", PUT)
    wire.feed(frames.rst_stream(1, frames.ErrorCode.CANCEL))
    wire.answer(1, 2)
    wire.call(3, "KV/Put", PUT)
    wire.answer(3, 3)
    assert wire.kinds() == ["unknown", "ok"]


@pytest.mark.parametrize(
    ("end", "kind"),
    [
        (lambda wire: wire.decoder.close(LOST), "ended"),
        (lambda wire: wire.feed(frames.goaway(0, 0), False), "ended"),
        (lambda wire: wire.decoder.close(None), "closed"),
    ],
)
def test_the_end_of_a_connection_leaves_writes_open_and_says_who_ended_streams(wire, end, kind):
    wire.call(1, "KV/Put", PUT)
    wire.call(3, "KV/Range", pb.RangeRequest(key=b"a"))
    wire.call(5, "Watch/Watch", WATCH)
    end(wire)
    wire.decoder.close(None)
    assert wire.kinds() == ["request", "unknown", "failed", kind]


@pytest.mark.parametrize("refused", [False, True])
@pytest.mark.parametrize(
    "call",
    [
        ("KV/Increment", PUT),
        ("KV/Put", b"\xff"),
        ("KV/Put", PUT, bytes, "snappy"),
    ],
)
def test_an_unreadable_call_is_undecoded_unless_refused_and_spares_the_others(wire, call, refused):
    wire.call(1, *call)
    wire.call(3, "KV/Put", PUT)
    wire.headers(1, {":status": "200", "grpc-status": "12" if refused else "0"}, False, end=True)
    wire.answer(3, 2)
    assert wire.kinds() == ["undecoded"] * (not refused) + ["ok"]


def test_a_call_with_an_unknown_enum_number_is_recorded(wire):
    wire.call(1, "KV/Txn", pb.TxnRequest(compare=[{"result": 9}]))
    wire.headers(1, {":status": "200", "grpc-status": "3"}, False, end=True)
    assert wire.kinds() == ["failed"]


@pytest.mark.parametrize(
    "data",
    [
        b"\x16\x03\x01 secret",
        b"SET secret 1\r\n",
        b"PUT /v2/keys/secret HTTP/1.1\r\n\r\n",
        b'POST /v3/auth/authenticate HTTP/1.1\r\nContent-Length: 23\r\n\r\n{"password":["secret"]}',
        frames.PREFACE + frames.header_frames(1, b"\xff\x7fsecret", False, 99),
    ],
)
def test_undecoded_traffic_is_not_quoted(wire, data):
    wire.feed(data)
    wire.decoder.close(None)
    assert wire.kinds() == ["undecoded"]
    assert "secret" not in str(wire.lines)


def test_pipelined_requests_among_harmless_ones(wire):
    wire.feed(b"HEAD /health HTTP/1.1\r\n\r\nGET /version HTTP/1.1\r\n\r\n")
    wire.post("/v4/kv/put", PUT_JSON)
    wire.post("/v3beta/kv/put?a=b", PUT_JSON, "Upgrade: h2c\r\nExpect: 100-continue\r\n")
    wire.feed(b"HTTP/1.1 200 OK\r\nContent-Length: 17\r\n\r\n", False)
    wire.reply(b"{}")
    wire.reply(b"not found", 404)
    wire.feed(b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.0 200 OK\r\n\r\n" + DONE, False)
    assert wire.kinds() == ["ok"]
    assert wire.lines[0]["request"] == {"key": "a", "value": "1"}


def test_a_whole_value_in_an_unfinished_body_may_be_applied(wire):
    wire.feed(b"POST /v3/kv/put HTTP/1.1\r\nContent-Length: 999\r\n\r\n" + PUT_JSON)
    wire.decoder.close(None)
    assert wire.kinds() == ["unknown"]


@pytest.mark.parametrize("code", ["code", "grpc_code"])
def test_a_gateway_stream_with_its_error(wire, code):
    wire.post("/v3/watch", b'{"createRequest": {"key": "YQ=="}}')
    wire.feed(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n", False)
    for value in ({"result": {"created": True}}, {"error": {code: 14, "message": "etcdserver: no leader"}}):
        text = json.dumps(value).encode()
        wire.feed(b"%x\r\n%b\r\n" % (len(text), text), False)
    wire.feed(b"0\r\n\r\n", False)
    assert wire.kinds() == ["request", "response", "ended"]
    assert wire.lines[2]["ended"] == {"code": "UNAVAILABLE", "message": "etcdserver: no leader"}


def test_every_path_of_the_gateway_but_the_snapshot_is_recorded(wire):
    for path, rpc in PATHS.items():
        wire.lines.clear()
        wire.post(path, b"{}")
        wire.reply(b"{}")
        assert {line["rpc"] for line in wire.lines} == {rpc.rpartition(".")[2]} - {"Maintenance/Snapshot"}


@pytest.mark.parametrize("body", [b'{"key":"my key!"}', b'{"key":', b"null"])
@pytest.mark.parametrize(("status", "kinds"), [(400, []), (200, ["undecoded"]), (503, ["undecoded"])])
def test_json_that_the_gateway_refused_leaves_no_line(wire, body, status, kinds):
    wire.post("/v3/kv/put", body)
    wire.reply(b'{"code": 3, "message": "proto: invalid"}' if status == 400 else DONE, status)
    assert wire.kinds() == kinds


@pytest.mark.parametrize(("created", "doubted"), [(1, False), (2, True)])
def test_a_stream_is_read_up_to_a_malformed_value(wire, created, doubted):
    wire.post("/v3/watch", b'{"create_request": {"key": "YQ=="}} {"create_request": {"key": "a key"}}')
    wire.reply(b'{"result": {"created": true}}' * created)
    assert wire.kinds() == ["request", "response", "ended", *["undecoded"] * doubted]
