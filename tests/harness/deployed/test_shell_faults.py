"""`kill`, `pause`, `isolate` and `cut` over ssh, on three hosts in network namespaces."""

import json
import os
import signal
import sys
import time
from contextlib import suppress

import psutil
import pytest
from support import wait_until
from support.hosts import MEMBERS, NEEDS, Hosts, reference
from support.needs import need

pytestmark = [pytest.mark.nightly, pytest.mark.needs(*NEEDS, "etcd")]

SHELL = ("--shell", "ssh {host} sh")
NO_SSH = "table inet no_ssh { chain in { type filter hook input priority 0; tcp dport 22 drop; }; }"


def write_plan(hosts, name, members, seconds):
    fault = f"name = '{name}'\nmembers = {members}\nseconds = {seconds}\n"
    (hosts.folder / "plan.toml").write_text(f"[[phase]]\nquiet = 0.5\n[[phase.fault]]\n{fault}")
    return "--plan", "plan.toml"


def assert_healed(hosts):
    wait_until(lambda: not any("gauntlet" in hosts.rules(n) for n in MEMBERS), "the rules to go")
    hosts.wait_until_serving()
    wait_until(lambda: not any(shells(hosts, n) for n in MEMBERS), "the shells to end")


def shells(hosts, n):
    found = []
    for process in hosts.processes(n):
        with suppress(psutil.NoSuchProcess):
            if process.name() == "sh" and process.status() != psutil.STATUS_ZOMBIE:
                found.append((process, "gauntlet-guardian" in process.cmdline()))
    return found


@pytest.mark.integration
def test_five_lines_of_settings_give_all_four_faults(hosts):
    (hosts.folder / "pyproject.toml").write_text(
        "[tool.gauntlet]\n"
        f'target = "{hosts.target}"\n'
        'shell = "ssh {host} sh"\n'
        'faults = "kill,pause,isolate,cut"\n'
        "rate = 50\n"
    )
    done = hosts.gauntlet("run", "--seed", "3", "--duration", "1", "--fault-scale", "0.5", "--out", "out")
    assert done.returncode == 0, done.stdout
    faults = [json.loads(line) for line in (hosts.folder / "out" / "faults.jsonl").read_text().splitlines()]
    proofs = {
        fault["name"]: fault["evidence"]["proof"] for fault in faults if fault["evidence"]["took_effect"]
    }
    assert proofs.keys() == {"kill", "pause", "isolate", "cut"}
    assert proofs["kill"].endswith("is gone")
    assert proofs["pause"].endswith("is stopped")
    assert "packets dropped" in proofs["isolate"]
    assert "packets dropped" in proofs["cut"]
    assert [hosts.rules(n) for n in MEMBERS] == ["", "", ""]


@pytest.mark.integration
def test_a_partition_shows_stale_reads(tmp_path, validate):
    with Hosts(tmp_path, reference("stale-reads")) as hosts:
        plan = write_plan(hosts, "isolate", [f"m{hosts.leader() % 3 + 1}"], 4)
        # A write at the isolated member blocks its client until the timeout, and only then can it read.
        run = validate(hosts, *SHELL, *plan, "--duration", "1", "--timeout", "0.5")
    assert run.checks["etcd"]["verdict"] == "invalid", run.output
    assert run.faults[0]["evidence"]["took_effect"]


def kill_gauntlet(hosts, gauntlet):
    gauntlet.kill()


def lose_the_connection(hosts, gauntlet):
    assert hosts.at(2, need("nft"), NO_SSH).returncode == 0


def kill_the_shell(hosts, gauntlet):
    signal_shells(hosts, signal.SIGKILL, guardian_too=False)


def kill_only_the_login_shell(hosts, gauntlet):
    (login,) = (shell for shell, _ in shells(hosts, 2) if shell.parent().name().startswith("sshd"))
    login.kill()


def stop_the_shell(hosts, gauntlet):
    signal_shells(hosts, signal.SIGSTOP, guardian_too=False)
    gauntlet.kill()


def kill_everything(hosts, gauntlet):
    gauntlet.send_signal(signal.SIGSTOP)
    signal_shells(hosts, signal.SIGSTOP, guardian_too=True)
    signal_shells(hosts, signal.SIGKILL, guardian_too=True)
    gauntlet.kill()


def signal_shells(hosts, number, guardian_too):
    found = shells(hosts, 2)
    guardians = {os.getsid(shell.pid) for shell, is_guardian in found if is_guardian}
    for shell, _ in found:
        with suppress(psutil.NoSuchProcess, ProcessLookupError):
            if guardian_too or os.getsid(shell.pid) not in guardians:
                shell.send_signal(number)


def begin_a_long_fault(hosts, fault):
    plan = write_plan(hosts, fault, ["m2"], 600)
    with (hosts.folder / "output").open("w") as output:
        gauntlet = hosts.start_gauntlet(
            "run", "--target", hosts.target, "--rate", "20", *SHELL, *plan, stdout=output
        )
    wait_until(lambda: hosts.is_stopped(2) or "gauntlet" in hosts.rules(2), "the fault")
    wait_until(lambda: any(is_guardian for _, is_guardian in shells(hosts, 2)), "the guardian")
    return gauntlet


@pytest.mark.parametrize("fault", ["pause", "isolate"])
@pytest.mark.parametrize(
    "accident",
    [kill_gauntlet, lose_the_connection, kill_the_shell, kill_only_the_login_shell, stop_the_shell],
)
def test_a_fault_heals_by_itself(hosts, fault, accident):
    gauntlet = begin_a_long_fault(hosts, fault)
    accident(hosts, gauntlet)
    wait_until(lambda: not hosts.is_stopped(2) and "gauntlet" not in hosts.rules(2), "the fault to heal")
    if accident is stop_the_shell:
        signal_shells(hosts, signal.SIGCONT, guardian_too=False)
    assert_healed(hosts)


def test_the_kernel_ends_a_partition_whose_shells_were_all_killed(hosts):
    kill_everything(hosts, begin_a_long_fault(hosts, "isolate"))
    wait_until(lambda: "elements" not in hosts.rules(2), "the rules to expire")
    hosts.wait_until_serving()


@pytest.mark.parametrize("fault", ["pause", "cut"])
def test_an_interrupt_heals_before_gauntlet_ends(hosts, fault):
    plan = write_plan(hosts, fault, ["m2", "m3"][: 1 + (fault == "cut")], 600)
    gauntlet = hosts.start_gauntlet("run", "--target", hosts.target, "--rate", "20", *SHELL, *plan)
    wait_until(lambda: hosts.is_stopped(2) or "gauntlet" in hosts.rules(2), "the fault")
    gauntlet.send_signal(signal.SIGINT)
    output, _ = gauntlet.communicate(timeout=60)
    assert gauntlet.returncode == 3, output
    assert not hosts.is_stopped(2)
    assert [hosts.rules(n) for n in MEMBERS] == ["", "", ""]


def test_no_default_uses_the_shell(hosts, validate):
    shell = ("--shell", f"touch {hosts.folder}/opened; ssh {{host}} sh")
    run = validate(hosts, *shell, "--duration", "6", "--faults", "all,process,peer")
    assert run.code == 0, run.output
    assert not (hosts.folder / "opened").exists()


@pytest.mark.parametrize(
    ("shell", "said"),
    [
        ("ssh 10.77.0.1 sh", "another program or member"),
        ("sh", "nothing listens there"),
        ("ssh -l nobody-at-all {host} sh", "Permission denied"),
        ("true", "ended with 0"),
    ],
)
def test_a_shell_that_leads_elsewhere_touches_nothing(hosts, validate, shell, said):
    before = [hosts.pid(n) for n in MEMBERS]
    run = validate(hosts, "--shell", shell, *write_plan(hosts, "kill", ["m2"], 1), "--duration", "1")
    assert run.code == 2
    assert said in run.last
    assert [hosts.pid(n) for n in MEMBERS] == before


def test_a_partition_spares_other_ports_and_the_third_member(hosts):
    plan = write_plan(hosts, "cut", ["m1", "m2"], 600)
    gauntlet = hosts.start_gauntlet("run", "--target", hosts.target, "--rate", "20", *SHELL, *plan)
    wait_until(lambda: all("gauntlet" in hosts.rules(n) for n in (1, 2)), "the fault")

    def connects(source, destination, port):
        code = f"import socket; socket.create_connection(('{hosts.address(destination)}', {port}), 1)"
        return hosts.at(source, sys.executable, "-Ic", code).returncode == 0

    assert not connects(1, 2, 2380)
    assert not connects(2, 1, 2380)
    assert all(connects(*ends) for ends in [(1, 2, 2379), (2, 1, 22), (1, 3, 2380), (3, 2, 2380)])
    gauntlet.kill()


@pytest.mark.parametrize("by_command", [False, True])
def test_the_last_quorum_is_taken_only_on_request(hosts, validate, by_command):
    hosts.stop(3)
    hosts.wait_until_serving(1, 2)
    plan = write_plan(hosts, "pause", ["m2"], 1)
    if by_command:
        with (hosts.folder / "plan.toml").open("a") as file:
            file.write(f"do = 'kill -STOP {hosts.pid(2)}'\nundo = 'kill -CONT {hosts.pid(2)}'\n")
    arguments, two = (*SHELL, *plan, "--duration", "1"), hosts.target.rpartition(",")[0]
    refused = validate(hosts, *arguments, target=two)
    assert refused.code == 2
    assert "it would take the quorum, because cp3 is missing" in refused.last
    allowed = validate(hosts, *arguments, "--allow-quorum-loss", target=two)
    assert [fault["evidence"]["took_effect"] for fault in allowed.faults if not fault.get("unplanned")] == [
        True
    ]
    assert (allowed.code, "cp3 does not serve" in allowed.last) == (2, True), allowed.output


@pytest.mark.parametrize("is_frozen", [False, True])
def test_a_member_that_is_not_listed_does_not_count_for_the_quorum(hosts, validate, is_frozen):
    if is_frozen:
        os.kill(hosts.pid(3), signal.SIGSTOP)
    try:
        hosts.wait_until_serving(1, 2)
        plan = write_plan(hosts, "pause", ["m2"], 1)
        run = validate(hosts, *SHELL, *plan, "--duration", "1", target=hosts.target.rpartition(",")[0])
    finally:
        os.kill(hosts.pid(3), signal.SIGCONT)
    assert run.code == 2, run.output
    assert "it would take the quorum, because cp3 " in run.last


SCENARIO = """
def test_it(gauntlet_cluster):
    with gauntlet_cluster.scenario() as cluster:
        key = cluster.prefix + "k"
        for name in ("isolate", "pause", "kill"):
            with cluster.fault(name, "leader") as fault:
                if name != "kill":
                    leader = cluster.wait_for_leader(other_than=fault.members[0])
                    cluster.wait_until(lambda: cluster.client(leader).put(key, name))
            assert fault.proof
        with cluster.fault("cut", "follower", "follower"):
            cluster.sleep(1)
        assert cluster.client().get(key) == "pause"
"""


def test_they_are_blocks_of_a_scenario(hosts):
    (hosts.folder / "test_it.py").write_text(SCENARIO)
    (hosts.folder / "pytest.ini").write_text(
        f"[pytest]\ngauntlet_target = {hosts.target}\ngauntlet_shell = ssh {{host}} sh\n"
    )
    done = hosts.run(sys.executable, "-m", "pytest", "-q", f"--basetemp={hosts.folder / 'tests'}")
    assert done.returncode == 0, done.stdout
    assert_healed(hosts)


def test_a_member_of_a_twin_cluster_is_not_touched(hosts, validate, tmp_path_factory):
    """The twin has the same names, addresses and IDs, and differs only in when its members started."""
    started = psutil.Process(hosts.pid(2)).create_time()
    wait_until(lambda: time.time() > started + 4, "another start time")
    with Hosts(tmp_path_factory.mktemp("twin")) as twin:
        before, shell = twin.pid(2), f"ip netns exec {twin.namespaces[2]} sh"
        run = validate(hosts, "--shell", shell, *write_plan(hosts, "kill", ["m2"], 1), "--duration", "1")
        assert twin.pid(2) == before
    assert "another program or member" in run.last


def test_a_member_that_is_restarted_during_its_pause_is_reported(hosts):
    plan = write_plan(hosts, "pause", ["m2"], 6)
    gauntlet = hosts.start_gauntlet(
        "run", "--target", hosts.target, "--rate=20", "--duration=1", *SHELL, *plan
    )
    wait_until(lambda: hosts.is_stopped(2), "the fault")
    wait_until(lambda: len(shells(hosts, 2)) > 4, "its proof")
    hosts.start(2)
    output, _ = gauntlet.communicate(timeout=120)
    assert gauntlet.returncode == 2
    assert "m2 (cp2) restarted" in output.splitlines()[-1]


def test_behind_a_balancer_a_command_is_allowed_and_the_shell_is_not(hosts, validate):
    balancer, plan = f"endpoints:{hosts.balancer()}", write_plan(hosts, "pause", ["m1"], 1)
    assert (
        "m1 leads to several members" in validate(hosts, *SHELL, *plan, "--duration=1", target=balancer).last
    )
    with (hosts.folder / "plan.toml").open("a") as file:
        file.write("do = 'touch done'\nundo = 'rm done'\nproves = 'test -e done'\n")
    assert validate(hosts, *plan, "--duration=1", target=balancer).code == 0


def test_followers_that_cannot_reach_each_other_are_named(tmp_path, validate):
    with Hosts(tmp_path, flags=["--pre-vote"]) as hosts:
        one, other = sorted(set(MEMBERS) - {hosts.leader()})
        drop = f"type filter hook input priority 0; ip saddr {hosts.address(other)} drop;"
        assert hosts.at(one, need("nft"), f"table inet slip {{ chain in {{ {drop} }}; }}").returncode == 0
        run = validate(hosts, *SHELL, *write_plan(hosts, "pause", ["leader"], 600), "--duration", "1")
        assert not any(map(hosts.is_stopped, MEMBERS))
    assert run.code == 2, run.output
    assert all(word in run.last for word in ("no failover", f"cp{one}", f"cp{other}"))


def test_a_long_election_timeout_still_gives_a_failover(tmp_path, validate):
    with Hosts(tmp_path, flags=["--election-timeout=5000", "--heartbeat-interval=250"]) as hosts:
        run = validate(hosts, *SHELL, "--faults", "pause", "--duration", "1")
    assert run.code == 0, run.output
    assert "1 failover took" in run.output
