"""The guard against arbitrary requests. What may pass is decided here, from the descriptors."""

import asyncio
import json
import pickle
from base64 import b64encode
from collections import Counter
from random import Random
from unittest.mock import AsyncMock

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.harness.confinement.guarded_channel import admit_http, guarded
from gauntlet.harness.confinement.request_allow_list import GRANT, Guard, OverBudget, Refused
from gauntlet.harness.transport.gateway import as_json, gateway_path
from gauntlet.workloads.client import PATHS, compare, get, put, txn

OWN = (b"/p/", b"/p/\0", b"/p/a", b"/p/a/b", b"/p/\xff")
FOREIGN = (b"\0", b"/", b"/p", b"/p\0", b"/p.\xff", b"/p0", b"/p0\0", b"/pa", b"/q/a", b"a", b"\xff")
NO_KEYS = {
    "Auth/Authenticate",
    "Auth/AuthStatus",
    "Cluster/MemberList",
    "Maintenance/Status",
    "Maintenance/HashKV",
}
ALLOWED = NO_KEYS | {
    rpc for rpc in PATHS if rpc.partition("/")[0] in ("KV", "Watch", "Lease", "Lock", "Election", "Health")
} - {"KV/Compact", "Lease/LeaseLeases"}
PUT = PATHS["KV/Put"]


def fill(message, random, guard, depth=0):
    """Mostly with the run's own keys and leases, so that a single foreign one has to be noticed."""
    fields = [
        each for each in message.DESCRIPTOR.fields if not each.containing_oneof and random.random() < 0.95
    ]
    for field in fields + [random.choice(list(each.fields)) for each in message.DESCRIPTOR.oneofs]:
        held, foreign = getattr(message, field.name), random.random() < 0.06
        if field.message_type is not None:
            many = range(random.randrange(3) if depth < 7 else 0)
            for inner in [held.add() for _ in many] if field.is_repeated else [held]:
                inner.SetInParent()
                fill(inner, random, guard, depth + 1)
            continue
        if field.type == field.TYPE_BYTES:
            value = random.choice(FOREIGN if foreign else OWN)
        elif field.type == field.TYPE_STRING:
            value = "text"
        elif field.name in ("lease", "ID"):
            first, last = guard.leases[0], guard.leases[-1]
            value = random.choice((1, first - 1, last + 1) if foreign else (first, last))
        else:
            value = random.randrange(2) if field.type != field.TYPE_BOOL else foreign
        held.append(value) if field.is_repeated else setattr(message, field.name, value)
    return message


def harm(message, guard):
    """The foreign keys and leases that etcd would read or change for the request."""
    fields, kind = message.DESCRIPTOR.fields_by_name, message.DESCRIPTOR.name
    if "key" in fields:
        start, end = message.key or b"\0", getattr(message, "range_end", b"")
        yield from (key for key in FOREIGN if key == start or (start < key and (end == b"\0" or key < end)))
    if isinstance(getattr(message, "name", ""), bytes) and not (message.name + b"/").startswith(b"/p/"):
        yield message.name
    for name in {"lease", "ID"}.intersection(fields) if kind != "Compare" else ():
        lease = getattr(message, name)
        if lease not in guard.leases and (lease or kind != "PutRequest"):
            yield lease
    for field, value in message.ListFields():
        for inner in (value if field.is_repeated else [value]) if field.message_type else ():
            yield from harm(inner, guard)


async def by_channel(guard, path, request):
    inner = AsyncMock(unary=AsyncMock(return_value=b""))
    channel = guarded(lambda *_: inner, guard)("", None)
    sending = inner.unary if services[path].unary else inner.stream.return_value.send
    try:
        if services[path].unary:
            await channel.unary(path, request.SerializeToString(), 1, ())
        else:
            await (await channel.stream(path, 1, ())).send(request.SerializeToString())
    except Refused:
        sending.assert_not_called()
        return None
    return sending.call_args.args[services[path].unary]


@pytest.mark.parametrize("rpc", PATHS)
def test_nothing_foreign_passes(rpc):
    path, random, guard, outcomes = PATHS[rpc], Random(rpc), Guard("/p", 1 << 30), Counter()
    kind = services[path].request
    for _ in range(2000 if rpc == "KV/Txn" else 200 if rpc in ALLOWED else 10):
        request = fill(kind(), random, guard)
        try:
            sent = kind.FromString(guard.admit(path, request.SerializeToString()))
        except Refused:
            sent = None
        assert sent is None or list(harm(sent, guard)) == [], request
        outcomes[sent is not None] += 1
        if outcomes[sent is not None] > 3:
            continue
        assert (asyncio.run(by_channel(guard, path, request)) is None) == (sent is None)
        if sent is None:
            with pytest.raises(Refused):
                admit_http(guard, "POST", gateway_path(path), as_json(request).encode())
    assert outcomes[True] > 50 if rpc in ALLOWED else outcomes[True] == 0


@pytest.mark.parametrize(
    ("path", "request_"),
    [
        ("/etcdserverpb.KV/Truncate", b""),
        ("/other.KV/Put", pb.PutRequest(key=b"/p/a").SerializeToString()),
        (PUT, pb.PutRequest(key=b"/p/a").SerializeToString() + b"\xf8\x7f\x01"),
        (PUT, pb.PutRequest(key=b"/p/a").SerializeToString() + pb.PutRequest(key=b"a").SerializeToString()),
        (PUT, b"\xff\xff"),
        (PATHS["KV/Range"], pb.RangeRequest(key=b"/p/a", sort_target=9).SerializeToString()),
        (PATHS["KV/Txn"], pb.TxnRequest(success=[put("/p/a"), get("/p/b", revision=1)]).SerializeToString()),
    ],
)
def test_what_it_does_not_know_or_knows_to_be_dangerous_is_refused(path, request_):
    with pytest.raises(Refused, match="--disposable"):
        Guard("/p", 1 << 20).admit(path, request_)


def test_raw_http():
    guard, own = Guard("/p", 1 << 20), json.dumps({"key": b64encode(b"/p/a").decode()})
    assert admit_http(guard, "POST", "/v3/kv/put", own.encode()) == own.encode()
    assert int(json.loads(admit_http(guard, "POST", "/v3/lease/grant", b'{"TTL": 5}'))["ID"]) in guard.leases
    for method, path, body in (
        ("POST", "/v3beta/kv/put", own),
        ("POST", "/v3/kv/deleterange", own[:-1] + ', "rangeEnd": "AA=="}'),
        ("POST", "/v3/watch", f'{{"create_request": {own}}}\n{{"create_request": {{"key": "YQ=="}}}}'),
        ("GET", "/v2/keys", ""),
        ("GET", "/health/../v2/keys", ""),
    ):
        with pytest.raises(Refused):
            admit_http(guard, method, path, body.encode())


def test_the_budget_counts_nested_puts_and_values_that_are_kept():
    guard = Guard("/p", 30_000)
    nested = pb.TxnRequest(failure=[txn(success=[put("/p/a", bytes(10_000))])])
    guard.admit(PATHS["KV/Txn"], nested.SerializeToString())
    touch = pb.PutRequest(key=b"/p/a", ignore_value=True).SerializeToString()
    guard.admit(PUT, touch)
    with pytest.raises(OverBudget, match="--write-budget"):
        guard.admit(PUT, touch)
    assert 20_000 < guard.spent <= guard.budget
    guard.budget = 0
    assert guard.admit(PATHS["KV/DeleteRange"], pb.DeleteRangeRequest(key=b"/p/a").SerializeToString())


def test_without_space_only_a_put_that_cannot_run_passes_and_no_option_is_advised():
    def guarded_put(*comparison, key="/p/a"):
        request = pb.TxnRequest(compare=[compare("/p/a", *comparison)], success=[put(key)])
        return guard.admit(PATHS["KV/Txn"], request.SerializeToString())

    guard = Guard("/p", 30_000)
    guard.keep_within(0)
    assert guarded_put("version", "<", 0)
    with pytest.raises(Refused, match="outside"):
        guarded_put("version", "<", 0, key="/q/a")
    for comparison in (("version", "<", 1), ("version", "=", 0), ("version", "<", 0, "/p/b")):
        with pytest.raises(OverBudget, match=r"needs more space below the members' quota$"):
            guarded_put(*comparison)


def test_processes_share_the_budget_and_no_lease():
    guard = Guard("/p", 1 << 20)
    for _ in range(2):
        parts = pickle.loads(pickle.dumps(guard.split(3, 9000)))
        assert sum(part.budget for part in parts) == 9000
        for part in (*parts, parts[1]):
            part.admit(GRANT, b"")
        guard.join(parts)
    assert (len(guard.granted), guard.spent) == (8, 8 * 1024)
