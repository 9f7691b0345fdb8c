"""Races, bounds and refusals of our proxies, in this process, against members that follow a script."""

from __future__ import annotations

import asyncio
import gzip
import hashlib
import json
import re
import signal
import ssl
import subprocess
import sys
import threading
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from http.server import HTTPServer
from pathlib import Path
from socketserver import BaseRequestHandler
from types import SimpleNamespace
from typing import Any

import dns.resolver
import pytest
import support
from cryptography import x509
from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.api.srv import Endpoint
from gauntlet.api.wire.http1_client import fetch
from gauntlet.api.wire.http2_client import Http2Channel
from gauntlet.api.wire.server import Limits, Server
from gauntlet.api.wire.types import Method
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.targets.local import certificates
from gauntlet.proxy import cache, calls, endpoints, namespace, server, tls
from gauntlet.proxy.cluster import MEMBER_LIST, RANGE, WATCH
from gauntlet.proxy.flags import COMMANDS
from gauntlet.proxy.gateway import Gateway
from gauntlet.proxy.leases import KEEP_ALIVE
from gauntlet.reference.server.flags import UsageError
from gauntlet.reference.server.log import Logger
from gauntlet.reference.server.main import main
from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet
from support.dns_server import resolver_of
from support.proxy_stage import QUIET, flags
from support.silent_peer import HELLO, PING, silent_peer

PUT = "/etcdserverpb.KV/Put"


class Scripted:
    """A member that the test answers for. `next` gives a request, and its reply function or its stream."""

    def __init__(self) -> None:
        self.asked: asyncio.Queue[tuple[Any, Any]] = asyncio.Queue()
        self.next = self.asked.get
        methods = {}
        for path in (RANGE, PUT, MEMBER_LIST, WATCH, KEEP_ALIVE):
            info = services[path]
            handler = {"unary": self._unary} if info.unary else {"stream": self._stream}
            methods[path] = Method(path, info.request, info.response, **handler)
        self.server = Server(methods)

    def _unary(self, _context: Any, request: Any, reply: Any) -> None:
        self.asked.put_nowait((request, reply))

    def _stream(self, stream: Any) -> Any:
        return SimpleNamespace(
            on_message=lambda request: self.asked.put_nowait((request, stream)), on_cancel=lambda: None
        )


@asynccontextmanager
async def proxied(*more: str) -> AsyncIterator[tuple[Scripted, EtcdClient]]:
    member, address = Scripted(), f"127.0.0.1:{support.free_port()}"
    async with asyncio.timeout(support.DEADLINE), AsyncExitStack() as stack:
        stack.push_async_callback(member.server.close)
        url = await member.server.listen("http://127.0.0.1:0")
        await stack.enter_async_context(
            server.serving(flags("--endpoints", url, "--listen-addr", address, *more), QUIET)
        )
        yield member, await stack.enter_async_context(EtcdClient(address, timeout=support.DEADLINE))


def scripted(*more: str) -> Callable[[Any], Callable[[], None]]:
    async def run(body: Any) -> None:
        async with proxied(*more) as pair:
            await body(*pair)

    return lambda body: lambda: asyncio.run(run(body))


def told(revision: int, *events: int, **fields: Any) -> pb.WatchResponse:
    return pb.WatchResponse(
        header={"revision": revision}, events=[{"kv": {"mod_revision": each}} for each in events], **fields
    )


async def create(member: Scripted, stream: Any, key: bytes, revision: int) -> Any:
    """Makes a watch at this revision, and returns the member's end of it."""
    await stream.send(pb.WatchRequest(create_request={"key": key}))
    _, upstream = await member.next()
    upstream.send(told(revision, created=True))
    assert (await stream.receive()).created
    return upstream


@scripted()
async def test_a_watcher_that_joins_gets_nothing_from_before_its_start(
    member: Scripted, client: EtcdClient
) -> None:
    stream = await client.watch()
    shared, own = await create(member, stream, b"k", 5), await create(member, stream, b"k", 7)
    await support.until(lambda: own.context.cancelled)
    shared.send(told(8, 6, 7, 8))
    for expected in ([6, 7, 8], [8]):
        assert [event.kv.mod_revision for event in (await stream.receive()).events] == expected


@scripted()
async def test_a_compaction_ends_only_watchers_that_need_what_is_gone(
    member: Scripted, client: EtcdClient
) -> None:
    stream = await client.watch()
    shared = await create(member, stream, b"k", 5)
    await create(member, stream, b"k", 20)
    shared.send(compacted := told(0, canceled=True, compact_revision=10))
    assert await stream.receive() == compacted
    request, resumed = await member.next()
    assert request.create_request.start_revision == 21
    resumed.send(told(20, created=True, canceled=True, cancel_reason="the token has expired"))
    with pytest.raises(RpcError, match=r"UNAVAILABLE.*the token has expired"):
        await stream.receive()


@scripted()
async def test_progress_is_neither_ahead_of_a_range_nor_behind_an_event(
    member: Scripted, client: EtcdClient
) -> None:
    stream = await client.watch()
    one, other = await create(member, stream, b"a", 5), await create(member, stream, b"b", 5)
    await stream.send(pb.WatchRequest(progress_request={}))
    assert {(await member.next())[1] for _ in range(2)} == {one, other}
    one.send(told(6, watch_id=-1))
    other.send(told(7, 7))
    other.send(told(7, watch_id=-1))
    for revision in (8, 9):
        (await member.next())[1].send(told(revision, watch_id=-1))
    assert (await stream.receive()).events
    assert await stream.receive() == told(8, watch_id=-1)


@scripted()
async def test_renewals_are_gathered_and_a_refusal_hits_only_its_lease(
    member: Scripted, client: EtcdClient
) -> None:
    first = await client.lease_keep_alive(1)
    _, upstream = await member.next()
    refused, *later = [await client.lease_keep_alive(lease) for lease in (2, 1, 1)]
    await client.member_list()  # by its answer the proxy has read those
    upstream.send(pb.LeaseKeepAliveResponse(ID=1, TTL=10))
    assert (await first.receive()).TTL == 10
    assert [(await member.next())[0].ID for _ in range(2)] == [2, 1]
    upstream.finish(errors.PERMISSION_DENIED)
    with pytest.raises(RpcError, match="permission denied"):
        await refused.receive()
    (await member.next())[1].send(pb.LeaseKeepAliveResponse(ID=1, TTL=20))
    assert [(await stream.receive()).TTL for stream in later] == [20, 20]


@scripted("--experimental-serializable-ordering")
async def test_a_read_from_the_past_is_repeated(member: Scripted, client: EtcdClient) -> None:
    writing = asyncio.create_task(client.put(b"k", b""))
    (await member.next())[1](pb.PutResponse(header={"revision": 9}))
    await writing
    reading = asyncio.create_task(client.get(b"k", serializable=True))
    for serializable, revision in ((True, 8), (False, 9)):
        request, reply = await member.next()
        assert request.serializable == serializable
        reply(pb.RangeResponse(header={"revision": revision}))
    assert (await reading).header.revision == 9


@scripted("--endpoints-auto-sync-interval=10ms")
async def test_endpoints_follow_the_member_list(member: Scripted, client: EtcdClient) -> None:
    _, reply = await member.next()
    writing = asyncio.create_task(client.put(b"k", b""))
    await member.next()
    new = Scripted()
    reply(pb.MemberListResponse(members=[{"clientURLs": [await new.server.listen("http://127.0.0.1:0")]}]))
    with pytest.raises(RpcError, match="moved to another member"):  # and is not sent twice
        await writing
    assert isinstance((await new.next())[0], pb.MemberListRequest)
    await new.server.close()


@scripted()
async def test_what_a_connection_has_waiting_is_bounded(member: Scripted, client: EtcdClient) -> None:
    reads = [asyncio.create_task(client.get(b"k")) for _ in range(calls.MAX_READS + 5)]
    replies = [(await member.next())[1] for _ in range(calls.MAX_READS)]
    await client.member_list()
    assert member.asked.empty()
    for _ in reads:
        (replies.pop() if replies else (await member.next())[1])(pb.RangeResponse())
    await asyncio.gather(*reads)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(calls, "MAX_UNREAD", 5000)
        stream = await client.watch(pb.WatchRequest(create_request={"key": bytes(5000)}))
        with pytest.raises(RpcError, match="too many requests"):
            await stream.receive()


@pytest.mark.parametrize(
    ("change", "kept"),
    [
        (pb.PutRequest(key=b"b"), "ce"),
        (pb.PutRequest(key=b"d"), "bce"),
        (pb.PutRequest(key=b"z"), "bc"),
        (pb.DeleteRangeRequest(key=b"a", range_end=b"c"), "ce"),
        (pb.DeleteRangeRequest(key=b"cc", range_end=b"\0"), "b"),
        (pb.TxnRequest(failure=[{"request_txn": {"success": [{"request_put": {"key": b"c"}}]}}]), "be"),
        (pb.LeaseRevokeRequest(), ""),
        (pb.AuthEnableRequest(), ""),
    ],
)
def test_a_change_drops_the_reads_that_it_overtakes(change: Any, kept: str) -> None:
    store = cache.Cache(lambda: 0.0)
    reads = [
        pb.RangeRequest(key=key, range_end=end) for key, end in ((b"b", b""), (b"c", b"d"), (b"e", b"\0"))
    ]
    under_way = [store.entry(read, ()) for read in reads]
    store.invalidate(change)
    for entry in under_way:
        store.fill(entry, pb.RangeResponse())
    assert "".join(read.key.decode() for read in reads if store.entry(read, ()).response is not None) == kept


def test_a_huge_token_does_not_end_the_connection_that_all_share() -> None:
    async def run() -> None:
        port = support.free_port()
        async with proxied("--listen-addr", f"127.0.0.1:{port}") as (member, _):
            # With a short :authority, headers that just fit at the proxy are too large for the member.
            victim, hostile = (Http2Channel(f"http://127.1:{port}") for _ in range(2))
            put = asyncio.create_task(victim.unary(PUT, b"", None))
            _, reply = await member.next()
            head = 8 * 32 + len(f":methodPOST:schemehttp:path{PUT}:authority127.1:{port}")
            head += len("content-typeapplication/grpctetrailersuser-agentetcd-gauntlettoken")
            with pytest.raises(RpcError):
                await hostile.unary(PUT, b"", None, [("token", "x" * (Limits().header_list_bytes - head))])
            reply(pb.PutResponse())
            assert await put == b""
            await asyncio.gather(victim.close(), hostile.close())

    asyncio.run(run())


def test_a_long_txn_empties_the_cache_instead_of_searching_it() -> None:
    store = cache.Cache(lambda: 0.0)
    store.entry(pb.RangeRequest(key=b"a"), ())
    for count, left in ((cache.MAX_RANGES, 1), (cache.MAX_RANGES + 1, 0)):
        inner = pb.TxnRequest(compare=[pb.Compare(key=b"y", range_end=b"z")] * count)
        store.invalidate(pb.TxnRequest(success=[pb.RequestOp(request_txn=inner)]))
        assert len(store) == left


def test_the_cache_is_bounded() -> None:
    store = cache.Cache(lambda: 0.0)
    for caller in range(cache.MAX_ENTRIES + 5):
        store.entry(pb.RangeRequest(), caller)
    assert len(store) == cache.MAX_ENTRIES
    large = pb.RangeResponse(kvs=[{"value": bytes(cache.MAX_BYTES // 64)}])
    for caller in range(100):
        store.fill(store.entry(pb.RangeRequest(key=b"k"), caller), large)
    assert len(store) == 63


def test_discovered_endpoints_must_prove_their_domain(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    made, port = certificates.make_certificates(tmp_path), support.free_port()  # for localhost
    records = {"_etcd-client-ssl-a": f"1 5 {port} 127.0.0.1.", "_etcd-client-a": "2 0 9 127.0.0.1."}
    domains = "localhost", "example.test"
    table = {f"{name}._tcp.{domain}": [records[name]] for name in records for domain in domains}

    async def find(*more: str) -> list[Endpoint]:
        given = flags(*made.etcd_flags()[:2], f"--cacert={made.authority}", "--discovery-srv-name=a", *more)
        with HTTPServer(("127.0.0.1", port), BaseRequestHandler) as member:  # it only shakes hands
            member.socket = tls.for_clients(given, QUIET).wrap_socket(member.socket, server_side=True)
            threading.Thread(target=member.serve_forever, args=(0.01,)).start()
            try:
                return await endpoints.find(given, "http", tls.for_members(given), QUIET)
            finally:
                await asyncio.to_thread(member.shutdown)

    both = [Endpoint(f"https://127.0.0.1:{port}", 1, 5), Endpoint("http://127.0.0.1:9", 2, 0)]
    with resolver_of(table) as resolver:
        monkeypatch.setattr(dns.resolver, "default_resolver", resolver)
        assert asyncio.run(find("--discovery-srv=localhost")) == both[:1]
        assert asyncio.run(find("--discovery-srv=example.test", "--insecure-discovery")) == both
        with pytest.raises(UsageError, match="no endpoint has a trusted certificate"):
            asyncio.run(find("--discovery-srv=example.test"))
        with pytest.raises(UsageError, match="dns lookup errors"):
            asyncio.run(find("--discovery-srv=unknown.test"))


@pytest.mark.parametrize(
    ("options", "sent", "expected"),
    [
        ("--max-concurrent-streams=7", b"", bytes.fromhex("0003 00000007")),
        ("--grpc-keepalive-min-time=1h", 9 * (PING + bytes(8)), b"too_many_pings"),
        ("", b"", PING),
    ],
    ids=["streams", "too many pings", "silence"],
)
def test_what_a_client_is_told_before_it_is_dropped(options: str, sent: bytes, expected: bytes) -> None:
    async def run() -> None:
        port = support.free_port()
        quick = ("--grpc-keepalive-interval=1s", "--grpc-keepalive-timeout=50ms")
        given = flags("--endpoints=127.0.0.1:1", f"--listen-addr=127.0.0.1:{port}", *quick, *options.split())
        async with server.serving(given, QUIET):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(HELLO + sent)
            assert expected in await asyncio.wait_for(reader.read(), 19)  # the default time-out is 20 s
            writer.close()

    asyncio.run(run())


def test_a_silent_member_is_pinged_and_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "PING_SECONDS", 0.1)

    async def run() -> None:
        own = f"127.0.0.1:{support.free_port()}"
        options = (f"--listen-addr={own}", "--dial-keepalive-time=200ms", "--dial-keepalive-timeout=200ms")
        async with (
            silent_peer() as (address, lifetimes),
            server.serving(flags("--endpoints", address, *options), QUIET),
            EtcdClient(own, timeout=support.DEADLINE) as client,
        ):
            with pytest.raises(RpcError, match="UNAVAILABLE"):
                await client.put(b"k", b"")
            assert 0.35 < await asyncio.wait_for(lifetimes.get(), support.DEADLINE) < 20

    asyncio.run(run())


@pytest.mark.parametrize("permitted", [True, False])
def test_pings_without_a_call(permitted: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "PING_SECONDS", 0.0)
    options = (
        f"--permit-without-stream={permitted}",
        "--dial-keepalive-time=20ms",
        "--dial-keepalive-timeout=20ms",
    )

    async def run() -> None:
        async with silent_peer() as (address, lifetimes):
            cluster = await server._cluster(flags("--endpoints", address, *options), QUIET)
            (await cluster.stream(WATCH, ())).cancel()
            dropped = asyncio.create_task(lifetimes.get())
            await asyncio.wait([dropped], timeout=support.DEADLINE if permitted else 0.2)
            assert dropped.done() == permitted
            await cluster.close()

    asyncio.run(run())


async def page(client: EtcdClient, path: str) -> Any:
    return await fetch(f"http://{client.endpoint}", path, timeout=support.DEADLINE)


@pytest.mark.nightly
@pytest.mark.needs("go")
def test_go_reads_a_profile(tmp_path: Path) -> None:
    async def fetched() -> bytes:
        async with proxied("--enable-pprof") as (_, client):
            return (await page(client, "/debug/pprof/goroutine")).body

    file = tmp_path / "profile"
    file.write_bytes(asyncio.run(fetched()))
    assert b"Cluster.check_health" in subprocess.check_output(["go", "tool", "pprof", "-top", file])


@scripted("--enable-pprof")
async def test_profiles(member: Scripted, client: EtcdClient) -> None:
    held = []

    def busy() -> None:
        held.append(bytes(1000))
        hashlib.pbkdf2_hmac("sha256", b"", b"", 10_000)

    for name, expected in (("profile", b".busy"), ("heap", b"test_proxy_parts.py:")):
        body = b""
        while expected not in body:
            taking = asyncio.create_task(page(client, f"/debug/pprof/{name}?seconds=0.05&debug=1"))
            await support.until(lambda task=taking: busy() or task.done())
            body = taking.result().body
    profile = Empty.FromString(gzip.decompress((await page(client, "/debug/pprof/goroutine")).body))
    strings = [field.data for field in UnknownFieldSet(profile) if field.field_number == 6]
    assert strings[:3] == [b"", b"tasks", b"count"]
    assert b"Cluster.check_health" in strings
    for path, status in {"": 200, "cmdline": 200, "trace": 404, "heap?seconds=nan": 400}.items():
        assert (await page(client, f"/debug/pprof/{path}")).status == status
    both = [asyncio.create_task(page(client, "/debug/pprof/profile?seconds=600")) for _ in range(2)]
    assert (await next(asyncio.as_completed(both))).status == 500
    for task in both:
        task.cancel()
    await support.until(lambda: signal.getitimer(signal.ITIMER_PROF) == (0, 0), "the end of sampling")


@scripted("--advertise-client-url=proxy:1")
async def test_the_pages_and_the_member_list_of_a_plain_proxy(member: Scripted, client: EtcdClient) -> None:
    assert [each.clientURLs for each in (await client.member_list()).members] == [["proxy:1"]]
    metrics = (await page(client, "/proxy/metrics")).body.decode()
    assert set(re.findall(r"^etcd_grpc_proxy_(\w+)_total ", metrics, re.MULTILINE)) == {
        *("cache_keys", "cache_hits", "cache_misses", "watchers_coalescing", "events_coalescing")
    }
    assert 'grpc_server_started_total{grpc_method="MemberList"' in metrics
    for path in ("/debug/pprof/", "/v3/kv/range"):
        assert (await page(client, path)).status == 404
    health = asyncio.create_task(page(client, "/health"))
    request, reply = await member.next()
    reply(errors.NO_LEADER)
    assert (request.serializable, (await health).status) == (False, 503)


@scripted("--namespace=app/", "--max-send-bytes=100")
async def test_a_request_is_measured_before_it_is_walked(member: Scripted, client: EtcdClient) -> None:
    with pytest.raises(RpcError, match="larger than max"):  # only with its prefix
        await client.put(bytes(98), b"")
    with pytest.MonkeyPatch.context() as patch:
        patch.delattr(namespace.Namespace, "add")
        with pytest.raises(RpcError, match="larger than max"):
            await client.call("/etcdserverpb.KV/Txn", pb.TxnRequest(compare=[{"key": b"k"}] * 100))


@scripted("--resolver-prefix=proxies", "--resolver-ttl=60")
async def test_the_member_list_skips_what_is_no_registration(member: Scripted, client: EtcdClient) -> None:
    listing = asyncio.create_task(client.member_list())
    inner = "[" * 100_000, '{"name":"good"}'
    values = [inner[0], *(json.dumps({"Addr": "a:1", "Metadata": each}) for each in inner)]
    (await member.next())[1](pb.RangeResponse(kvs=[{"value": value.encode()} for value in values]))
    assert [each.name for each in (await listing).members] == ["good"]


@scripted()
async def test_a_watch_from_the_past_joins_at_a_progress_notification(
    member: Scripted, client: EtcdClient
) -> None:
    stream = await client.watch()
    shared = await create(member, stream, b"k", 5)
    await stream.send(pb.WatchRequest(create_request={"key": b"k", "start_revision": 2}))
    _, own = await member.next()
    own.send(told(5, created=True))
    await stream.receive()
    assert not own.context.cancelled
    own.send(told(5))
    await support.until(lambda: own.context.cancelled or shared.context.cancelled)


@scripted()
async def test_renewals_with_other_credentials_have_their_own_stream(
    member: Scripted, client: EtcdClient
) -> None:
    async with EtcdClient(client.endpoint, timeout=support.DEADLINE, metadata=[("token", "t")]) as user:
        streams = [await each.lease_keep_alive(1) for each in (client, user)]
        assert {(await member.next())[1].context.metadata.get("token") for _ in streams} == {None, "t"}


def test_the_versions_and_cipher_suites_for_clients(tmp_path: Path) -> None:
    auto = f"--data-dir={tmp_path}", "--auto-tls"
    newest = tls.for_clients(flags(*auto, "--tls-min-version=TLS1.3"), QUIET)
    assert newest.minimum_version == ssl.TLSVersion.TLSv1_3
    one = tls.for_clients(
        flags(*auto, "--listen-cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"), QUIET
    )
    names = [each["name"] for each in one.get_ciphers() if each["protocol"] != "TLSv1.3"]
    assert names == ["ECDHE-ECDSA-AES128-GCM-SHA256"]


def test_the_options_of_a_self_signed_certificate(tmp_path: Path) -> None:
    options = "--auto-tls", "--self-signed-cert-validity=3", "--tls-max-version=TLS1.2"
    context = tls.for_clients(flags(f"--data-dir={tmp_path}", *options), QUIET)
    assert context.maximum_version == ssl.TLSVersion.TLSv1_2
    made = x509.load_pem_x509_certificate((tmp_path / "fixtures/proxy/cert.pem").read_bytes())
    assert (made.not_valid_after_utc - made.not_valid_before_utc).days // 365 == 3


def test_the_gateway_goes_by_priority_and_weight() -> None:
    known = [Endpoint("standby", 2, 100), Endpoint("heavy", 1, 9), Endpoint("light", 1, 1)]
    picked = [Gateway(known, QUIET)._pick(known).url for _ in range(1000)]
    assert picked.count("standby") == 0 < picked.count("light") < 300


def test_a_certificate_that_names_a_user_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(certificates, "_named", lambda _: x509.Name.from_rfc4514_string("CN=root"))
    made = certificates.make_certificates(tmp_path)
    with pytest.raises(UsageError, match="has a common name"):
        tls.for_members(flags(f"--cert={made.certificate}", f"--key={made.key}"))


@pytest.mark.parametrize(
    ("command", "complaint"),
    [
        ("gateway --endpoints=a:1", "a command is missing"),
        ("gateway start --namespace=a", "not defined"),
        ("gateway start --endpoints=nowhere", "neither HOST:PORT"),
        ("gateway start --endpoints=localhost:23790", "own --listen-addr"),
        ("gateway start --listen-addr=:9 --endpoints=127.0.0.1:9", "own --listen-addr"),
        ("grpc-proxy start --endpoints=", "is empty"),
        ("grpc-proxy start --resolver-ttl=5", "together"),
        ("grpc-proxy start --trusted-ca-file=ca", "needs --cert-file"),
        ("grpc-proxy start --cacert=/nowhere", "cannot use"),
        ("grpc-proxy start --tls-min-version=TLS1.3 --listen-cipher-suites=a", "cipher suites"),
    ],
)
def test_bad_arguments(
    command: str, complaint: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Logger, "relay", lambda _: None)  # it would take over pytest's logging
    monkeypatch.setenv("ETCD_HELP", "true")  # the environment is not read
    assert main(command.split()) == 2
    assert complaint in capsys.readouterr().err


@pytest.mark.nightly
@pytest.mark.parametrize("command", COMMANDS)
def test_the_flags_are_etcds(command: str) -> None:
    text = subprocess.check_output([support.etcd(), command, "start", "--help"], text=True)
    theirs = dict(re.findall(r"^ +(?:-h, )?--([\w-]+) (.*)", text, re.MULTILINE))
    assert theirs.keys() == COMMANDS[command].keys()
    for name, flag in COMMANDS[command].items():
        default = re.search(r"\(default (\S+)\)$", theirs[name])
        assert flag.default in ([default[1].strip('"[]')] if default else ["", "0", "0s", "false"]), name


@pytest.mark.integration
def test_the_page_is_current() -> None:
    subprocess.run(
        [sys.executable, Path(__file__).parents[3] / "scripts/document_proxies.py", "--check"], check=True
    )
