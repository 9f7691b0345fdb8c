"""What tests of every folder need: a real etcd, free ports, and waiting for a condition."""

from __future__ import annotations

import asyncio
import os
import sys
import time
from collections.abc import Callable, Coroutine
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from gauntlet.harness.plan import Plan
from gauntlet.harness.run import RunResult
from gauntlet.harness.testing import Settings, run_once
from gauntlet.harness.tools.cache import versions
from gauntlet.harness.tools.ports import PortPool
from porcupine import Verdict

from support.needs import find_etcd as find_etcd
from support.needs import need
from support.tiers import retried

REFERENCE = [sys.executable, "-m", "gauntlet.reference.server.main"]
# For a pytest that runs inside a test: looking for all other plugins would take longer than its work.
ONLY_OUR_PLUGIN = ["--disable-plugin-autoload", "-p", "gauntlet", "--assert=plain"]
# Seconds. Nothing takes so long: only a machine with much else to do comes near it.
DEADLINE = 60.0
PUBLIC = Path(__file__).parents[2] / (os.environ.get("GAUNTLET_PUBLIC_FILES") or "../shared/public")
if os.environ.get("GAUNTLET_PUBLIC_FILES") and not PUBLIC.is_dir():
    raise pytest.UsageError(f"GAUNTLET_PUBLIC_FILES names {PUBLIC}, which is not a folder")


_ports = PortPool()


def free_ports(count: int) -> list[int]:
    """Loopback ports that no other test process and no run is given while this process lives."""
    return [_ports.take() for _ in range(count)]


def free_port() -> int:
    return _ports.take()


def lone_member(folder: Path, name: str = "m1") -> tuple[str, list[str]]:
    """host:port for the clients of a cluster of one on free ports, and the flags that start it."""
    endpoint, peer = (f"127.0.0.1:{port}" for port in free_ports(2))
    return endpoint, [
        *("--name", name, "--data-dir", str(folder), "--initial-cluster", f"{name}=http://{peer}"),
        *("--listen-client-urls", f"http://{endpoint}", "--advertise-client-urls", f"http://{endpoint}"),
        *("--listen-peer-urls", f"http://{peer}", "--initial-advertise-peer-urls", f"http://{peer}"),
    ]


def wait_until(condition: Callable[[], object], what: str = "the condition") -> None:
    """Asks again and again; fails after DEADLINE."""
    deadline = time.monotonic() + DEADLINE
    while not condition():
        assert time.monotonic() < deadline, f"waited {DEADLINE:g} s in vain for {what}"
        time.sleep(0.01)


async def until(condition: Callable[[], object], what: str = "the condition") -> None:
    """`wait_until` for a condition that the event loop of the test brings about."""
    deadline = time.monotonic() + DEADLINE
    while not condition():
        assert time.monotonic() < deadline, f"waited {DEADLINE:g} s in vain for {what}"
        await asyncio.sleep(0.005)


def conclusive_run(
    plan: Plan, folder: Path, enough: Callable[[RunResult], bool] = lambda _result: True
) -> RunResult:
    """A run of the plan, judged. Where the machine is too slow for it to prove anything, or to get a hundred
    answers and whatever else is enough, it is run again for longer."""
    for factor in (1, 2, 4, 8):
        if factor > 1:
            retried(f"for {factor * plan.duration:g} s")
        result = run_once(Settings(replace(plan, duration=factor * plan.duration)), folder)
        answers = sum(count["ok"] for count in result.results["stats"]["counts"].values())
        if result.verdict is Verdict.INVALID:
            break
        if result.verdict is Verdict.VALID and answers >= 100 and enough(result):
            break
    return result


class _Loop(asyncio.SelectorEventLoop):
    ahead = 0.0

    def time(self) -> float:
        return super().time() + self.ahead


def run_with_clock[T](main: Coroutine[Any, Any, T]) -> T:
    """`asyncio.run` with a clock that `pass_time` puts forward: time-outs of minutes end at once."""
    with asyncio.Runner(loop_factory=_Loop) as runner:
        return runner.run(main)


def pass_time(seconds: float) -> None:
    loop = asyncio.get_running_loop()
    assert isinstance(loop, _Loop), "run_with_clock runs this"
    loop.ahead += seconds


def etcd() -> Path:
    """A real etcd of the release, with etcdctl beside it if it came so; the test is skipped without one."""
    return need("etcd")


def public(name: str) -> Path:
    """A file or folder of other projects' test data; the test is skipped without it."""
    if not (PUBLIC / name).exists():
        pytest.skip(f"needs public test files in GAUNTLET_PUBLIC_FILES: {name or 'see CONTRIBUTING.md'}")
    return PUBLIC / name


def etcdctl() -> Path:
    """The etcdctl beside `etcd()`; the test is skipped without one."""
    beside = etcd().with_name("etcdctl")
    if not beside.is_file():
        pytest.skip(f"no etcdctl beside {etcd()}")
    return beside


def releases() -> dict[str, str]:
    """The cached etcd of each release, by names like `3.6`. Skips the test unless 3.6 and 3.7 are there: they
    are built by Go, for minutes."""
    need("etcd")
    need("etcd 3.6")
    return {each[:3]: each for each in versions("etcd")}
