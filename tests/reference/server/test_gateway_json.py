"""The gateway's JSON: what is read, what is refused and in which words (those of Go's protojson)."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Generator
from types import SimpleNamespace
from typing import Any

import pytest
from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.api.wire.json_values import MARKS, JsonValues
from gauntlet.api.wire.protojson import JsonError, read_message
from gauntlet.reference.server.gateway.encode import error_body, message_text, result_line, to_json
from gauntlet.reference.server.gateway.metadata import call_metadata, timeout
from gauntlet.reference.server.gateway.paths import PATHS
from gauntlet.reference.server.gateway.sockets import SocketCall
from gauntlet.reference.steps import finished
from google.protobuf import json_format
from hypothesis import given
from hypothesis import strategies as st


def read_range(text: str) -> pb.RangeRequest:
    message = pb.RangeRequest()
    finished(read_message(text.encode(), message))
    return message


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("{}", pb.RangeRequest()),
        (' { "key" : "YQ==" } ', pb.RangeRequest(key=b"a")),
        ('{"key":"YQ"}', pb.RangeRequest(key=b"a")),
        ('{"key":"_-8="}', pb.RangeRequest(key=b"\xff\xef")),
        ('{"key":null,"limit":null}', pb.RangeRequest()),
        ('{"rangeEnd":"AA=="}', pb.RangeRequest(range_end=b"\x00")),
        ('{"range_end":"AA=="}', pb.RangeRequest(range_end=b"\x00")),
        ('{"limit":5}', pb.RangeRequest(limit=5)),
        ('{"limit":"5"}', pb.RangeRequest(limit=5)),
        ('{"limit":"1e3"}', pb.RangeRequest(limit=1000)),
        ('{"limit":5.0}', pb.RangeRequest(limit=5)),
        ('{"limit":-9223372036854775808}', pb.RangeRequest(limit=-(1 << 63))),
        ('{"sort_order":"DESCEND"}', pb.RangeRequest(sort_order=pb.RangeRequest.DESCEND)),
        ('{"sort_order":2}', pb.RangeRequest(sort_order=pb.RangeRequest.DESCEND)),
        ('{"sort_order":"SIDEWAYS"}', pb.RangeRequest()),
        ('{"nobody":[1,{"a":"}"},[]],"serializable":true}', pb.RangeRequest(serializable=True)),
    ],
)
def test_what_is_read(text: str, message: pb.RangeRequest) -> None:
    assert read_range(text) == message


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ('{"key":5}', "proto: (line 1:8): invalid value for bytes field key: 5"),
        ('{"key":\n\n  5}', "proto: (line 3:3): invalid value for bytes field key: 5"),
        ('{"key":"A"}', 'proto: (line 1:8): invalid value for bytes field key: "A"'),
        ('{"key":"+-8="}', 'proto: (line 1:8): invalid value for bytes field key: "+-8="'),
        ('{"limit":1.5}', "proto: (line 1:10): invalid value for int64 field limit: 1.5"),
        ('{"limit":" 1"}', 'proto: (line 1:10): invalid value for int64 field limit: " 1"'),
        ('{"limit":9223372036854775808}', "invalid value for int64 field limit: 9223372036854775808"),
        ('{"limit":true}', "invalid value for int64 field limit: true"),
        ('{"serializable":"true"}', 'invalid value for bool field serializable: "true"'),
        ('{"key":["YQ=="]}', "proto: (line 1:8): invalid value for bytes field key: ["),
        ('{"key":"","key":""}', 'proto: (line 1:11): duplicate field "key"'),
        ("[1]", "proto: syntax error (line 1:1): unexpected token ["),
        ('"a"', 'proto: syntax error (line 1:1): unexpected token "a"'),
        ('{"key":"YQ=="', "unexpected EOF"),
        ('{"key" "YQ=="}', "invalid character '\"' after object key"),
        ("{key:1}", "invalid character 'k' looking for beginning of object key string"),
        ('{"key":"",}', "invalid character '}' looking for beginning of object key string"),
        ('{"key":"" "limit":1}', "invalid character '\"' after object key:value pair"),
        ("[1 2]", "invalid character '2' after array element"),
        ('{"a":tru}', "invalid character '}' in literal true (expecting 'e')"),
        ('{"a":-}', "invalid character '}' in numeric literal"),
        ('{"a":NaN}', "invalid character 'N' looking for beginning of value"),
        ('{"key":"Y\\q"}', "invalid character 'q' in string escape code"),
    ],
)
def test_what_is_refused(text: str, words: str) -> None:
    with pytest.raises(JsonError) as caught:
        read_range(text)
    assert words in str(caught.value)


def test_two_members_of_a_oneof() -> None:
    text = '{"target":"VERSION","version":"1","value":"YQ=="}'
    with pytest.raises(JsonError, match=r"oneof etcdserverpb\.Compare\.target_union is already set"):
        finished(read_message(text.encode(), pb.Compare()))


def test_names_that_are_no_text() -> None:
    with pytest.raises(JsonError):
        finished(read_message(b'{"name":"\\ud800"}', pb.AuthUserAddRequest()))
    with pytest.raises(JsonError):
        finished(read_message(b'{"name":"\xff"}', pb.AuthUserAddRequest()))


def test_depth_has_an_end() -> None:
    deep = '{"success":[{"request_txn":' * 400 + "{}" + "}]}" * 400
    with pytest.raises(JsonError, match="depth"):
        finished(read_message(deep.encode(), pb.TxnRequest()))
    with pytest.raises(JsonError, match="depth"):
        finished(read_message(b'{"a":' + b"[" * 100_000 + b"]" * 100_000 + b"}", pb.TxnRequest()))


def test_what_nobody_knows_costs_next_to_nothing() -> None:
    """Each token took several calls once: a few megabytes kept everybody waiting for seconds."""
    calls = 0

    def count(frame: object, event: str, argument: object) -> None:
        nonlocal calls
        calls += event == "call"

    message = pb.RangeRequest()
    sys.setprofile(count)
    try:
        finished(read_message(b'{"x":[' + b"{}," * 100_000 + b'{}],"limit":1}', message))
    finally:
        sys.setprofile(None)
    assert message.limit == 1
    assert calls < 20_000  # a collector with hooks makes some


def steps(work: Generator[None, None, Any]) -> tuple[Any, int]:
    """What it comes to, and how many steps it took."""
    count = 0
    while True:
        try:
            next(work)
        except StopIteration as end:
            return end.value, count
        count += 1


def test_long_lists_are_read_and_written_in_steps() -> None:
    txn = pb.TxnRequest(success=[pb.RequestOp(request_range=pb.RangeRequest(limit=n)) for n in range(999)])
    txn.compare.add(key=b"k")
    text, written = steps(to_json(txn))
    assert json.loads(text) == json_format.MessageToDict(txn, preserving_proto_field_name=True)
    found = pb.TxnRequest()
    _, read = steps(read_message(text, found))
    assert found == txn
    assert min(written, read) >= 15


def test_a_value_without_an_end_is_too_large_over_a_socket_too() -> None:
    request: Any = SimpleNamespace(target="/", path="/", query={}, peer="", headers={})
    call = SocketCall(request)
    refused: list[bool] = []
    call.read_body(lambda body: None, 1000, lambda: refused.append(True))
    for _ in range(20):
        call.message(b'{"key":"' + b"A" * 90)
    assert refused == [True]


def test_what_is_written() -> None:
    response = pb.RangeResponse(count=2**40)
    response.header.revision = 3
    response.kvs.add(key=b"a", value=b"\xff", lease=-1)
    assert json.loads(finished(to_json(response))) == {
        "header": {"revision": "3"},
        "kvs": [{"key": "YQ==", "value": "/w==", "lease": "-1"}],
        "count": "1099511627776",
    }
    event = pb.WatchResponse(created=True)
    assert result_line(event) == b'{"result":{"created":true}}\n'
    alarm = pb.AlarmMember(memberID=1, alarm=pb.NOSPACE)
    assert finished(to_json(alarm)) == b'{"memberID":"1","alarm":"NOSPACE"}'
    assert error_body(RpcError(Code.NOT_FOUND, "no", definite=True)) == b'{"code":5,"message":"no"}'


def test_every_path_is_of_an_rpc_and_nearly_every_rpc_has_one() -> None:
    assert set(PATHS.values()) <= set(services)
    own = {path for path in services if path.startswith(("/etcdserverpb.", "/v3lockpb.", "/v3electionpb."))}
    assert own - set(PATHS.values()) == {"/etcdserverpb.KV/RangeStream"}


# Short ones: what matters are quotes, brackets and backslashes, and where the pieces are cut.
texts = st.text(st.characters(exclude_categories=["Cs"]), max_size=6)
json_values = st.recursive(
    st.none() | st.booleans() | st.integers() | texts,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(texts, inner, max_size=3),
    max_leaves=5,
)
messages = st.dictionaries(texts, json_values, max_size=3) | st.lists(json_values, max_size=3)


@given(st.lists(messages, max_size=4), st.integers(1, 9))
def test_values_are_cut_where_they_end(values: list[object], size: int) -> None:
    """However the bytes are cut into pieces, and with or without space between the values."""
    data = b" \n".join(json.dumps(value).encode() for value in values)
    cutter, found = JsonValues(), []
    for at in range(0, len(data), size):
        cutter.feed(data[at : at + size])
        while (value := cutter.take()) is not None:
            found.append(json.loads(value))
    assert found == values
    assert cutter.rest() == b""


def test_many_values_cost_time_in_proportion() -> None:
    """What follows a value was copied for each of them: 400 KiB of `{}` took seconds."""

    def seconds(count: int) -> float:
        cutter = JsonValues()
        cutter.feed(b'{"key":"%b"}' % (b"a" * 100) * count)
        began = time.process_time()
        while cutter.take() is not None:
            pass
        return time.process_time() - began

    few = min(seconds(2000) for _ in range(3))
    assert min(seconds(20_000) for _ in range(2)) < 30 * few


def test_a_value_of_many_brackets_is_looked_at_in_steps() -> None:
    cutter = JsonValues()
    value = b"[" + b"[]" * 50_000 + b"]"
    cutter.feed(value + b"{}")
    looks = 1
    while (found := cutter.take()) is None:
        assert cutter.busy
        looks += 1
    assert found == value
    assert looks == 100_002 // MARKS + 1
    assert cutter.take() == b"{}"
    assert not cutter.busy


def test_more_values_than_any_request_has_are_refused() -> None:
    with pytest.raises(JsonError, match="more than"):
        finished(read_message(b'{"x":[' + b"0," * 300_000 + b"0]}", pb.RangeRequest()))


def test_headers_become_metadata() -> None:
    headers = {
        "authorization": "token",
        "grpc-metadata-hasleader": "true",
        "grpc-metadata-trace-bin": "AAE=",
        "accept": "*/*",
        "host": "db:2379",
        "x-other": "dropped",
        "x-forwarded-for": "10.0.0.1",
    }
    assert call_metadata(headers, "127.0.0.1:99") == {
        "authorization": "token",
        "grpcgateway-authorization": "token",
        "hasleader": "true",
        "trace-bin": "AAE=",
        "grpcgateway-accept": "*/*",
        "x-forwarded-host": "db:2379",
        "x-forwarded-for": "10.0.0.1, 127.0.0.1",
    }
    with pytest.raises(RpcError, match="invalid binary header"):
        call_metadata({"grpc-metadata-a-bin": "!"}, "")


@pytest.mark.parametrize(("text", "seconds"), [("2S", 2.0), ("5m", 0.005), ("1H", 3600.0), ("0S", None)])
def test_timeouts(text: str, seconds: float | None) -> None:
    assert timeout({"grpc-timeout": text}) == seconds


@pytest.mark.parametrize("text", ["S", "1", "1x", "aS"])
def test_timeouts_that_make_no_sense(text: str) -> None:
    with pytest.raises(RpcError, match=f"invalid grpc-timeout: {text}"):
        timeout({"grpc-timeout": text})


def test_a_text_that_many_are_sent_is_put_behind_each_ones_own() -> None:
    events = pb.WatchResponse(events=[{"kv": {"key": b"k", "value": b"v"}}, {"type": "DELETE"}])
    for own in (pb.WatchResponse(watch_id=7, created=True), pb.WatchResponse()):
        for rest in (events, pb.WatchResponse()):
            whole = pb.WatchResponse()
            whole.MergeFrom(own)
            whole.MergeFrom(rest)
            assert result_line(own, message_text(rest)) == result_line(whole)
