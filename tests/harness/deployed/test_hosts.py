"""support/hosts.py itself."""

import json
import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import psutil
import pytest
import support
from support import wait_until
from support.hosts import MEMBERS, NEEDS, OPERATOR, SPARE, Hosts, reference
from support.namespaces import pids
from support.needs import need

pytestmark = [pytest.mark.nightly, pytest.mark.needs(*NEEDS, "etcd")]

ROUND_TRIP = """
import socket, sys, timeit
print(1000 * min(timeit.repeat(lambda: socket.create_connection((sys.argv[1], 22)).close(), number=1)))
"""
UNTIL_KILLED = """
import pathlib, sys
from support.hosts import Hosts
with Hosts(pathlib.Path(sys.argv[1])) as hosts:
    print(*hosts.namespaces.values(), flush=True)
    input()
"""


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    with Hosts(tmp_path_factory.mktemp("hosts"), spare=True) as hosts:
        yield hosts


def round_trip_ms(hosts, source, destination):
    return float(hosts.at(source, sys.executable, "-c", ROUND_TRIP, hosts.address(destination)).stdout)


def processes_in(namespaces):
    return [psutil.Process(pid) for name in namespaces for pid in pids(name)]


def remains(namespaces, processes):
    listed = subprocess.check_output([need("ip"), "netns", "list"], text=True).split()
    left = [name for name in namespaces if name in listed]
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            if process.status() != psutil.STATUS_ZOMBIE:
                left.append(process)
    return left


def test_ssh_leads_to_one_host(hosts):
    added = hosts.run("ssh", hosts.address(2), "nft add table inet probe")
    assert (added.returncode, added.stdout) == (0, "")
    assert [n for n in (*MEMBERS, OPERATOR) if hosts.rules(n)] == [2]
    hosts.at(2, "nft", "delete table inet probe")


def test_the_supervisor_restarts_a_member_unless_it_was_stopped(hosts):
    leader = hosts.leader()
    pid = hosts.pid(leader)
    os.kill(pid, signal.SIGSTOP)
    wait_until(lambda: hosts.is_stopped(leader))
    assert hosts.leader() != leader
    os.kill(pid, signal.SIGKILL)
    wait_until(lambda: hosts.pid(leader) not in (None, pid))
    hosts.wait_until_serving()
    hosts.stop(leader)
    assert hosts.pid(leader) is None
    assert not hosts.serves(leader)
    hosts.start(leader)
    hosts.wait_until_serving()


def test_a_delay_holds_for_peers_and_clients(hosts):
    hosts.delay(3, 200)
    assert 200 <= round_trip_ms(hosts, OPERATOR, 3) < 300
    assert 200 <= round_trip_ms(hosts, 1, 3) < 300
    assert round_trip_ms(hosts, 1, 2) < 100
    hosts.wait_until_serving()
    hosts.delay(3, 0)
    assert round_trip_ms(hosts, 1, 3) < 100


def test_the_balancer_takes_turns(hosts):
    status = ("ctl", "endpoint", "status", "--write-out=json")
    url = hosts.balancer()
    responses = [json.loads(hosts.gauntlet(*status, f"--endpoints={url}").stdout) for _ in range(6)]
    assert len({response[0]["Status"]["header"]["member_id"] for response in responses}) > 1
    assert hosts.ctl(OPERATOR, "get", "key", "--command-timeout=1s").returncode != 0


def test_a_member_can_show_an_expired_certificate(hosts):
    hosts.start(1, *hosts.certificate("expired", [hosts.address(1)], days=-1).server_flags)
    wait_until(lambda: "expired" in hosts.ctl(1, "get", "key", "--command-timeout=1s").stdout)
    hosts.start(1)
    hosts.wait_until_serving()


def test_the_spare_can_join(hosts):
    add = ("member", "add", "cp4", "--learner", f"--peer-urls={hosts.peer_url(SPARE)}")
    wait_until(lambda: hosts.ctl(1, *add).returncode == 0, "etcd to accept a learner")
    hosts.start(SPARE)
    wait_until(lambda: hosts.ctl(SPARE, "endpoint", "status").returncode == 0)


def test_nothing_is_left_after_an_error(tmp_path):
    with suppress(InterruptedError), Hosts(tmp_path, reference("stale-reads")) as hosts:
        hosts.delay(hosts.leader(), 10)
        os.kill(hosts.pid(1), signal.SIGSTOP)
        processes = processes_in(hosts.namespaces.values())
        raise InterruptedError
    wait_until(lambda: not remains(hosts.namespaces.values(), processes))


def test_nothing_outlives_a_killed_test(tmp_path):
    command = [sys.executable, "-c", UNTIL_KILLED, tmp_path]
    tests = Path(support.__file__).parents[1]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, cwd=tests, stdin=pipe, stdout=pipe, text=True) as test:
        namespaces = test.stdout.readline().split()
        processes = processes_in(namespaces)
        test.kill()
    assert processes
    wait_until(lambda: not remains(namespaces, processes))
