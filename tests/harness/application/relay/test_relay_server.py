"""Real clients through the relay: to a real etcd, and to sockets that misbehave."""

import asyncio
import itertools
import ssl
import subprocess
from contextlib import asynccontextmanager

import pytest
import requests
import support
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers.registry import judge
from gauntlet.checkers.run import Process
from gauntlet.harness.analysis.load_run_directory import read_history
from gauntlet.harness.application.relay.server import Relay, Route
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.engine.recorder import Recorder, RunClock
from gauntlet.harness.records.rundir import LineWriter
from gauntlet.harness.targets.local.certificates import make_certificates
from gauntlet.harness.transport.channel import GrpcChannel
from gauntlet.harness.transport.gateway import GatewayChannel
from porcupine.search import Verdict
from support.bystander import real_etcd

HOST = "127.0.0.1"


@asynccontextmanager
async def relayed(folder, upstream, *tls, hold=lambda _revision: asyncio.sleep(0), gates=None):
    async def route(_peer):
        return Route("app1", 2, (HOST, upstream))

    writer, port = LineWriter(folder / "history"), support.free_port()
    relay = Relay(Recorder(writer, RunClock(), relayed=True), itertools.count().__next__, hold)
    if gates is not None:
        gates["app1"] = relay.gates["app1"]
    await relay.listen("m1", (HOST, port), route, *tls)
    try:
        async with asyncio.timeout(support.DEADLINE):
            yield port
    finally:
        await relay.close()
        writer.close()


@asynccontextmanager
async def member(folder, files=None):
    endpoint, flags = support.lone_member(folder / "data")
    if files:
        flags = [each.replace("http:", "https:") for each in flags] + files.etcd_flags()
    fast = "--heartbeat-interval=10", "--election-timeout=100", "--bcrypt-cost=4"
    program = real_etcd().removeprefix("etcd:")
    process = await asyncio.create_subprocess_exec(program, *flags, *fast, stderr=subprocess.DEVNULL)
    try:
        async with EtcdClient(endpoint, tls=files and files.tls()) as direct:
            await direct.ready(support.DEADLINE)
        yield int(endpoint.rpartition(":")[2])
    finally:
        process.kill()
        await process.wait()


@pytest.mark.integration
@pytest.mark.parametrize("dial", [GrpcChannel, GatewayChannel])
def test_a_session_is_valid_and_a_compaction_waits(tmp_path, dial):
    before_compaction = []

    async def session():
        async def hold(revision):
            async with EtcdClient(f"{HOST}:{upstream}") as direct:
                before_compaction.append((await direct.get(b"a", revision=revision - 1)).count)

        async with (
            member(tmp_path) as upstream,
            relayed(tmp_path, upstream, hold=hold) as port,
            EtcdClient(f"{HOST}:{port}", dial=dial) as etcd,
            await etcd.watch(pb.WatchRequest(create_request={"key": b"a"})) as watch,
        ):
            await watch.receive()
            lease = (await etcd.lease_grant(60)).ID
            await asyncio.gather(*(etcd.put(b"a", bytes([n]) * 5000, lease=lease) for n in range(125, 130)))
            while (await watch.receive()).events[-1].kv.version < 5:
                pass
            async with await etcd.lease_keep_alive(lease) as renewals:
                await renewals.receive()
            await etcd.compact(4)
            with pytest.raises(RpcError, match="compacted"):
                await etcd.get(b"a", revision=2)

    asyncio.run(session())
    run = read_history(tmp_path / "history")
    assert before_compaction == [1]
    assert [each.is_ok for each in run.history] == [True] * 9
    assert sum(len(each.events) for each in run.watches[0].deliveries) == 5
    assert {run.processes[each.client] for each in run.history} == {Process("app1", 2)}
    assert judge(run, ["etcd", "watch", "responses"])[0] is Verdict.VALID


@pytest.mark.integration
def test_tls_and_a_login_in_both_protocols_leave_no_secret(tmp_path):
    files, password = make_certificates(tmp_path), "correct horse"
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(files.certificate, files.key)

    async def session():
        async with (
            member(tmp_path, files) as upstream,
            relayed(tmp_path, upstream, context, files.tls()) as port,
            EtcdClient(f"{HOST}:{port}", tls=files.tls()) as etcd,
        ):
            await etcd.call(
                "/etcdserverpb.Auth/UserAdd", pb.AuthUserAddRequest(name="root", password=password)
            )
            await etcd.call(
                "/etcdserverpb.Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root")
            )
            await etcd.call("/etcdserverpb.Auth/AuthEnable", pb.AuthEnableRequest())
            with pytest.raises(RpcError, match="authentication failed"):
                await etcd.authenticate("root", "wrong horse")
            await etcd.authenticate("root", password)
            await etcd.put(b"a", b"1")
            with requests.Session() as http:
                http.trust_env, http.verify, http.headers["Authorization"] = (
                    False,
                    str(files.authority),
                    etcd.token,
                )
                await asyncio.to_thread(http.post, f"https://{HOST}:{port}/v3/kv/range", json={"key": "YQ=="})
            return etcd.token

    token = asyncio.run(session())
    text, run = (tmp_path / "history").read_text(), read_history(tmp_path / "history")
    assert token not in text
    assert "horse" not in text
    assert [(each.is_ok, each.tags["user"]) for each in run.history[-2:]] == [(True, "root")] * 2
    assert judge(run, ["auth"])[1][0].verdict is Verdict.VALID


def test_unknown_bytes_and_a_half_close_pass_through(tmp_path):
    sent = bytes(range(256)) * 8000

    async def echo(reader, writer):
        writer.write(await reader.read())
        writer.close()

    async def session():
        upstream = support.free_port()
        async with await asyncio.start_server(echo, HOST, upstream), relayed(tmp_path, upstream) as port:
            reader, writer = await asyncio.open_connection(HOST, port)
            writer.write(sent)
            writer.write_eof()
            assert await reader.read() == sent
            writer.close()

    asyncio.run(session())
    [undecoded] = read_history(tmp_path / "history").undecoded
    assert undecoded[:2] == ("m1", "app1")


def test_a_member_that_dies_and_then_refuses_is_not_hidden(tmp_path):
    async def die(reader, writer):
        await reader.readuntil(b"}")
        writer.transport.abort()

    async def session():
        upstream = support.free_port()
        async with (
            relayed(tmp_path, upstream) as port,
            EtcdClient(f"{HOST}:{port}", dial=GatewayChannel) as etcd,
        ):
            async with await asyncio.start_server(die, HOST, upstream):
                with pytest.raises(RpcError, match="broke"):
                    await etcd.put(b"a", b"1")
            with pytest.raises(RpcError, match="broke"):
                await etcd.put(b"a", b"2")

    asyncio.run(session())
    [put] = read_history(tmp_path / "history").history
    assert (put.is_unknown, put.tags["error"]["code"]) == (True, "UNAVAILABLE")


@pytest.mark.integration
@pytest.mark.parametrize("dial", [GrpcChannel, GatewayChannel])
def test_a_withheld_response_reaches_neither_the_client_nor_the_history(tmp_path, dial):
    gates = {}

    async def session():
        async with (
            member(tmp_path) as upstream,
            relayed(tmp_path, upstream, gates=gates) as port,
            EtcdClient(f"{HOST}:{port}", dial=dial) as etcd,
            EtcdClient(f"{HOST}:{port}", dial=dial) as again,
        ):
            gates["app1"].withholds = lambda rpc, _, response: rpc == "KV/Put"
            with pytest.raises(RpcError):
                await etcd.put(b"a", b"x" * 100_000)
            gates["app1"].withholds = lambda rpc, _, response: len(response.events) > 0
            async with await again.watch(
                pb.WatchRequest(create_request={"key": b"a", "start_revision": 1})
            ) as watch:
                assert (await watch.receive()).header.revision == 2
                with pytest.raises(RpcError):
                    await watch.receive()

    asyncio.run(session())
    run = read_history(tmp_path / "history")
    assert [each.is_unknown for each in run.history] == [True]
    assert [each.kind for each in run.watches[0].deliveries] == ["created", "error"]


@pytest.mark.integration
def test_a_silent_connection_carries_nothing_while_a_new_one_works(tmp_path):
    gates = {}

    async def session():
        async with (
            member(tmp_path) as upstream,
            relayed(tmp_path, upstream, gates=gates) as port,
            EtcdClient(f"{HOST}:{port}", dial=GrpcChannel) as old,
            EtcdClient(f"{HOST}:{port}", dial=GatewayChannel) as new,
            await old.watch(pb.WatchRequest(create_request={"key": b"a"})) as watch,
        ):
            gate = gates["app1"]
            assert (await watch.receive()).created
            gate.silent.update(gate.connections)
            lost = [asyncio.create_task(call) for call in (watch.receive(), old.put(b"a", b"old"))]
            for revision in range(2, 12):
                assert (await new.put(b"a", b"new")).header.revision == revision
            assert not lost[0].done()
            gate.restore()
            for call in lost:
                with pytest.raises(RpcError):
                    await call
            assert (await new.put(b"a", b"new")).header.revision == 12

    asyncio.run(session())
    [watcher] = read_history(tmp_path / "history").watches
    assert [delivery.kind for delivery in watcher.deliveries] == ["created", "error"]
