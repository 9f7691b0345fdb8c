"""Gauntlet without /proc and Linux's calls. On Linux macOS is imitated; on macOS the tests are real."""

import json
import re
import shlex
import subprocess
import sys
import time

import psutil
import pytest
import support
from gauntlet.harness.application import process_tree_reaper
from gauntlet.harness.tools.process_info import process_state
from support.needs import need
from support.platforms import MACOS, environment_of, python_on
from support.tiers import tries

pytestmark = pytest.mark.integration

NEED_LINUX = (
    *("power", "failing-disk", "slow-disk", "stalled-disk", "stalled-database", "unread-log"),
    *("clock", "packet-loss", "client-packet-loss"),
)
FIXTURE_TEST = """
import pytest, requests

@pytest.mark.gauntlet(nodes=1, workload="register", faults="pause", duration=4, rate=40, seed=1)
def test_cluster(gauntlet_cluster):
    gauntlet_cluster.run().assert_valid()
    metrics = requests.get(f"http://{gauntlet_cluster.endpoints['m1']}/metrics").text
    for name in ("process_cpu_seconds_total", "process_resident_memory_bytes", "os_fd_used"):
        assert f"\\n{name} " in metrics
"""
SERVICE = """
import grpc, itertools, os, time
from contextlib import suppress
from gauntlet.api.messages import etcdserverpb as pb

put = grpc.insecure_channel(os.environ["GAUNTLET_ETCD_ADDRESSES"]).unary_unary("/etcdserverpb.KV/Put")
for number in itertools.count():
    with suppress(grpc.RpcError):
        put(pb.PutRequest(key=b"key", value=f"{os.getpid()} {number}".encode()).SerializeToString(), 5)
    time.sleep(0.05)
"""


def gauntlet(folder, line, *more, status=0, platform=MACOS):
    return python_on(platform, folder, "-m", "gauntlet.harness", *line.split(), *more, status=status)


def target_of(store):
    return f"etcd:{need('etcd')}" if store == "etcd" else store


def injected_faults(run):
    faults = map(json.loads, (run / "faults.jsonl").read_text().splitlines())
    return {fault["name"] for fault in faults if fault["evidence"]["applied"]}


def wait_until_ended(pids):
    deadline = time.monotonic() + support.DEADLINE
    while left := [pid for pid in pids if process_state(pid) not in (None, "Z")]:
        assert time.monotonic() < deadline, left
        time.sleep(0.02)


def test_the_machine_has_no_proc(tmp_path):
    assert "FileNotFoundError" in python_on(MACOS, tmp_path, "-c", "open('/proc/self/stat')", status=1)


@pytest.mark.parametrize("store", ["etcd", pytest.param("reference", marks=pytest.mark.nightly)])
def test_three_members_are_valid_under_network_and_process_faults(store, tmp_path):
    line = "run -w register --faults isolate,kill,pause --duration 10 --rate 40 --seed 1 --out run"
    gauntlet(tmp_path, line, "--target", target_of(store))
    assert injected_faults(tmp_path / "run") >= {"isolate", "kill", "pause"}


@pytest.mark.nightly
@pytest.mark.parametrize("store", ["etcd", "reference"])
def test_all_faults_but_those_that_need_linux(store, tmp_path):
    gauntlet(tmp_path, "run --duration 25 --rate 60 --seed 1 --out run", "--target", target_of(store))
    results = (tmp_path / "run/results.json").read_text()
    for fault in NEED_LINUX:
        assert f'"{fault} needs Linux' in results


@pytest.mark.nightly
def test_a_fault_that_is_named_and_needs_linux_is_refused(tmp_path):
    assert "power needs Linux" in gauntlet(tmp_path, "run --faults power", status=3)


@pytest.mark.nightly
def test_stale_reads_are_invalid(tmp_path):
    line = "run --mutant stale-reads -w register --faults isolate --clients 12 --duration 12 --rate 200"
    for attempt in tries(3):
        output = gauntlet(tmp_path, f"{line} --seed {attempt}", status=None)
        if "\nINVALID" in output:
            break
    assert "\nINVALID" in output


@pytest.mark.nightly
def test_a_fixture(tmp_path):
    (tmp_path / "test_store.py").write_text(FIXTURE_TEST)
    assert "1 passed" in python_on(MACOS, tmp_path, "-m", "pytest", "--basetemp=temporary")


@pytest.mark.nightly
def test_bench_meters_the_node(tmp_path):
    gauntlet(tmp_path, "bench --load put --in-flight 2 --keys 10 --rounds 1 --seconds 0.3 --save saved.json")
    measurement = json.loads((tmp_path / "saved.json").read_text())["samples"][0]
    assert measurement["figures"]["cpu"] > 0
    assert measurement["figures"]["memory"] > 0


@pytest.mark.nightly
def test_signed_tokens_give_the_same_simulated_run(tmp_path):
    digests = []
    for name, platform in (("here", sys.platform), ("mac", MACOS)):
        line = f"run --target simulated -w auth --seed 4 --duration 3 --rate 50 --out {name}"
        gauntlet(tmp_path, line, platform=platform)
        digests += re.findall(
            r'"digest": *"(\w+)"', (tmp_path / name / "members/simulation.json").read_text()
        )
    assert "signing_key.txt" in (tmp_path / "mac/plan.json").read_text()
    assert digests[0] == digests[1]


@pytest.mark.nightly
def test_copies_of_a_service_are_told_apart_paused_and_killed(tmp_path):
    (tmp_path / "service.py").write_text(SERVICE)
    line = "run --nodes 1 --copies 2 --faults app-pause,app-kill --duration 15 --seed 1 --out run --"
    gauntlet(tmp_path, line, "sh", "-c", '"$0" service.py; exit', sys.executable)
    assert injected_faults(tmp_path / "run") == {"app-pause", "app-kill"}


@pytest.mark.parametrize("ending", ["terminated", "harness killed"])
def test_no_process_of_a_service_is_left(ending):
    """Both ignore SIGTERM. One is an orphan, and the other has left the session."""
    leave = "import os, time; os.setsid(); print(os.getpid(), flush=True); time.sleep(600)"
    service = f"(trap '' TERM; sleep 600 & echo $!); (trap '' TERM; exec \"$0\" -Sc '{leave}') & wait"
    python = shlex.join(
        [sys.executable, "-P", *process_tree_reaper.python_arguments()[2:]]
    )  # without -I and -S
    command = ["sh", "-c", f'{python} $$ 0.1 sh -c "$0" "$1"; exit', service, sys.executable]
    with subprocess.Popen(command, env=environment_of(MACOS), stdout=subprocess.PIPE) as harness:
        pids = [int(harness.stdout.readline()) for _ in range(2)]
        [supervising] = psutil.Process(harness.pid).children()
        if ending == "terminated":
            supervising.terminate()
        else:
            harness.kill()
        wait_until_ended([*pids, supervising.pid])


@pytest.mark.parametrize(
    "child",
    [
        "print(spawn(['/bin/sleep', '600'], Path('log')).pid, flush=True)",
        "if not os.fork(): end_with(os.getppid()); print(os.getpid(), flush=True)",
    ],
    ids=["member", "worker"],
)
def test_no_child_outlives_a_killed_harness(child, tmp_path):
    script = f"""
import asyncio, os, time
from pathlib import Path
from gauntlet.harness.tools.die_with_parent import end_with
from gauntlet.harness.tools.spawn import spawn

async def main():
    {child}
    time.sleep(600)

asyncio.run(main())
"""
    command = [sys.executable, "-c", script]
    with subprocess.Popen(
        command, cwd=tmp_path, env=environment_of(MACOS), stdout=subprocess.PIPE
    ) as harness:
        pid = int(harness.stdout.readline())
        harness.kill()
    wait_until_ended([pid])
