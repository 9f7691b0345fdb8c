"""mypy accepts the examples, and finds a user's mistakes."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.integration

TOP = Path(__file__).resolve().parents[3]
MISTAKES = """
from gauntlet.harness.testing import ClusterUnderTest

def plain(running: ClusterUnderTest) -> None:
    running.run(fualts="kill")  # call-arg
    running.up(rate="fast")  # arg-type
    running.scenario(faults="kill")  # call-arg
    with running.scenario(workload="kv") as cluster:
        cluster.wait_for_leader(timout=3)  # call-arg
        cluster.client().put("k", "1", leese=3)  # call-arg
        cluster.client().watch("k").take()[0].val  # attr-defined
        cluster.toxic("m1", typ="latency")  # call-arg

async def awaiting(running: ClusterUnderTest) -> None:
    async with running.scenario() as cluster:
        cluster.sleep(1)  # unused-coroutine
        watch = await cluster.client().watch("k")
        (await watch.take())[0].val  # attr-defined
        await cluster.wait_until(cluster.leader)
"""


def test_mypy(tmp_path):
    (file := tmp_path / "mistakes.py").write_text(MISTAKES)
    examples = [path for path in TOP.glob("examples/scenarios/*.py") if "etcd3gw" not in path.read_text()]
    command = [sys.executable, "-m", "mypy", file, *examples]
    printed = subprocess.run(command, cwd=TOP, capture_output=True, text=True, check=False).stdout
    found = set(re.findall(r"(\w+)\.py:(\d+): error: .*\[([\w-]+)\]$", printed, re.MULTILINE))
    lines = enumerate(MISTAKES.splitlines(), 1)
    assert found == {("mistakes", str(at), line.partition("# ")[2]) for at, line in lines if "# " in line}, (
        printed
    )
