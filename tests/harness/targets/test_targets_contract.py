"""What every target does, whatever its members are."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable, Coroutine, Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest
import support
from gauntlet.api.errors import RpcError
from gauntlet.harness.plan import Plan
from gauntlet.harness.targets import (
    PEER_NETWORK,
    PROCESS,
    Target,
    TargetError,
    TargetOptions,
    TargetSpecError,
    create_target,
)
from gauntlet.harness.targets.capabilities import NETWORK, PART_FOR
from gauntlet.harness.targets.external.is_etcd import identified_versions
from gauntlet.harness.targets.links import PEER
from gauntlet.harness.targets.local import containers
from gauntlet.harness.targets.member import find_part
from support.docker_daemon import docker_daemon
from support.needs import RELEASE

Run = Callable[[Coroutine[Any, Any, None]], None]

AS_A_COMMAND = f"command:{sys.executable} -m gauntlet.reference.server.main {{flags}}"

PATIENT = ("--heartbeat-interval=500", "--election-timeout=5000")  # containers share a machine with a daemon


@pytest.fixture(scope="module")
def daemon() -> Iterator[None]:
    with docker_daemon():
        yield


def mixed() -> str:
    return f"etcd:{support.etcd()},reference,{support.etcd()}"


TARGETS: dict[str, tuple[Callable[[], str], bool]] = {  # name -> its words, with TLS
    "simulated": (lambda: "simulated", False),
    "reference": (lambda: "reference", True),
    "command": (lambda: AS_A_COMMAND, False),
    "etcd": (lambda: f"etcd:{support.etcd()}", True),
    "proxy": (lambda: "proxy:reference", True),
    "gateway": (lambda: f"proxy:gateway:etcd:{support.etcd()}", True),
    "etcd proxy": (lambda: f"proxy:grpc@{support.etcd()}:etcd:{support.etcd()}", False),
    "etcd gateway": (lambda: f"proxy:gateway@{support.etcd()}:reference", False),
    "guide": (lambda: f"my_target:MyCluster:{support.etcd()}", False),
    "proxy guide": (lambda: f"proxy:my_target:MyCluster:{support.etcd()}", False),
    "mixed": (mixed, False),
    "docker": (lambda: f"docker:{support.etcd()}", False),
    "proxy docker": (lambda: f"proxy:docker:{support.etcd()}", False),
}


def marked(name: str) -> Any:
    marks = [] if name == "simulated" else [pytest.mark.integration]
    if name in ("mixed", "proxy guide", "proxy docker", "gateway", "etcd proxy", "etcd gateway"):
        marks = [pytest.mark.nightly]
    return pytest.param(name, marks=marks)


@pytest.mark.parametrize("name", [marked(name) for name in TARGETS])
def test_a_target(name: str, tmp_path: Path, run: Run, request: pytest.FixtureRequest) -> None:
    spec, tls = TARGETS[name]
    if "docker" in name:
        request.getfixturevalue("daemon")
    if "guide" in name:
        request.getfixturevalue("guides_target")
    options = TargetOptions(
        tmp_path / "members",
        toxiproxy="auto" if "docker" in name else "embedded",
        tls=tls,
        flags=PATIENT if "docker" in name else (),
        start_timeout=200.0,
    )

    async def main() -> None:
        target = create_target(spec(), options)
        with pytest.raises(TargetError):
            assert target.links
        announced = target.capabilities
        async with target:
            assert list(target.members) == target.member_names == ["m1", "m2", "m3"]
            assert all(version.startswith(f"{RELEASE}.") for version in target.versions.values())
            assert target.capabilities == announced
            assert announced >= ({PROCESS} if "guide" in name else {NETWORK, PEER_NETWORK, PROCESS})
            parts_match_capabilities(target)
            if "guide" in name:  # so that etcd's known bugs apply
                assert await identified_versions(target) == [target.versions["m1"]]
            await every_member_serves(target, b"at first")
            if target.can(NETWORK):
                await links_break_and_heal(target)
            await processes_come_and_go(target)
            await every_member_serves(target, b"at last")
            target.check()
            m3 = target.members["m3"]
            await m3.pause()  # and stopped while it is paused
        assert m3.pid is None

    run(main())


@pytest.mark.integration
def test_somebodys_cluster(tmp_path: Path, run: Run) -> None:
    """The same, as far as it goes without members of ours."""

    async def main() -> None:
        async with create_target("reference", TargetOptions(tmp_path / "own", proxied=False)) as own:
            spec = f"endpoints:{','.join(own.direct_endpoints.values())}"
            async with create_target(
                spec, TargetOptions(tmp_path / "foreign", toxiproxy="embedded")
            ) as target:
                assert list(target.members) == target.member_names == ["m1", "m2", "m3"]
                assert target.versions == own.versions
                assert not target.capabilities & {PEER_NETWORK, PROCESS}
                parts_match_capabilities(target)
                await every_member_serves(target, b"at first")
                await links_break_and_heal(target)
                with pytest.raises(TargetError):
                    await target.members["m1"].kill()
                await every_member_serves(target, b"at last")

    run(main())


def parts_match_capabilities(target: Target) -> None:
    """Only a member with a process has a `pid`, and a `host_pid` is a process that the test started."""
    children = {child.pid for child in psutil.Process().children(recursive=True)}
    for member in target.members.values():
        for capability, part in PART_FOR.items():
            assert find_part(member, part) if target.can(capability) else target.missing_for(capability)
        assert (member.pid is not None) == target.can(PROCESS)
        assert member.host_pid in (children if target.spec.features.local_processes else {None})


async def every_member_serves(target: Target, value: bytes) -> None:
    """What is written through one is read through all, at both addresses."""
    async with target.connect(target.endpoints["m1"], 10.0) as client:
        await client.put(b"k", value)
    for addresses in (target.endpoints, target.direct_endpoints):
        for address in addresses.values():
            async with target.connect(address, 10.0) as client:
                assert (await client.get(b"k")).kvs[0].value == value


async def links_break_and_heal(target: Target) -> None:
    links, m2 = target.links, target.members["m2"]
    await links.block("f1", [links.client("m2")])
    assert not await m2.is_healthy(0.5, through_link=True)
    async with asyncio.timeout(30.0):
        while not await m2.is_healthy(1.0):  # noqa: ASYNC110 - an election may be under way
            await asyncio.sleep(0.05)
    await links.release("f1")
    if target.can(PEER_NETWORK):
        await links.block("f2", [link for link in links.all(PEER) if "m2" in (link.dialer, link.target)])
        async with target.connect(m2.direct, 1.0) as client:
            with pytest.raises(RpcError):  # it can ask no other
                await client.put(b"k", b"alone")
        await links.release("f2")
    await target.wait_healthy(30.0)
    assert await links.unclean() == []


async def processes_come_and_go(target: Target) -> None:
    m1 = target.members["m1"]
    pid = m1.pid
    assert pid is not None
    assert m1.running
    await m1.kill()
    assert (m1.pid, m1.running, m1.state(pid)) == (None, False, None)
    with pytest.raises(TargetError):
        await m1.kill()
    await m1.restart()
    with pytest.raises(TargetError):
        await m1.restart()
    assert m1.pid not in (None, pid)
    await target.wait_healthy(30.0)
    await m1.pause()
    assert (m1.running, m1.paused, m1.state(m1.pid or 0)) == (False, True, "T")
    assert not await m1.is_healthy(0.3)
    await m1.resume()
    assert m1.running
    await target.wait_healthy(30.0)


@pytest.mark.integration
def test_a_run_in_containers(tmp_path: Path, daemon: None) -> None:
    """Between members that have no way to each other but through Toxiproxy's container."""
    plan = Plan(target=f"docker:{support.etcd()}", faults="isolate,kill", duration=6.0, timeout=4.0)
    result = support.conclusive_run(plan, tmp_path)
    result.check()
    faults = next(each for each in result.results["checks"] if each["name"] == "faults")
    assert "took effect" in faults["summary"]
    assert not faults["summary"].startswith("0 of")


def test_containers_without_a_toxiproxy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(containers, "find_toxiproxy", lambda: None)
    with pytest.raises(TargetSpecError, match=r"gauntlet tools install toxiproxy.* --toxiproxy IMAGE"):
        create_target("docker:etcd", TargetOptions(tmp_path))
    create_target("docker:etcd", TargetOptions(tmp_path, toxiproxy="mine/toxiproxy"))


@pytest.mark.nightly
def test_members_are_upgraded_one_after_the_other_and_back(tmp_path: Path, run: Run) -> None:
    """As long as one member is of the older release, all can go back to it."""
    versions = support.releases()
    old, new = versions["3.6"], versions["3.7"]

    async def main() -> None:
        target = create_target(f"etcd:{old},{old},{old},{new}", TargetOptions(tmp_path, toxiproxy="embedded"))
        async with target:
            assert target.programs == (old, new)
            for name, program in (("m1", new), ("m2", new), ("m1", old), ("m3", new)):
                member = target.members[name]
                with pytest.raises(TargetError, match="is running"):
                    member.install(program)
                await member.terminate()
                member.install(program)
                await member.restart()
                await target.wait_healthy(30.0)
                assert member.program == member.version == await member.ask_version() == program
                await every_member_serves(target, f"{name} {program}".encode())
            target.check()

    run(main())
