"""The relay's reading of JSON against real gateways, on generated spellings of every type of field.

The requests only read. So the relay has understood one if its message, sent by gRPC, gets the same response.
"""

import base64
import json
import socket
from random import Random

import pytest
import requests
import support
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import services
from gauntlet.api.messages.plain import plain
from gauntlet.harness.application.relay.record_calls import Call
from gauntlet.harness.transport.gateway import gateway_path
from support.bystander import Bystander
from support.needs import need
from support.relay_wire import Wire

pytestmark = pytest.mark.integration

KEYS = [b"a", b"ab", b"\xfb\xff\xfe", b"b?>~"]
ROLES = ["a", "é", "\U0001f600", 'q"/']
METHODS = [
    f"/etcdserverpb.{name}"
    for name in ("KV/Range", "KV/Txn", "Lease/LeaseTimeToLive", "Auth/RoleGet", "Maintenance/Alarm")
]
LEASE = 7587862072907194137  # a double cannot hold it
ODD = ["null", "true", "0", '""', '"true"', "[]", "{}", "1.5", '"1_0"', '" 1"', '"0x1"', "01", '"my key!"']


class Speller:
    def __init__(self, seed):
        self.random = Random(seed)

    def message(self, descriptor, depth=0):
        pick, fields = self.random.choice, []
        for field in descriptor.fields:
            if field.name in ("request_put", "request_delete_range", "action") or depth > 3:
                continue
            share = 1 if field.name in ("key", "ID", "role") else 0.4
            for _ in range((self.random.random() < share) + (self.random.random() < 0.01)):
                name = pick([field.name, field.json_name] * 12 + [field.name.upper(), "unknown"])
                values = [self.value(field, depth) for _ in range(pick((0, 1, 2)))]
                spelled = f"[{','.join(values)}]" if field.is_repeated else self.value(field, depth)
                fields.append(f'"{name}"{pick(("", " "))}:{spelled}')
        self.random.shuffle(fields)
        return "{" + ",\n".join(fields) + "}"

    def value(self, field, depth):
        pick = self.random.choice
        if self.random.random() < 0.02:
            return pick(ODD)
        if field.message_type:
            return self.message(field.message_type, depth + 1)
        if field.enum_type:
            value = pick(field.enum_type.values)
            return pick([f'"{value.name}"', str(value.number)] * 3 + [f'"{value.number}"', '"other"', "1e0"])
        if field.type == field.TYPE_BOOL:
            return pick(("true", "false"))
        if field.type == field.TYPE_STRING:
            return json.dumps(pick(ROLES), ensure_ascii=pick((True, False))).replace("/", pick(("/", "\\/")))
        if field.type == field.TYPE_BYTES:
            keys = KEYS + [b"\0"] * (field.name == "range_end")
            text = pick((base64.b64encode, base64.urlsafe_b64encode))(pick(keys)).decode()
            return json.dumps(
                pick([text] * 9 + [text.rstrip("="), f"{text}\n", f"{text.rstrip('=')}\r\n", f"{text}="])
            )
        number = pick((LEASE, LEASE, -LEASE, 1 << 63)) if field.name == "ID" else pick((0, 1, 2, 3))
        digits = str(abs(number))
        exponent = f"{'-' * (number < 0)}{digits[0]}.{digits[1:]}0e{len(digits) - 1}"
        text = pick([str(number)] * 6 + [f"{number}.0", f"{number}00E-2", exponent])
        return pick((text, f'"{text}"'))


def timeless(message):
    def without(pairs):
        return {name: value for name, value in pairs if name not in ("header", "TTL")}

    return json.loads(json.dumps(message), object_pairs_hook=without)


def exchange(endpoint, path, body):
    """The bytes of both directions."""
    head = f"POST {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n"
    host, port = endpoint.split(":")
    with socket.create_connection((host, int(port)), support.DEADLINE) as connection:
        connection.sendall(head.encode() + body)
        return head.encode() + body, connection.makefile("rb").read()


@pytest.mark.parametrize(
    ("release", "cases"),
    [
        pytest.param("any etcd", 400, marks=pytest.mark.integration),
        *(
            pytest.param(name, 5000, marks=pytest.mark.nightly)
            for name in ("etcd", "etcd 3.6", "etcd 3.5", "etcd 3.4")
        ),
    ],
)
def test_the_relay_reads_what_the_gateway_reads(release, cases, tmp_path, monkeypatch):
    read, request = [], Call.request
    monkeypatch.setattr(Call, "request", lambda call, message: (read.append(message), request(call, message)))
    with Bystander(f"etcd:{need(release)}", tmp_path) as etcd:
        [endpoint] = etcd.endpoints
        old = requests.get(f"http://{endpoint}/version", timeout=30).json()["etcdserver"] < "3.6"
        etcd.call("Lease/LeaseGrant", ID=LEASE, TTL=9000)
        for key in KEYS:
            etcd.call("KV/Put", key=key, value=key)
        for role in ROLES:
            etcd.call("Auth/RoleAdd", name=role)
        counts = dict.fromkeys(("same", "refused", "undecoded"), 0)
        for seed in range(cases):
            method = services[METHODS[seed % len(METHODS)]]
            body = Speller(seed).message(method.request.DESCRIPTOR).encode()
            sent, received = exchange(endpoint, gateway_path(method.path), body)
            wire = Wire(1 << 20)
            wire.feed(sent)
            wire.feed(received, False)
            if wire.kinds() == ["undecoded"] or not received:  # a null in a list makes the handler panic
                assert old, body
                counts["undecoded"] += 1
                continue
            [line] = wire.lines or [{"outcome": "failed", "error": {"message": ""}}]
            if line["outcome"] != "ok" and not line["error"]["message"].startswith("etcdserver:"):
                assert line["outcome"] == "failed", body
                assert received.startswith(b"HTTP/1.1 400"), body
                assert old or not wire.lines, body
                counts["refused"] += 1
                continue
            try:
                fields = {field.name: value for field, value in read[-1].ListFields()}
                expected = plain(etcd.call(line["rpc"], **fields))
            except RpcError as error:
                expected = {"code": error.code.name, "message": error.message}
            assert timeless(line.get("response", line.get("error"))) == timeless(expected), body
            counts["same"] += 1
    assert counts["same"] > cases / 3
    assert counts["refused"] > cases / 20
