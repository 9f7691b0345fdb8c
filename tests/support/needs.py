"""The programs that tests need beside Python, and how to get each.

A test declares one with `@pytest.mark.needs("go")`. A fixture or helper calls `need("go")`, which also gives
the program's path. Without it the test is skipped, and tiers.py lists what to install.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from functools import cache, partial
from pathlib import Path

import pytest
from gauntlet.harness.targets.machine.strace_disk_faults import missing_for_tracing
from gauntlet.harness.tools.build_upstream_programs import H2SPEC_VERSION, WITH_FAILPOINTS
from gauntlet.harness.tools.cache import cached, versions
from gauntlet.harness.tools.find import etcd_version, find_toxiproxy

RELEASE = "3.7"  # what the reference node follows
MEASURE = "3.7.4"  # what the model is compared with, even where a later release is installed


@cache
def find_etcd() -> Path | None:
    if named := os.environ.get("GAUNTLET_TEST_ETCD"):
        return Path(named)  # whoever names one means that one, whatever its release
    return cached("etcd", MEASURE, "etcd") or _in_cache("etcd", RELEASE) or _etcd_on_path(RELEASE)


def _in_cache(tool: str, release: str = "3") -> Path | None:
    fitting = (version for version in reversed(versions(tool)) if version.startswith(f"{release}."))
    return next(filter(None, (cached(tool, version, "etcd") for version in fitting)), None)


def _etcd_on_path(release: str) -> Path | None:
    found = shutil.which("etcd")
    return Path(found) if found and (etcd_version(Path(found)) or "").startswith(f"{release}.") else None


def _on_path(*names: str) -> str | None:
    return next(filter(None, map(shutil.which, names)), None)


def _system(package: str, name: str) -> tuple[Callable[[], object], str]:
    """A program of /usr/sbin, which not every PATH has."""
    return partial(_on_path, name, f"/usr/sbin/{name}"), f"apt-get install {package}"


def _debian(package: str, *names: str) -> tuple[Callable[[], object], str]:
    return partial(_on_path, *names or [package]), f"apt-get install {package}"


# By name: what finds it, and what installs it.
PROGRAMS: dict[str, tuple[Callable[[], object], str]] = {
    "etcd": (find_etcd, "gauntlet tools install etcd@3.7.4, or set GAUNTLET_TEST_ETCD"),
    "etcd 3.6": (partial(_in_cache, "etcd", "3.6"), "gauntlet tools install etcd@3.6"),
    "etcd 3.5": (partial(_in_cache, "etcd", "3.5"), "gauntlet tools install etcd@3.5"),
    "etcd 3.4": (partial(_etcd_on_path, "3.4"), "apt-get install etcd-server etcd-client, on Debian 12"),
    "any etcd": (lambda: find_etcd() or _on_path("etcd"), "gauntlet tools install etcd@3.7.4"),
    "etcd with failpoints": (
        lambda: cached(WITH_FAILPOINTS, MEASURE, "etcd") or _in_cache(WITH_FAILPOINTS),
        f"gauntlet tools install {WITH_FAILPOINTS}@3.7.4",
    ),
    "toxiproxy": (lambda: (found := find_toxiproxy()) and found.path, "gauntlet tools install toxiproxy"),
    "strace": (
        lambda: not missing_for_tracing() and _on_path("strace"),
        "apt-get install strace, and allow ptrace",
    ),
    "chromium": _debian("chromium", "chromium", "chromium-browser", "google-chrome", "chrome"),
    "h2load": _debian("nghttp2-client", "h2load"),
    "postgresql": _debian("postgresql libpq-dev", "pg_config"),
    "node": _debian("nodejs npm", "node"),
    **{name: _debian(name) for name in ("curl", "fish", "git", "npm", "zsh")},
    "root": (lambda: os.geteuid() == 0, "run the tests as root"),
    "ip": _system("iproute2", "ip"),
    "nft": _system("nftables", "nft"),
    "sshd": _system("openssh-server", "sshd"),
    **{name: _debian("openssh-client", name) for name in ("ssh", "ssh-keygen")},
    **{name: _debian("runit", name) for name in ("runsv", "sv")},
    "mvn": _debian("maven", "mvn"),
    "go": (partial(_on_path, "go"), "install Go 1.27 or later"),
    "pwsh": (partial(_on_path, "pwsh"), "install PowerShell"),
    "actionlint": (
        partial(_on_path, "actionlint"),
        "go install github.com/rhysd/actionlint/cmd/actionlint@latest",
    ),
    "h2spec": (partial(cached, "h2spec", H2SPEC_VERSION, "h2spec"), "gauntlet tools install h2spec"),
    "kube-apiserver": (partial(_on_path, "kube-apiserver"), "install kubernetes-server from conda-forge"),
    "kubectl": (partial(_on_path, "kubectl"), "install kubernetes-client from conda-forge"),
    "debootstrap": _system("debootstrap", "debootstrap"),
    "tlc": (
        lambda: _on_path("java") and os.environ.get("GAUNTLET_TLA_TOOLS"),
        "install Java, and set GAUNTLET_TLA_TOOLS as scripts/validate_raft_trace.py says",
    ),
}


def need(name: str) -> Path:
    """Where it is. The test is skipped without it."""
    find, install = PROGRAMS[name]
    return Path(str(find() or pytest.skip(f"needs {name}: {install}")))
