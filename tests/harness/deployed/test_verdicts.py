"""Healthy etcd is valid at a distance and beside another chaos tool, and stale reads are not."""

import os
import signal
import threading
from contextlib import contextmanager

import pytest
from support import tiers, wait_until
from support.hosts import NEEDS, Hosts, reference

pytestmark = [pytest.mark.nightly, pytest.mark.needs(*NEEDS, "etcd")]

SEEDS = range(1, 1 + tiers.count(1, 5))
ACROSS_REGIONS = ("--heartbeat-interval=250", "--election-timeout=2500")
DISTANCES = {"one far": {3: 200}, "two far": {2: 70, 3: 150}}


def move_away(hosts, distances):
    for n, round_trip_ms in distances.items():
        hosts.delay(n, round_trip_ms)


@contextmanager
def leader_paused_now_and_then(hosts):
    over = threading.Event()

    def pause():
        while not over.wait(4):
            pid = hosts.pid(hosts.leader())
            os.kill(pid, signal.SIGSTOP)
            over.wait(5)
            os.kill(pid, signal.SIGCONT)

    thread = threading.Thread(target=pause)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize(("distances", "workload"), [("one far", "election"), ("two far", "mixed")])
def test_distant_members_are_valid(tmp_path, validate, distances, workload, seed):
    with Hosts(tmp_path, flags=ACROSS_REGIONS) as hosts:
        move_away(hosts, DISTANCES[distances])
        run = validate(hosts, "--faults=none", "--duration=8", f"--workload={workload}", f"--seed={seed}")
    assert run.code == 0, run.output
    assert run.faults == []


@pytest.mark.parametrize("seed", SEEDS)
def test_a_leader_that_another_program_pauses_is_valid(hosts, validate, seed):
    with leader_paused_now_and_then(hosts):
        run = validate(
            hosts, "--faults=none", "--duration=25", "--rate=60", "--workload=lease", f"--seed={seed}"
        )
    assert run.code == 0, run.output
    assert "faults from outside the run" in run.last
    assert sum(bool(fault["paused"]) for fault in run.faults) >= 2


def test_a_paused_leader_is_valid_behind_a_balancer_too(hosts, validate):
    with leader_paused_now_and_then(hosts):
        arguments = ("--faults=none", "--duration=25", "--rate=60", "--workload=lease")
        run = validate(hosts, *arguments, target=f"endpoints:{hosts.balancer()}")
    assert run.code == 0, run.output
    assert "faults from outside the run" in run.last


def test_stale_reads_are_invalid_at_a_distance(tmp_path, validate):
    with Hosts(tmp_path, reference("stale-reads"), ACROSS_REGIONS) as hosts:
        move_away(hosts, DISTANCES["two far"])
        run = validate(hosts, "--faults=none", "--duration=8", "--workload=register", "--keys=1")
    assert run.checks["etcd"]["verdict"] == "invalid", run.output


def test_stale_reads_are_invalid_under_pauses(tmp_path, validate):
    with Hosts(tmp_path, reference("stale-reads")) as hosts, leader_paused_now_and_then(hosts):
        run = validate(hosts, "--faults=none", "--duration=20", "--workload=register")
    assert run.checks["etcd"]["verdict"] == "invalid", run.output


def test_a_restart_from_outside_is_recorded(hosts, validate):
    def is_under_load():
        return any(path.read_bytes().count(b"\n") > 200 for path in hosts.folder.glob("run-*/history.jsonl"))

    def kill():
        wait_until(is_under_load, "the load")
        os.kill(hosts.pid(2), signal.SIGKILL)

    killer = threading.Thread(target=kill)
    killer.start()
    run = validate(hosts, "--faults=none", "--duration=8", "--workload=mixed")
    killer.join()
    assert run.code == 0, run.output
    assert "m2 (cp2) restarted" in run.last


DROPS = "tcp dport 2380 drop; tcp sport 2380 drop"
PARTITION = f"table inet chaos {{ chain in {{ type filter hook input priority 0; {DROPS}; }}; }}"


def commands(name, members, seconds, do, undo="true", **more):
    values = {"name": name, "members": members, "seconds": seconds, "do": do, "undo": undo, **more}
    return "[[phase.fault]]\n" + "".join(f"{key} = {value!r}\n" for key, value in values.items())


def supervisor(hosts, order):
    """Returns the command that gives the order to the supervisor of {member}."""
    return f"sv {order} {hosts.folder}/cp$(echo {{member}} | tr -d m)/service"


def test_declared_effects_let_most_of_a_run_be_judged(hosts, validate):
    faults = [
        commands("crash", ["leader"], 3, supervisor(hosts, "kill"), effects=["restart"]),
        commands(
            "freeze", ["leader"], 4, supervisor(hosts, "pause"), supervisor(hosts, "cont"), effects=["pause"]
        ),
        commands(
            *("partition", ["leader"], 4),
            do=f'echo "{PARTITION}" | ssh {{host}} nft -f -',
            undo="ssh {host} nft delete table inet chaos",
            effects=["partition"],
        ),
    ]
    (hosts.folder / "plan.toml").write_text("".join(f"[[phase]]\nquiet = 2\n{fault}" for fault in faults))
    run = validate(hosts, "--plan=plan.toml", "--duration=3", "--workload=mixed")
    assert run.code == 0, run.output
    assert [(fault["evidence"]["took_effect"], bool(fault["paused"])) for fault in run.faults] == [
        (True, False),
        (True, True),
        (True, False),
    ]
    guarantees = {name: check["details"].get("guarantees") for name, check in run.checks.items()}
    for counts in (
        guarantees["lease"].values(),
        guarantees["watch"].values(),
        [guarantees["liveness"]["delivers"]],
    ):
        judged, excused = (sum(count[kind] for count in counts) for kind in ("judged", "excused"))
        assert judged >= 0.8 * (judged + excused) > 0


def test_a_command_that_does_nothing_has_no_effect_beside_another(hosts, validate):
    freeze = commands(
        "freeze", ["m1", "m2"], 5, supervisor(hosts, "pause"), supervisor(hosts, "cont"), start=0.5
    )
    (hosts.folder / "plan.toml").write_text(f"[[phase]]\n{freeze}{commands('nothing', ['m3'], 4, 'true')}")
    run = validate(hosts, "--plan=plan.toml", "--duration=3")
    effects = {fault["name"]: fault["evidence"]["took_effect"] for fault in run.faults}
    assert effects == {"freeze": True, "nothing": False}


def test_a_restart_that_is_over_when_its_command_returns_has_an_effect(hosts, validate):
    wait = f"until {hosts.folder}/serves; do sleep 0.1; done"
    health = f"#!/bin/sh\nexec etcdctl --endpoints={hosts.url(2)} endpoint health\n"
    (hosts.folder / "serves").write_text(health)
    (hosts.folder / "serves").chmod(0o755)
    restart = commands("restart", ["m2"], 1, f"{supervisor(hosts, 'kill')}; sleep 1.5; {wait}")
    (hosts.folder / "plan.toml").write_text(f"[[phase]]\n{restart}")
    run = validate(hosts, "--plan=plan.toml", "--duration=3")
    assert run.code == 0, run.output
    assert run.faults[0]["evidence"]["proof"] == "m2: its process has another start time"
