"""Machines that differ from ours: Yama, macOS, other Toxiproxy servers, Docker elsewhere."""

import asyncio
import sys
import threading
from unittest.mock import Mock

import pytest
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.targets import TargetOptions, create_target
from gauntlet.harness.targets.local import containers
from gauntlet.harness.tools import process_info
from gauntlet.harness.toxiproxy import start_toxiproxy
from support.platforms import MACOS, python_on


def on_macos(folder, line):
    python_on(MACOS, folder, "-m", "gauntlet.harness", *line.split())


@pytest.mark.integration
def test_endpoints_and_check_need_no_linux(tmp_path):
    async def main():
        async with create_target(
            "reference", TargetOptions(tmp_path / "m", nodes=1, proxied=False)
        ) as target:
            line = f"run --target endpoints:{target.endpoints['m1']} -w register --faults none --duration 2"
            on_macos(tmp_path, f"{line} --rate 100")

    asyncio.run(main())
    history = next(tmp_path.glob("gauntlet-runs/*/history.jsonl"))
    on_macos(tmp_path, f"check {history} --model etcd")


@pytest.mark.parametrize(("capabilities", "highest"), [("0", 1), ("a80425fb", 1), ("1ffffffffff", 2)])
def test_yama_for_a_user_a_container_and_root(capabilities, highest, tmp_path, monkeypatch):
    monkeypatch.setattr(process_info, "_PTRACE_SCOPE", tmp_path / "scope")
    monkeypatch.setattr(process_info, "_OWN_STATUS", tmp_path / "status")
    (tmp_path / "status").write_text(f"Name:\tpython\nCapEff:\t{capabilities:0>16}\n")
    for scope in range(4):
        (tmp_path / "scope").write_text(f"{scope}\n")
        assert process_info.may_trace_children() == (scope <= highest)


@pytest.mark.integration
@pytest.mark.parametrize("version", ["2.1.4", r'{"version": "git"}\n'])
def test_an_old_toxiproxy_that_does_not_print_its_version(version, tmp_path, monkeypatch):
    (tmp_path / "version").write_text(version)
    server = tmp_path / "toxiproxy-server"
    server.write_text(f'#!/bin/sh\n[ "$4" ] && exec {sys.executable} -m http.server -d {tmp_path} -b $2 $4')
    server.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))

    async def kind(spec):
        started = await start_toxiproxy(spec, tmp_path / "log")
        await started.stop()
        return started.kind

    assert asyncio.run(kind("auto")) == "embedded"
    with pytest.raises(HarnessError, match=r"too old .* 2\.7 or later"):
        asyncio.run(kind("real"))


@pytest.mark.integration
def test_clusters_share_a_toxiproxy(tmp_path):
    async def main():
        server = await start_toxiproxy("embedded", tmp_path / "log")
        first, second = (TargetOptions(tmp_path / name, nodes=1, toxiproxy=server.url) for name in "ab")
        api = server.client()
        try:
            async with create_target("reference", first) as target:
                before = api.proxies()
                async with create_target(f"endpoints:{target.direct_endpoints['m1']}", second):
                    assert len(api.proxies()) == len(before) + 1
                assert api.proxies() == before
        finally:
            api.close()
            await server.stop()

    asyncio.run(main())


@pytest.mark.integration
@pytest.mark.parametrize("host", ["tcp://docker.invalid:2375", "ssh://me@docker.invalid"])
def test_a_remote_daemon_is_refused_at_once(host, tmp_path, monkeypatch):
    pytest.importorskip("testcontainers")
    monkeypatch.setenv("DOCKER_HOST", host)
    monkeypatch.delattr(containers.ContainerCluster, "_start")
    with pytest.raises(HarnessError, match=r"on this machine, not on docker\.invalid"):
        asyncio.run(create_target("docker:etcd", TargetOptions(tmp_path, toxiproxy="image")).start())


def test_many_containers_leave_threads_for_other_calls(tmp_path):
    def member(name):
        killed = threading.Event()
        container = Mock(kill=killed.set, wait=lambda timeout: killed.wait(20), logs=bytes)
        return containers.ContainerMember(name, "", "", tmp_path / name, container)

    async def main():
        members = [member(f"m{number}") for number in range(33)]
        await asyncio.gather(*(each.begin() for each in members))
        await asyncio.wait_for(asyncio.gather(*(each.kill() for each in members)), 10)
        assert not any(each.running or each.died for each in members)

    asyncio.run(main())
