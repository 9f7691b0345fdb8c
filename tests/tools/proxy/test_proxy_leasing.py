"""--experimental-leasing-prefix: proxies in this process before one member, and etcd's proxy beside them."""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import Iterator
from contextlib import AsyncExitStack, closing
from typing import Any

import pytest
import support
from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.client import EtcdClient
from gauntlet.proxy import leasing, server
from gauntlet.proxy.cluster import RANGE, Cluster
from support.proxy_stage import QUIET, Stage, case, flags
from support.v2_servers import witness

pytestmark = [pytest.mark.integration, pytest.mark.xdist_group("proxy leasing")]
OPTIONS = "--namespace=app/", "--experimental-leasing-prefix=owners/"
TXN = "/etcdserverpb.KV/Txn"


@pytest.fixture(scope="module")
def stage(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stage]:
    with closing(Stage(support.REFERENCE, tmp_path_factory.mktemp("leasing"))) as stage:
        yield stage


@pytest.fixture(autouse=True)
def _times(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leasing, "BACKOFF_SECONDS", 0.0)
    monkeypatch.setattr(leasing, "REVOKE_SECONDS", support.DEADLINE)


async def proxy(stage: Stage, stack: AsyncExitStack | None = None) -> EtcdClient:
    stack, address = stack or stage.clients, f"127.0.0.1:{support.free_port()}"
    given = flags(f"--endpoints={stage.member.address}", f"--listen-addr={address}", *OPTIONS)
    await stack.enter_async_context(server.serving(given, QUIET))
    return await stack.enter_async_context(EtcdClient(address, timeout=support.DEADLINE))


async def read(client: EtcdClient, key: bytes, **fields: Any) -> list[bytes]:
    return [pair.value for pair in (await client.call(RANGE, pb.RangeRequest(key=key, **fields))).kvs]


async def own(client: EtcdClient, key: bytes) -> int:
    """Reads until the key is claimed. Returns the claim's lease."""
    while True:
        await client.get(key)
        if claims := (await client.get(b"owners/" + key, b"owners/" + key + b"\0")).kvs:
            return claims[0].lease


@case()
async def test_the_owner_answers_without_the_member_until_its_lease_may_be_over(stage: Stage) -> None:
    client, direct = await proxy(stage), await stage.connect(stage.member)
    await client.put(b"alone", b"1")
    await own(client, b"alone")
    await client.put(b"alone", b"2")
    assert await read(client, b"alone") == [b"2"]
    stage.member.process.send_signal(signal.SIGSTOP)
    try:
        assert await read(client, b"alone") == [b"2"]
        assert await read(client, b"alone", keys_only=True) == [b""]
        assert await read(client, b"alone", count_only=True) == []
    finally:
        stage.member.process.send_signal(signal.SIGCONT)
    revision = (await direct.put(b"app/alone", b"bypassed")).header.revision
    assert await read(client, b"alone") == [b"2"]
    assert await read(client, b"alone", revision=revision) == [b"bypassed"]
    async with EtcdClient(client.endpoint, timeout=support.DEADLINE, metadata=[("token", "t")]) as user:
        assert await read(user, b"alone") == [b"bypassed"]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(leasing, "monotonic", lambda: time.monotonic() + leasing.TTL * 0.9)
        assert await read(client, b"alone") == [b"bypassed"]


@case()
async def test_every_kind_of_write_reaches_the_owner(stage: Stage) -> None:
    owner, other = await proxy(stage), await proxy(stage)
    many = [{"request_put": {"key": b"w%d" % number, "value": b"many"}} for number in range(127)]
    for writer in (owner, other):
        for method, request, expected in (
            ("Put", pb.PutRequest(key=b"w5", value=b"put"), [b"put"]),
            ("DeleteRange", pb.DeleteRangeRequest(key=b"w5"), []),
            ("Txn", pb.TxnRequest(success=[{"request_txn": {"success": many[5:6]}}]), [b"many"]),
            ("DeleteRange", pb.DeleteRangeRequest(key=b"w", range_end=b"\0"), []),
            ("Txn", pb.TxnRequest(success=many), [b"many"]),
        ):
            await own(owner, b"w5")
            await writer.call(f"/etcdserverpb.KV/{method}", request)
            assert await read(owner, b"w5") == await read(other, b"w5") == expected
    lease = (await owner.lease_grant(600)).ID
    await owner.put(b"w5", b"brief", lease=lease)
    assert await read(owner, b"w5") == [b"brief"]
    await other.lease_revoke(lease)
    assert await read(owner, b"w5") == []


@case()
async def test_a_write_that_was_given_up_cannot_apply_unnoticed(stage: Stage) -> None:
    client, direct = await proxy(stage), await stage.connect(stage.member)
    await own(client, b"late")
    delayed = []

    async def lose(_cluster: Cluster, _path: str, request: Any, _metadata: Any) -> None:
        delayed.append(request)
        raise RpcError(Code.UNAVAILABLE, "lost")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Cluster, "call", lose)
        with pytest.raises(RpcError, match="lost"):
            await client.put(b"late", b"1")
    assert await read(client, b"late") == []
    await direct.call(TXN, delayed[0])
    assert await read(client, b"late") == await read(direct, b"app/late")


@case()
async def test_a_writer_waits_for_the_lease_of_a_dead_owner(stage: Stage) -> None:
    client, direct = await proxy(stage), await stage.connect(stage.member)
    lease = (await direct.lease_grant(600)).ID
    await direct.put(b"app/owners/dead", b"", lease=lease)
    writing = asyncio.create_task(client.put(b"dead", b"1"))
    while await read(direct, b"app/owners/dead") != [b"REVOKE"]:
        assert not writing.done()
    assert await read(client, b"dead") == []
    await direct.lease_revoke(lease)
    await writing
    assert await read(client, b"dead") == [b"1"]


@case()
async def test_claims_end_when_the_proxy_is_full_and_when_it_stops(stage: Stage) -> None:
    direct = await stage.connect(stage.member)
    for limit in ("MAX_KEYS", "MAX_BYTES"):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(leasing, limit, 1)
            patch.setattr(leasing, "TRUSTED_SHARE", 0.05)  # renewals every second
            client, key = await proxy(stage), limit.encode()
            assert await own(client, key) != await own(client, key + b" again")
            assert await read(direct, b"app/owners/" + key) == []
    async with AsyncExitStack() as stack:
        await own(await proxy(stage, stack), b"third")
    assert await read(direct, b"app/owners/third") == []


@pytest.mark.parametrize("release", ["3.4", pytest.param("newest", marks=pytest.mark.nightly)])
def test_etcds_proxy_and_ours_take_keys_from_each_other(stage: Stage, release: str, tmp_path: Any) -> None:
    @case()
    async def exchange(theirs: Stage) -> None:
        both = await proxy(stage, theirs.clients), await theirs.connect(theirs.start_proxy(member, *OPTIONS))
        for number, (owner, writer) in enumerate((both, both[::-1])):
            key = f"{release}-{number}".encode()
            await own(owner, key)
            await writer.put(key, b"1")
            assert await read(owner, key) == [b"1"]

    member = stage.member.address
    with closing(Stage(witness() if release == "3.4" else [str(support.etcd())], tmp_path)) as theirs:
        exchange(theirs)
