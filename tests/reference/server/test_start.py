"""What every start of a member has to wait for."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from typing import Any

import pytest
from gauntlet.reference.server.flags import FLAGS
from gauntlet.reference.server.main import main

COMMAND = [sys.executable, "-m", "gauntlet.reference.server.main"]
RARE = ["bcrypt", "cryptography", "ctypes", "dns", "grpc", "jwt", "prometheus_client", "wsproto", "yaml"]


def loaded(module: str) -> set[str]:
    code = f"import sys, {module}; print(*sys.modules)"
    done = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=True
    )
    return set(done.stdout.split())


@pytest.mark.integration
def test_libraries_that_few_members_need_are_not_loaded() -> None:
    assert loaded("gauntlet.reference.server.life").isdisjoint(RARE)


@pytest.mark.integration
def test_the_log_begins_before_the_member_is_loaded() -> None:
    """A slow start must not look like a hang."""
    code = """if True:
        import sys
        from gauntlet.reference.server.main import main
        sys.modules["gauntlet.reference.server.life"] = None  # loading it fails
        try:
            main(["--name=m", "--log-outputs=stdout"])
        except ImportError:
            print(*sys.modules)
    """
    done = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=True
    )
    first, modules = done.stdout.splitlines()
    assert json.loads(first)["msg"].startswith("this is gauntlet-etcd")
    assert set(modules.split()).isdisjoint({"asyncio", "google.protobuf"})


@pytest.mark.integration
def test_the_version_is_told_before_the_member_is_loaded() -> None:
    modules = loaded("gauntlet.reference.server.main")
    assert modules.isdisjoint({"asyncio", "google.protobuf", "gauntlet.reference.server.life"})


def test_the_version_says_what_is_followed_and_what_runs(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--version"]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert lines[0] == "etcd Version: 3.7.4"
    assert "not etcd itself" in lines[1]


@pytest.mark.parametrize("flag", ["--help", "-help", "-h"])
def test_help_says_what_each_flag_does(flag: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main([flag]) == 0
    lines = capsys.readouterr().out.splitlines()
    at = {line.split()[0]: number for number, line in enumerate(lines) if line.startswith("  --")}
    assert at.keys() == {f"--{name}" for name in FLAGS}
    for number in at.values():
        assert lines[number + 1].startswith("    ")
        assert lines[number + 1].endswith(".")
    assert lines[at["--enable-pprof"] + 2] == "    Ignored with a warning: pprof profiles Go programs."
    groups = [line for line in lines if line.endswith(":") and not line.startswith(" ")]
    assert groups[:4] == ["General:", "Member:", "Clustering:", "Security:"]


@pytest.mark.integration
def test_an_answer_nobody_can_read_is_an_error_with_its_reason() -> None:
    shell = ["sh", "-c", 'exec "$@" >&-', "sh", *COMMAND, "--version"]
    done = subprocess.run(shell, stderr=subprocess.PIPE, text=True, timeout=60, check=False)
    assert (done.returncode, done.stderr) == (1, "gauntlet-etcd: cannot write to stdout: it is closed\n")
    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer, "w") as broken:
        done = subprocess.run(
            [*COMMAND, "--help"], stdout=broken, stderr=subprocess.PIPE, text=True, timeout=60, check=False
        )
    assert (done.returncode, done.stderr) == (1, "gauntlet-etcd: cannot write to stdout: Broken pipe\n")


@pytest.mark.integration
def test_ctrl_c_before_there_is_a_member_ends_the_process_without_a_word(
    launch: Callable[..., Any], ports: Callable[[int], list[int]]
) -> None:
    client, peer, nobody = (f"http://127.0.0.1:{port}" for port in ports(3))
    member = launch(
        *("--listen-client-urls", client, "--advertise-client-urls", client),
        *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
        *("--discovery-token", "t", "--discovery-endpoints", nobody),
    )
    member.wait_for("starting an etcd server")
    member.process.send_signal(signal.SIGINT)
    assert member.process.wait(20) == -signal.SIGINT
    assert "Traceback" not in member.log
