"""Gauntlet on what its users meet next: the newest etcd, pre-releases included, and the newest Toxiproxy.

The Go module proxy says which versions those are. They are built with the Go that is on PATH, or that
GOTOOLCHAIN names, and with no other. They go into a cache of their own, where no other test finds them.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest
from gauntlet.harness.targets.instrumented_etcd.build import SERVER
from gauntlet.harness.tools.build_upstream_programs import run_go
from support.needs import need

pytestmark = [pytest.mark.nightly, pytest.mark.xdist_group("next releases")]
TOXIPROXY = "github.com/Shopify/toxiproxy/v2"
COMMAND_SECONDS = 1800


@dataclass(frozen=True)
class Releases:
    etcd: str
    toxiproxy: str
    go: str
    cache: Path

    def __str__(self) -> str:
        return f"etcd {self.etcd}, Toxiproxy {self.toxiproxy} and {self.go}"

    def gauntlet(self, command: str, folder: Path) -> str:
        """Returns what the command prints. The test fails unless it succeeds."""
        environment = {
            **os.environ,
            "GAUNTLET_CACHE": str(self.cache),
            "GAUNTLET_MIRROR": "off",  # a download must not stand in for a build that fails
            "GOTOOLCHAIN": self.go,
            "PATH": f"{self.cache / 'toxiproxy' / self.toxiproxy}{os.pathsep}{os.environ['PATH']}",
            "TOXIPROXY_AUTH_TOKEN": "of-another-server",
        }
        done = subprocess.run(
            [sys.executable, "-m", "gauntlet.harness", *command.split()],
            cwd=folder,
            env=environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=COMMAND_SECONDS,
        )
        print(f"with {self}: gauntlet {command}\n{done.stdout}")
        if done.returncode == 0:
            return done.stdout
        if too_old := re.search(r"\S+ requires go >= [\w.]+", done.stdout):
            pytest.skip(f"needs a newer Go than {self.go}, on PATH or in GOTOOLCHAIN: {too_old[0]}")
        pytest.fail(f"with {self}, `gauntlet {command}` exited with {done.returncode}", pytrace=False)


@pytest.fixture(scope="module")
def newest(tmp_path_factory: pytest.TempPathFactory) -> Releases:
    cache = tmp_path_factory.mktemp("next-releases")

    def go(*arguments: str) -> list[str]:
        return run_go([str(need("go")), *arguments], cache, "the list of releases", GOFLAGS="").split()

    # Go lists versions in their order, with pre-releases; `@latest` would pass over those.
    etcd, toxiproxy = (go("list", "-m", "-versions", module)[-1] for module in (SERVER, TOXIPROXY))
    return Releases(etcd.removeprefix("v"), toxiproxy.removeprefix("v"), go("env", "GOVERSION")[0], cache)


def test_conformance(newest: Releases, tmp_path: Path) -> None:
    newest.gauntlet(f"conformance --target etcd:{newest.etcd} --seed 1", tmp_path)


def test_a_default_run(newest: Releases, tmp_path: Path) -> None:
    newest.gauntlet(f"tools install toxiproxy@{newest.toxiproxy}", tmp_path)
    newest.gauntlet(f"run --target etcd:{newest.etcd} --toxiproxy real --seed 1", tmp_path)


@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
def test_a_simulated_run_replays(newest: Releases, tmp_path: Path) -> None:
    newest.gauntlet(f"simulate --target simulated:etcd:{newest.etcd} --seed 1", tmp_path)
    [plan] = tmp_path.glob("gauntlet-runs/*/plan.json")
    assert f"({newest.go}, binary " in plan.read_text(), f"with {newest}, another Go built etcd"
    newest.gauntlet(f"replay {plan.parent.relative_to(tmp_path)}", tmp_path)
