"""`proxy:` before targets of other kinds than the one in test_targets_contract.py."""

from __future__ import annotations

import asyncio
from contextlib import closing
from pathlib import Path

import psutil
import pytest
import support
from gauntlet.api.errors import RpcError
from gauntlet.harness import cli
from gauntlet.harness.engine.planning.prepare import prepare
from gauntlet.harness.plan import Plan
from gauntlet.harness.targets import TargetOptions, TargetSpecError, create_target
from gauntlet.harness.targets.local.certificates import make_certificates
from support.proxy_stage import Stage
from support.v2_servers import witness


@pytest.mark.parametrize(
    ("spec", "complaint"),
    [
        ("proxy:", "is not proxy:TARGET"),
        ("proxy:proxy:reference", "not itself a proxy"),
        ("proxy:gateway:simulated", "no address"),
        ("proxy:tcp:reference", "tcp:reference"),
        ("proxy:grpc@new:reference", "new"),
    ],
)
def test_what_cannot_be_wrapped(spec: str, complaint: str, tmp_path: Path) -> None:
    with pytest.raises(TargetSpecError, match=complaint):
        create_target(spec, TargetOptions(tmp_path))


def test_a_cluster_behind_a_proxy_is_still_somebodys() -> None:
    assert prepare(Plan(target="proxy:gateway:endpoints:a:1"), Path()).plan.prefix != Plan().prefix


@pytest.mark.integration
def test_etcds_proxy_before_a_command_gets_its_flags(tmp_path: Path) -> None:
    (etcd,) = witness()
    options = TargetOptions(
        tmp_path, nodes=1, proxied=False, flags=("--experimental-leasing-prefix=owners/",)
    )

    async def run() -> None:
        async with create_target(f"proxy:grpc@{etcd}:command:{etcd} {{flags}}", options) as target:
            for address, key in ((target.endpoints["m1"], b"a"), (target.direct_endpoints["m1"], b"b")):
                async with target.connect(address, support.DEADLINE) as client:
                    await client.get(key)
                    assert [kv.key for kv in (await client.get(b"owners/a", b"owners/c")).kvs] == [
                        b"owners/a"
                    ]

    asyncio.run(run())


@pytest.mark.integration
@pytest.mark.parametrize("kind", ["grpc", "gateway"])
def test_endpoints_with_tls(kind: str, tmp_path: Path) -> None:
    made, folder, credentials = make_certificates(tmp_path), tmp_path / "members", tmp_path / "credentials"
    credentials.write_text(f"cacert='{made.authority}'\ncert='{made.certificate}'\nkey='{made.key}'")
    options = TargetOptions(folder, toxiproxy="embedded", credentials=str(credentials))

    async def run(address: str) -> None:
        async with create_target(f"proxy:{kind}:endpoints:{address}", options) as target:
            link = target.links.client("m1")
            assert (await target.links.state(link)).upstream == target.tested_endpoints["m1"] != address
            assert (await target.links.probe(link, support.DEADLINE))["result"] == "answered"
            async with target.connect(target.endpoints["m1"], support.DEADLINE) as client:
                await client.put(b"k", b"")
                assert (await client.member_list()).members[0].clientURLs == [f"https://{address}"]
                await target.links.block("fault", [link])
                with pytest.raises(RpcError):
                    await client.get(b"k")
            assert sorted(file.name for file in folder.iterdir()) == ["proxy-m1.log", "toxiproxy.log"]

    with closing(Stage(witness(), tmp_path)) as stage:
        asyncio.run(run(stage.start_member(*made.etcd_flags()[:4], tls=True).address))


@pytest.mark.integration
@pytest.mark.parametrize(
    ("words", "code"),
    [
        ("proxy:reference --workload register", 0),
        ("proxy:reference --workload watch", 0),
        ("proxy:reference --workload lease", 0),
        ("proxy:gateway:reference --workload lease", 0),
        ("proxy:grpc@DEBIAN:reference --workload register", 0),
        ("proxy:reference --workload register --flag=--experimental-leasing-prefix=/owners/", 1),
    ],
)
def test_a_workload_judges_the_proxy(
    words: str, code: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    if "DEBIAN" in words:
        words = words.replace("DEBIAN", witness()[0])
    for seconds in (3, 6, 12):  # on a busy machine a short run may prove nothing
        run = f"run --target {words} --nodes 1 --faults none --duration {seconds} --rate 40"
        found = cli.call([*run.split(), "--clients=3", "--seed=1", "--toxiproxy=embedded"])
        if found not in (0, 2) or found == code:
            break
    assert found == code


@pytest.mark.integration
def test_flags_of_the_proxy_go_to_the_proxy(tmp_path: Path) -> None:
    flags = ("--max-concurrent-streams=77", "--experimental-serializable-ordering")

    async def run() -> None:
        async with create_target(
            "proxy:reference", TargetOptions(tmp_path, nodes=1, proxied=False, flags=flags)
        ):
            lines = [child.info["cmdline"] or [] for child in psutil.process_iter(["cmdline"])]
            assert any({"grpc-proxy", *flags} <= set(line) for line in lines)

    asyncio.run(run())
