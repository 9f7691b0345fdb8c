"""A docker daemon for tests: the one that answers, or one of our own where that is possible.

Ours leaves the machine as it was: it listens on a socket of its own, keeps everything in one folder, touches
no firewall and forwards nothing, so its containers reach each other and this machine and nobody else.
"""

from __future__ import annotations

import importlib.util
import os
import re
import secrets
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import support

PROGRAMS = (
    "docker",
    "dockerd",
    "containerd",
    "runc",
    "iptables",
)  # iptables is for names inside the containers
WITHOUT = ("--bridge=none", "--iptables=false", "--ip-forward=false")


@contextmanager
def docker_daemon() -> Iterator[None]:
    """DOCKER_HOST names it meanwhile. The test is skipped, with the reason, where there can be none."""
    if importlib.util.find_spec("testcontainers") is None:
        pytest.skip("the extra `docker` is not installed")
    with pytest.MonkeyPatch.context() as environment:
        environment.setenv("TESTCONTAINERS_RYUK_DISABLED", "true")  # its image would have to be fetched
        if answers():
            require_containers()
            yield
            return
        reason = "no docker daemon answers, and none can be started:"
        if os.geteuid() != 0:
            pytest.skip(f"{reason} this is not root")
        missing = [program for program in PROGRAMS if shutil.which(program) is None]
        if missing:
            pytest.skip(f"{reason} there is no {', '.join(missing)}")
        with tempfile.TemporaryDirectory(prefix="docker-", ignore_cleanup_errors=True) as name:
            folder = Path(name)
            environment.setenv("DOCKER_HOST", f"unix://{folder}/socket")
            with started(folder) as daemon:
                support.wait_until(lambda: daemon.poll() is not None or answers(), "the docker daemon")
                if daemon.poll() is not None:
                    pytest.skip(f"{reason} {(folder / 'log').read_text().splitlines()[-1]}")
                require_containers()
                yield


@contextmanager
def started(folder: Path) -> Iterator[subprocess.Popen[bytes]]:
    places = (f"--data-root={folder}/data", f"--exec-root={folder}/run", f"--pidfile={folder}/pid")
    command = ["dockerd", f"--host=unix://{folder}/socket", *places, *WITHOUT]
    with (folder / "log").open("wb") as log, subprocess.Popen(command, stdout=log, stderr=log) as daemon:
        try:
            yield daemon
        finally:
            daemon.terminate()


def require_containers() -> None:
    """Skips the test if the daemon answers but cannot run a container with a port, as in many sandboxes."""
    name = f"gauntlet-probe-{secrets.token_hex(4)}"
    try:
        import_image(Path("/bin/true"), "true", name)
        docker("network", "create", name)
        docker("run", "--rm", f"--network={name}", "--publish=127.0.0.1::80", name, "true")
    except subprocess.CalledProcessError as error:
        pytest.skip(f"the docker daemon cannot run a container: {error.stderr.strip()}")
    finally:
        docker("network", "rm", name, check=False)
        docker("image", "rm", "--force", name, check=False)


def import_image(program: Path, name: str, tag: str) -> None:
    """Makes an image that has a local program on its PATH as `name`, and the libraries that it loads."""
    libraries = subprocess.run(["ldd", program], capture_output=True, text=True, check=False).stdout
    with tempfile.NamedTemporaryFile(suffix=".tar") as file:
        with tarfile.open(file.name, "w", dereference=True) as archive:
            archive.add(program, f"usr/local/bin/{name}")
            for library in re.findall(r"(/\S+) \(0x", libraries):
                archive.add(library)
        docker("import", file.name, tag)


def docker(*arguments: str, check: bool = True) -> None:
    subprocess.run(["docker", *arguments], capture_output=True, text=True, check=check)


def answers() -> bool:
    return (
        shutil.which("docker") is not None
        and subprocess.run(["docker", "version"], capture_output=True, check=False).returncode == 0
    )
