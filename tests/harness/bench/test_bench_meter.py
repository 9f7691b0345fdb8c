"""A benchmark meters all processes of a member, and no others."""

import asyncio
import subprocess
import sys
from unittest.mock import AsyncMock, Mock

import pytest
from gauntlet.harness.bench import resource_meter
from gauntlet.harness.targets.metrics import Metrics

MEMORY = 50 << 20
STORE = f"""
import time
data = b"x" * {MEMORY}
del data
while time.process_time() < 0.2:
    pass
print(flush=True)
input()
"""


def started(script):
    command = ["sh", "-c", script, "sh", sys.executable, "-Sc", STORE]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    return subprocess.Popen(command, start_new_session=True, bufsize=0, **pipes)


@pytest.mark.integration
@pytest.mark.parametrize("script", ['exec "$@"', '"$@"; exit', 'setsid "$@"; exit'])
def test_a_store_behind_a_start_script(script):
    with started(script) as member:
        member.stdout.readline()
        cost = resource_meter.process_cost(member.pid)
        assert 0.2 <= cost.cpu < 0.4
        assert cost.memory > MEMORY
        resource_meter.forget_peak(member.pid)
        assert resource_meter.process_cost(member.pid).memory < MEMORY
    assert resource_meter.process_cost(member.pid) is None


@pytest.mark.integration
def test_a_child_that_has_ended_still_counts():
    with started('echo | "$@" >/dev/null; echo; read line') as member:
        member.stdout.readline()
        assert resource_meter.process_cost(member.pid).cpu > 0.15


@pytest.mark.parametrize("before", [True, False])
def test_a_member_without_a_process_here_is_asked_for_its_metrics(before, monkeypatch):
    page = Metrics("process_cpu_seconds_total 1.5\nprocess_resident_memory_bytes 1000\n")
    monkeypatch.setattr(resource_meter, "metrics_if_any", AsyncMock(return_value=page))
    monkeypatch.setattr(resource_meter, "process_tree", Mock(side_effect=AssertionError))
    container = Mock(pid=1, host_pid=None)
    assert asyncio.run(resource_meter.cost([container], before=before)) == resource_meter.Cost(
        1.5, 1000, None, None
    )
