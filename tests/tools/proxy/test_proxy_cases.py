"""What a proxy must do, seen from outside."""

from __future__ import annotations

import asyncio
import json
import signal
from contextlib import closing
from dataclasses import replace
from http.client import HTTPSConnection
from typing import Any

import pytest
import support
from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import authpb, services, v3electionpb
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.http2_client import Http2Channel
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.targets.local.certificates import make_certificates
from gauntlet.harness.transport.tls import Tls
from support.proxy_stage import Running, Stage, case

pytestmark = [pytest.mark.integration, pytest.mark.xdist_group("proxy cases")]

WATCHERS = "etcd_debugging_mvcc_watcher_total"
PROGRESS = pb.WatchRequest(progress_request={})


async def call(client: EtcdClient, method: str, /, **fields: Any) -> Any:
    (info,) = (info for info in services.values() if info.name == method)
    return await client.call(info.path, info.request(**fields))


async def watch(client: EtcdClient, key: bytes, **fields: Any) -> Any:
    stream = await client.watch(pb.WatchRequest(create_request={"key": key, **fields}))
    created = await stream.receive()
    assert (created.created, created.cancel_reason) == (True, "")
    return stream


async def events(stream: Any, count: int) -> list[Any]:
    found: list[Any] = []
    while len(found) < count:
        found += (await stream.receive()).events
    return found


async def cached(client: EtcdClient, key: bytes, end: bytes = b"") -> list[bytes]:
    return [pair.value for pair in (await client.get(key, end, serializable=True)).kvs]


def own(proxy: Running, name: str) -> float:
    return proxy.metric(f"etcd_grpc_proxy_{name}_total", "/proxy/metrics")


# Watches.


@case()
async def test_watches_of_a_range_share_one_and_each_gets_its_own_view(stage: Stage) -> None:
    client = await stage.connect(stage.proxy)
    first = (await client.put(b"shared", b"0")).header.revision
    if not stage.ours:
        await support.until(lambda: stage.member.metric(WATCHERS), "the proxy's own watch for a lost leader")
    before = stage.member.metric(WATCHERS)
    plain, previous, deletes, past = [
        await watch(client, b"shared", **fields)
        for fields in ({}, {"prev_kv": True}, {"filters": ["NOPUT"]}, {"start_revision": first})
    ]
    assert [event.kv.value for event in await events(past, 1)] == [b"0"]
    written = 0
    while not written or stage.member.metric(WATCHERS) > before + 1:
        written += 1
        await client.put(b"shared", b"%d" % written)
    await client.delete(b"shared")
    for stream in (plain, past):
        told = [
            (event.kv.mod_revision - first, event.prev_kv.value)
            for event in await events(stream, written + 1)
        ]
        assert told == [(number + 1, b"") for number in range(written + 1)]
    assert [int(event.prev_kv.value) for event in await events(previous, written + 1)] == [
        *range(written + 1)
    ]
    assert [event.type for event in await events(deletes, 1)] == [1]
    assert own(stage.proxy, "events_coalescing") >= 3
    await client.close()
    await support.until(lambda: stage.member.metric(WATCHERS) <= before, "the end of the shared watch")


@case(etcd_fails="it attaches the new watch to the one that has ended")
async def test_a_compacted_watch_does_not_silence_later_ones(stage: Stage) -> None:
    client = await stage.connect(stage.proxy)
    revision = (await client.put(b"compacted", b"1")).header.revision
    await (await stage.connect(stage.member)).compact(revision)
    old = await watch(client, b"compacted", start_revision=1)
    assert (await old.receive()).compact_revision == revision
    new = await watch(await stage.connect(stage.proxy), b"compacted", start_revision=revision + 1)
    await client.put(b"compacted", b"2")
    assert [event.kv.value for event in await events(new, 1)] == [b"2"]


@case(etcd_fails="it ignores watch_id")
async def test_a_watch_has_the_id_that_its_client_chose(stage: Stage) -> None:
    create = pb.WatchRequest(create_request={"key": b"id", "watch_id": 7})
    stream = await (await stage.connect(stage.proxy)).watch(create, create)
    assert (await stream.receive()).watch_id == 7
    assert "duplicate watch ID" in (await stream.receive()).cancel_reason


@case(etcd_fails="it drops progress requests")
async def test_progress_speaks_for_all_ranges_of_a_stream(stage: Stage) -> None:
    client = await stage.connect(stage.proxy)
    stream = await watch(client, b"progress/a")
    await stream.send(pb.WatchRequest(create_request={"key": b"progress/b"}))
    await stream.receive()
    await client.put(b"progress/b", b"")
    revision = (await client.put(b"elsewhere", b"")).header.revision
    await stream.send(PROGRESS)
    assert (await stream.receive()).events
    progress = await stream.receive()
    assert (progress.watch_id, progress.header.revision) == (-1, revision)


@case(etcd_fails="it drops progress requests")
async def test_progress_does_not_wait_for_the_start_of_another_watch(stage: Stage) -> None:
    client = await stage.connect(stage.proxy)
    revision = (await client.put(b"quiet", b"")).header.revision
    async with await watch(client, b"quiet", start_revision=revision + 1):
        stream = await watch(client, b"quiet")
        await stream.send(PROGRESS)
        assert (await stream.receive()).header.revision == revision


@case(etcd_fails="it ignores fragment")
async def test_fragments_go_to_those_who_asked(stage: Stage) -> None:
    client = await stage.connect(stage.proxy)
    for number in range(3):
        await client.put(b"large/%d" % number, bytes(1 << 20))
    cut, whole = [
        await watch(client, b"large/", range_end=b"large0", prev_kv=True, fragment=asks)
        for asks in (True, False)
    ]
    await client.delete(b"large/", b"large0")
    assert len((await whole.receive()).events) == 3
    for more in (True, True, False):
        assert (await cut.receive()).fragment == more


@case(etcd_fails="it queues 1,024 responses of any size for a stream")
async def test_a_slow_watcher_costs_little_memory_and_misses_nothing(stage: Stage) -> None:
    client, writer = await stage.connect(stage.proxy), await stage.connect(stage.member)
    channel = Http2Channel(f"http://{stage.proxy.address}")  # which stops reading at 1 MiB
    stage.clients.push_async_callback(channel.close)
    slow = await channel.stream("/etcdserverpb.Watch/Watch")
    slow.post(pb.WatchRequest(create_request={"key": b"slow/", "range_end": b"slow0"}).SerializeToString())
    await slow.receive()
    quick = await watch(client, b"slow/", range_end=b"slow0")
    before = stage.proxy.metric("process_resident_memory_bytes", "/proxy/metrics")
    keys = [b"slow/%d" % number for number in range(200)]
    for key in keys:
        await writer.put(key, bytes(200_000))
        assert [event.kv.key for event in await events(quick, 1)] == [key]
    assert stage.proxy.metric("process_resident_memory_bytes", "/proxy/metrics") - before < 15e6
    told: list[bytes] = []
    while len(told) < len(keys):
        told += [event.kv.key for event in pb.WatchResponse.FromString(await slow.receive()).events]
    assert told == keys


@case()
async def test_watches_and_leases_outlive_the_endpoint(stage: Stage) -> None:
    """The two endpoints are gateways to one member."""
    first, spare = (
        stage.start_proxy(stage.member.address, command="gateway"),
        f"127.0.0.1:{support.free_port()}",
    )
    client = await stage.connect(stage.start_proxy(f"{first.address},{spare}"))
    writer = await stage.connect(stage.member)
    stream = await watch(client, b"failover")
    renewal = pb.LeaseKeepAliveRequest(ID=(await client.lease_grant(600)).ID)
    renewals = await client.lease_keep_alive(renewal.ID)
    assert (await renewals.receive()).TTL == 600
    await writer.put(b"failover", b"before")
    stage.start_proxy(stage.member.address, command="gateway", address=spare)
    first.process.send_signal(signal.SIGSTOP)
    await writer.put(b"failover", b"during")
    if not stage.ours:  # ours also leaves an endpoint that hangs
        first.kill()
    assert [event.kv.value for event in await events(stream, 2)] == [b"before", b"during"]
    await renewals.send(renewal)
    if stage.ours:  # etcd's answers after a third of the TTL
        assert (await renewals.receive()).TTL == 600


@case(etcd_fails="it does not pass on the request for a leader")
async def test_streams_that_require_a_leader_end_without_one(stage: Stage) -> None:
    member = stage.start_member("--heartbeat-interval=10", "--election-timeout=100")
    direct = await stage.connect(member)
    await direct.put(b"k", b"")
    client = await stage.connect(stage.start_proxy(member.address), metadata=[("hasleader", "true")])
    streams = [await watch(client, b"k"), await client.lease_keep_alive()]
    await direct.member_add([f"http://127.0.0.1:{support.free_port()}"])  # which never starts
    for stream in streams:
        with pytest.raises(RpcError, match="no leader"):
            await stream.receive()


# Leases.


@case()
async def test_keep_alives_share_a_stream(stage: Stage) -> None:
    client = await stage.connect(stage.proxy)
    started = 'grpc_server_started_total{grpc_method="LeaseKeepAlive"'
    before = stage.member.metric(started)
    leases = [await client.lease_grant(600 + number) for number in range(5)]
    streams = [await client.lease_keep_alive(lease.ID) for lease in leases]
    for lease, stream in zip(leases, streams, strict=True):
        answer = await stream.receive()
        assert (answer.ID, answer.TTL) == (lease.ID, lease.TTL)
    assert stage.member.metric(started) == before + 1


@case(etcd_fails="it renews on its own schedule, a third of the TTL later")
async def test_each_keep_alive_is_answered(stage: Stage) -> None:
    client = await stage.connect(stage.proxy)
    lease = (await client.lease_grant(600)).ID
    stream = await client.lease_keep_alive()
    for asked, ttl in ((lease, 600), (lease, 600), (404, 0)):
        await stream.send(pb.LeaseKeepAliveRequest(ID=asked))
        assert ttl == (await stream.receive()).TTL


# The cache.


@case()
async def test_serializable_reads_are_cached_until_a_write(stage: Stage) -> None:
    client, direct = await stage.connect(stage.proxy), await stage.connect(stage.member)
    for value in (b"1", b"2"):
        await client.put(b"cache/k", value)
        hits = own(stage.proxy, "cache_hits")
        while own(stage.proxy, "cache_hits") == hits:
            assert (
                await cached(client, b"cache/", b"cache0")
                == await cached(client, b"cache/", b"cache0")
                == [value]
            )
    await direct.put(b"cache/k", b"3")
    assert (await client.get(b"cache/", b"cache0")).kvs[0].value == b"3"


@case(etcd_fails="its entries do not expire")
async def test_the_cache_follows_writes_that_bypass_it(stage: Stage) -> None:
    client, direct = await stage.connect(stage.proxy), await stage.connect(stage.member)
    assert await cached(client, b"bypass") == []
    await direct.put(b"bypass", b"1")
    while not await cached(client, b"bypass"):  # noqa: ASYNC110 - only asking tells
        await asyncio.sleep(0.05)


@case(etcd_fails="its cache answers anybody")
async def test_nobody_gains_rights_from_another_caller(stage: Stage) -> None:
    proxy = stage.start_proxy(stage.start_member().address, "--debug")
    root, reader, stranger = [await stage.connect(proxy) for _ in range(3)]
    for name in ("root", "reader"):
        await call(root, "UserAdd", name=name, password="pw")
        await call(root, "RoleAdd", name=name)
        await call(root, "UserGrantRole", user=name, role=name)
    await call(root, "RoleGrantPermission", name="reader", perm=authpb.Permission(key=b"secret"))
    await root.put(b"secret", b"1")
    await call(root, "AuthEnable")
    await root.authenticate("root", "pw")
    await reader.authenticate("reader", "pw")
    assert await cached(reader, b"secret") == [b"1"]
    with pytest.raises(RpcError, match="user name is empty"):
        await cached(stranger, b"secret")
    await call(root, "RoleRevokePermission", role="reader", key=b"secret")
    with pytest.raises(RpcError, match="permission denied"):
        await cached(reader, b"secret")
    async with await watch(root, b"secret"):
        refused = await reader.watch(pb.WatchRequest(create_request={"key": b"secret"}))
        assert "permission denied" in (await refused.receive()).cancel_reason
    assert json.loads(proxy.page("/health"))["health"] == "true"
    assert "PERMISSION_DENIED" in proxy.log.read_text()


# Other calls.


@case(etcd_fails="it panics")
async def test_an_empty_operation_is_refused(stage: Stage) -> None:
    proxy = stage.proxy if stage.ours else stage.start_proxy(stage.member.address)
    with pytest.raises(RpcError) as refusal:
        await call(await stage.connect(proxy), "Txn", success=[{}])
    assert refusal.value == errors.KEY_NOT_FOUND


@case(etcd_fails="it writes a key that it does not own twice")
async def test_a_put_with_leasing_is_applied_once(stage: Stage) -> None:
    client = await stage.connect(
        stage.start_proxy(stage.member.address, "--experimental-leasing-prefix=own/")
    )
    await client.put(b"once", b"")
    assert (await (await stage.connect(stage.member)).get(b"once")).kvs[0].version == 1


@case(etcd_fails="it turns the code into Unknown")
async def test_errors_keep_their_code(stage: Stage) -> None:
    with pytest.raises(RpcError) as refusal:
        await (await stage.connect(stage.proxy)).get(b"k", revision=1 << 40)
    assert refusal.value == errors.FUTURE_REV


@case()
async def test_a_namespace_holds_keys_watches_and_leases(stage: Stage) -> None:
    client = await stage.connect(stage.start_proxy(stage.member.address, "--namespace=app/"))
    direct = await stage.connect(stage.member)
    stream = await watch(client, b"\0", range_end=b"\0")
    lease = (await client.lease_grant(600)).ID
    await direct.put(b"app0", b"outside", lease=lease)
    await client.put(b"k", b"1", lease=lease)
    assert (await direct.get(b"app/k")).count == 1
    assert [event.kv.key for event in await events(stream, 1)] == [b"k"]
    assert (await call(client, "LeaseTimeToLive", ID=lease, keys=True)).keys == [b"k"]
    inner = {
        "compare": [{"key": b"k", "target": "VALUE", "value": b"1"}],
        "success": [{"request_delete_range": {"key": b"\0", "range_end": b"\0", "prev_kv": True}}],
    }
    answer = (await call(client, "Txn", success=[{"request_txn": inner}])).responses[0].response_txn
    assert [pair.key for pair in answer.responses[0].response_delete_range.prev_kvs] == [b"k"]
    with pytest.raises(RpcError, match="key is not provided"):
        await client.put(b"", b"")


@case(etcd_fails="locks and elections bypass the namespace")
async def test_a_namespace_holds_locks_and_elections(stage: Stage) -> None:
    client = await stage.connect(stage.start_proxy(stage.member.address, "--namespace=tenant/"))
    direct = await stage.connect(stage.member)
    await direct.put(b"outside", b"")
    await call(client, "Unlock", key=b"outside")
    assert (await direct.get(b"outside")).count == 1
    lease = (await client.lease_grant(600)).ID
    lock = await call(client, "Lock", name=b"lock", lease=lease)
    leader = (await call(client, "Campaign", name=b"election", lease=lease)).leader
    await call(client, "Proclaim", leader=leader, value=b"me")
    observed = await client.stream(
        "/v3electionpb.Election/Observe", v3electionpb.LeaderRequest(name=b"election")
    )
    pair = (await observed.receive()).kv
    assert (pair.key, pair.value) == (leader.key, b"me")
    stored = [pair.key for pair in (await direct.get(b"tenant/", b"tenant0")).kvs]
    assert stored == [b"tenant/" + leader.key, b"tenant/" + lock.key]


@case()
async def test_registration_pages_and_limits(stage: Stage) -> None:
    pages = f"127.0.0.1:{support.free_port()}"
    flags = [
        "--resolver-prefix=proxies",
        "--resolver-ttl=600",
        "--max-send-bytes=1000",
        "--max-recv-bytes=1000",
    ]
    one = stage.start_proxy(stage.member.address, *flags, f"--metrics-addr=http://{pages}")
    other = stage.start_proxy(stage.member.address, *flags, "--experimental-enable-grpc-logging")
    client = await stage.connect(other)
    while len(members := (await client.member_list()).members) < 2:  # noqa: ASYNC110 - only asking tells
        await asyncio.sleep(0.02)
    assert {member.clientURLs[0] for member in members} == {one.address, other.address}
    (entry,) = (await client.get(f"proxies/{one.address}".encode())).kvs
    assert (await call(client, "LeaseTimeToLive", ID=entry.lease)).grantedTTL == 600
    await support.until(lambda: "MemberList" in other.log.read_text())
    await support.until(lambda: "started gRPC proxy" in one.log.read_text())
    for address in (one.address, pages):
        assert "etcd_server_has_leader 1" in one.page("/metrics", address)
        assert json.loads(one.page("/proxy/health", address)) == {"health": "true", "reason": ""}
    assert other.metric('grpc_server_handled_total{grpc_code="OK",grpc_method="MemberList"', "/proxy/metrics")
    await (await stage.connect(stage.member)).put(b"limit", bytes(1000))
    for too_large in (client.put(b"limit", bytes(1000)), client.get(b"limit")):
        with pytest.raises(RpcError, match="message larger than max"):
            await too_large
    other.process.terminate()
    assert other.process.wait(support.DEADLINE) in (0, -signal.SIGTERM)


@case()
async def test_tls_on_both_sides(stage: Stage) -> None:
    inner, outer = (make_certificates(stage.folder / side) for side in ("inner", "outer"))
    member = stage.start_member(*inner.etcd_flags()[:4], tls=True)
    shown = [f"--cert={inner.certificate}", f"--key={inner.key}", "--advertise-client-url="]
    proxy = stage.start_proxy(member.address, *shown, f"--cacert={inner.authority}", *outer.etcd_flags()[:3])
    await (await stage.connect(proxy, tls=outer.tls())).put(b"k", b"1")
    for wrong in (None, Tls(outer.tls().ca), replace(inner.tls(), ca=outer.tls().ca)):
        async with EtcdClient(proxy.address, tls=wrong) as client:
            with pytest.raises(RpcError):
                await client.get(b"k")


@case(etcd_fails="its certificate names no host")
async def test_self_signed_certificates(stage: Stage) -> None:
    member = stage.start_member("--auto-tls", tls=True)
    await support.until(lambda: "serving client traffic" in member.log.read_text())
    proxy = stage.start_proxy(
        member.address, "--insecure-skip-tls-verify", "--auto-tls", "--advertise-client-url="
    )
    made = Tls((stage.folder / "default.proxy/fixtures/proxy/cert.pem").read_bytes())
    with closing(HTTPSConnection(proxy.address, context=made.context())) as connection:
        connection.request("GET", "/metrics")
        assert b"etcd_server_has_leader" in connection.getresponse().read()


# The gateway.


@case()
async def test_the_gateway_skips_an_endpoint_until_it_is_back(stage: Stage) -> None:
    ports = support.free_ports(2)
    gateway = stage.start_proxy(
        f"127.0.0.1:{ports[0]}", f"--endpoints=127.0.0.1:{ports[1]}", "--retry-delay=20ms", command="gateway"
    )

    async def listen(port: int) -> asyncio.Server:
        def greet(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            writer.write(b"%d" % port)
            writer.close()

        return await stage.clients.enter_async_context(await asyncio.start_server(greet, "127.0.0.1", port))

    async def reached() -> int:
        reader, writer = await asyncio.open_connection(*gateway.address.split(":"))
        greeting = await reader.read()
        writer.close()
        return int(greeting or 0)

    assert await reached() == 0
    servers = []
    for port in ports:
        servers.append(await listen(port))
        while await reached() != port:  # noqa: ASYNC110 - only asking tells
            await asyncio.sleep(0.02)
    assert [await reached() for _ in range(4)] == ports * 2
    servers[0].close()
    assert [await reached() for _ in range(4)] == ports[1:] * 4
