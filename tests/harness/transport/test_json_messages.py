"""The gateway's JSON is read without a warning, whichever characters its base64 has."""

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.transport.json_messages import fill_message, parse_json
from google.protobuf import json_format


@pytest.mark.parametrize("proto_names", [True, False])
def test_bytes_in_the_standard_alphabet_are_read_at_every_depth(proto_names):
    odd = b"\xfb\xff\xfe"
    delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=odd, range_end=odd + b"?"))
    sent = pb.TxnRequest(success=[pb.RequestOp(request_txn=pb.TxnRequest(failure=[delete]))])
    text = json_format.MessageToJson(sent, preserving_proto_field_name=proto_names)
    assert "+//+" in text
    fill_message(parse_json(text), read := pb.TxnRequest(), ignore_unknown_fields=False)
    assert read == sent


def test_a_string_keeps_those_characters():
    fill_message({"name": "a+b/c", "new": 1}, read := pb.AuthRoleAddRequest(), ignore_unknown_fields=True)
    assert read.name == "a+b/c"


@pytest.mark.parametrize(
    "text",
    [
        "[]",
        "{",
        '{"key": "YQ==", "key": "Yg=="}',
        '{"new": 1}',
        '{"key": 1}',
        '{"key": {}}',
        '{"lease": "x"}',
        '{"lease": 1e999}',
        pytest.param('{"key": ' + "[" * 5000 + "]" * 5000 + "}", id="deep"),
    ],
)
def test_anything_else_is_a_value_error(text):
    with pytest.raises(ValueError):
        fill_message(parse_json(text), pb.PutRequest(), ignore_unknown_fields=False)
