"""--discovery and --proxy, with etcd 3.4 on the other side where that is possible."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest
from gauntlet.api.errors import RpcError
from gauntlet.harness.client import EtcdClient
from support import DEADLINE, wait_until
from support.v2_servers import Server, witness

pytestmark = pytest.mark.integration


def test_members_meet_and_a_late_one_becomes_their_proxy(server: Callable[..., Server]) -> None:
    service = server(witness()).alone()
    flags = ("--discovery", f"{service.url}/v2/keys/token")
    # A Go server takes the requests of a proxy's client as its own.
    early = server().start("--discovery=http://127.0.0.1:1/v2/keys/token", "--discovery-proxy", service.url)
    assert early.process.wait(DEADLINE) == 1
    assert "discovery: size key not found" in early.log.read_text()

    service.put("/token/_config/size", value=2)
    members = {each.ready().url: each for each in [server().start(*flags), server().start(*flags)]}
    late = server().start(*flags, "--discovery-fallback=proxy").ready()
    ids = {f"/token/{member['id']}" for member in late.ask("GET", "/v2/members").json()["members"]}
    assert ids == {node["key"] for node in service.get("/token").json()["node"]["nodes"]}
    with late.open("GET", "/v2/keys/a?wait=true&stream=true") as stream:
        for value in "xy":
            assert late.put("/a", value=value).body == stream.readline()

    used, spare = late.ask("GET", "/v2/config/local/proxy").json()["endpoints"]
    members[used].stop()
    assert late.ask("GET", "/v2/stats/self").json()["name"] == members[spare].folder.name
    members[spare].stop()
    assert late.get("/a").status == 502
    wait_until(lambda: late.get("/a").json() == {"message": "httpproxy: zero endpoints currently available"})


def test_etcd_is_discovered_through_the_node_and_proxied_alike(server: Callable[..., Server]) -> None:
    service = server().alone()
    service.put("/token/_config/size", value=1)
    member = server(witness()).start("--discovery", f"{service.url}/v2/keys/token").ready()
    member.put("/a", value="x")
    flags = ("--proxy=readonly", "--initial-cluster", member.listed)
    proxies = server().start(*flags).ready(), server(witness()).start(*flags).ready()
    for method in ("GET", "PUT"):
        for path in ("/v2/keys/a", "/v2/keys/b", "/v2/members", "/v2/config/local/proxy", "/none"):
            answers = [proxy.ask(method, path) for proxy in proxies]
            ours, theirs = ((each.status, each.body, each.headers.get("x-etcd-index")) for each in answers)
            assert ours == theirs

    proxies[0].stop()
    assert proxies[0].start("--proxy=on").ready().put("/a").status == 200, "it remembers the peers"

    async def over_grpc() -> None:
        async with EtcdClient(proxies[0].url.removeprefix("http://"), timeout=DEADLINE) as client:
            await client.get(b"k")

    with pytest.raises(RpcError):
        asyncio.run(over_grpc())
