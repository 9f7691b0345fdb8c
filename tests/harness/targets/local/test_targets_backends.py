"""Members that share a backend, and members that listen where they advertise, as real processes."""

import asyncio
import socket
import sys
from pathlib import Path

import pytest
import support
from gauntlet.harness.cli import call as gauntlet
from gauntlet.harness.faults import known_faults
from gauntlet.harness.faults.declaration import Assumption, declaration_of
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import faults_of
from gauntlet.harness.targets import TargetOptions, create_target
from gauntlet.harness.targets.base import TargetError, TargetSpecError
from gauntlet.harness.targets.links import BACKEND
from gauntlet.harness.testing import ClusterUnderTest, Settings

FRONT_END = f"command:{sys.executable} {Path(support.__file__).with_name('front_end.py')} {{port}}"
OF_A_BACKEND = [
    name
    for name, kind in known_faults().items()
    if declaration_of(kind).assumes == [Assumption.ANY_LINKS] and name != "packet-loss"  # which needs root
]
LIGHT = ["--workload=register", "--rate=60", "--clients=3", "--seed=1", "--toxiproxy=embedded"]
# Front ends of one node all have its ID, and none of them is restarted with it.
LIGHT += ["--require=linearizability"]


@pytest.fixture
def backend(tmp_path):
    """The address of one node, which stands for a database."""
    settings = Settings.of({"target": "reference", "nodes": 1, "faults": "none", "toxiproxy": "embedded"})
    with ClusterUnderTest(settings, tmp_path / "backend") as cluster:
        yield cluster.target.members["m1"].direct


def target_of(line, folder, **options):
    return create_target(line, TargetOptions(folder, toxiproxy="embedded", **options))


@pytest.mark.parametrize(
    ("fields", "members"),
    [
        ("{data} {name} {peer_port}", 1),
        ("${link:0:3}", 1),
        ("{link:db:5432}", 3),
        ("{run}", 3),
        ("{advertised}", 3),
        ("{cluster}", 3),
    ],
)
def test_members_that_have_something_in_common_are_all_started(fields, members, tmp_path):
    assert len(target_of(f"command:true {{port}} {fields}", tmp_path).member_names) == members


@pytest.mark.parametrize(
    "field",
    [
        "{link}",
        "{link:}",
        "{link:5432}",
        "{link:db}",
        "{link:db:0}",
        "{link:a:1,b:2}",
        "{link:db:1",
        "{Link:db:1}",
        "{link:db:{port}}",
    ],
)
def test_a_link_names_a_host_and_a_port(field, tmp_path):
    with pytest.raises(TargetSpecError, match="HOST:PORT"):
        target_of(f"command:true {{port}} {field}", tmp_path)


@pytest.mark.integration
def test_a_backend_that_does_not_run_is_named(tmp_path, capsys):
    (port,) = support.free_ports(1)
    target = f"{FRONT_END} {{link:127.0.0.1:{port}}}"
    assert gauntlet(["run", f"--target={target}", *LIGHT, f"--out={tmp_path / 'run'}"]) == 3
    assert f"nothing accepts connections at 127.0.0.1:{port}" in capsys.readouterr().err


@pytest.mark.integration
def test_the_number_of_members_is_not_ignored_in_silence(backend, tmp_path, capsys):
    options = ["--nodes=3", "--faults=none", "--duration=0.5", f"--out={tmp_path / 'run'}"]
    assert gauntlet(["run", f"--target={FRONT_END} {backend}", *LIGHT, *options]) == 0
    printed = capsys.readouterr()
    assert "--nodes" in printed.err
    assert "a command is one member without" in " ".join(printed.err.split())


@pytest.mark.integration
def test_keys_of_an_earlier_cluster_are_reported(backend, tmp_path):
    async def warnings_of_a_new_cluster():
        said = []
        async with (
            target_of(f"{FRONT_END} {backend}", tmp_path, proxied=False, say=said.append) as target,
            target.connect(backend, 5) as client,
        ):
            await client.put(b"/gauntlet/old", b"1")
        return [line for line in said if "already has keys" in line]

    assert [len(asyncio.run(warnings_of_a_new_cluster())) for _ in range(2)] == [0, 1]


@pytest.mark.integration
def test_each_member_has_its_own_link_and_each_cluster_its_own_name(backend, tmp_path):
    async def printed_by_members(folder, **options):
        line = f"{FRONT_END} {{link:{backend}}} {{run}} {{advertised}} {{name}}"
        async with target_of(line, folder, **options) as target:
            if target.has_links:
                await target.links.block("test", [target.links.peer("m2", BACKEND)])
                assert [await member.is_healthy(1) for member in target.members.values()] == [
                    True,
                    False,
                    True,
                ]
                await target.links.release("test")
                await target.members["m1"].kill()
                await target.members["m1"].restart()
                await target.wait_healthy(30)
            lines = {
                line for member in target.members.values() for line in member.log.read_text().splitlines()
            }
            advertised = {member.peer_url.removeprefix("http://") for member in target.members.values()}
        links, names, own, _ = map(set, zip(*map(str.split, lines), strict=True))
        assert (len(lines), len(names), own) == (3, 1, advertised)
        return links, names.pop()

    links, name = asyncio.run(printed_by_members(tmp_path / "linked"))
    direct, other_name = asyncio.run(printed_by_members(tmp_path / "direct", proxied=False))
    assert len(links - {backend}) == 3
    assert direct == {backend}
    assert name != other_name
    assert name.isalnum()


def run_phase(target, folder, faults, *options):
    """Each of the faults gets a phase on the member with the role `leader`. Returns their records."""
    phases = (
        f'[[phase]]\nquiet = 0.1\nfault = [{{name = "{name}", members = ["leader"], seconds = 0.8}}]\n'
        for name in faults
    )
    (folder / "plan.toml").write_text("".join(phases))
    options = [*options, "--duration=1", f"--plan={folder / 'plan.toml'}", f"--out={folder / 'run'}"]
    assert gauntlet(["run", f"--target={target}", *LIGHT, *options]) == 0
    return faults_of(RunDirectory(folder / "run"))


@pytest.mark.parametrize(
    "nodes", [pytest.param(1, marks=pytest.mark.integration), pytest.param(3, marks=pytest.mark.nightly)]
)
def test_every_fault_of_a_members_links_acts_on_its_link_to_the_backend(nodes, backend, tmp_path):
    faults = run_phase(f"{FRONT_END} {{link:{backend}}}", tmp_path, OF_A_BACKEND, f"--nodes={nodes}")
    assert [fault.name for fault in faults if fault.evidence.took_effect] == OF_A_BACKEND
    assert all(any(target.endswith(">backend") for target in fault.targets) for fault in faults)


@pytest.mark.integration
def test_faults_of_clients_are_proven_on_a_store_without_http(backend, tmp_path):
    names = ["client-cut", "client-mute", "client-latency", "client-reset"]
    faults = run_phase(f"{FRONT_END} {backend} grpc-only", tmp_path, names)
    assert [fault.name for fault in faults if fault.evidence.took_effect] == names


@pytest.mark.integration
def test_a_fault_of_clients_waits_for_a_member_that_is_just_down(backend, tmp_path):
    kill = '{name = "kill", members = ["m1"], seconds = 0.5}'
    cut = '{name = "client-cut", members = ["m1"], start = 0.2, seconds = 0.3}'
    (tmp_path / "plan.toml").write_text(f"[[phase]]\nquiet = 0.1\nfault = [{kill}, {cut}]\n")
    options = ["--duration=2", f"--plan={tmp_path / 'plan.toml'}", f"--out={tmp_path / 'run'}"]
    assert gauntlet(["run", f"--target={FRONT_END} {backend}", *LIGHT, *options]) == 0
    assert [fault.evidence.took_effect for fault in faults_of(RunDirectory(tmp_path / "run"))] == [True, True]


@pytest.mark.integration
@pytest.mark.needs("strace")
def test_a_loss_of_power_says_that_the_data_is_elsewhere(backend, tmp_path, capsys):
    (fault,) = run_phase(f"{FRONT_END} {{link:{backend}}} {{data}}", tmp_path, ["power"], "--nodes=1")
    assert fault.evidence.proof.startswith("its folder holds no data")
    printed = " ".join(capsys.readouterr().out.split())
    assert "survived kill -9" in printed
    assert "not tested a loss of power" in printed


@pytest.mark.integration
def test_a_run_leaves_out_what_its_members_turn_out_to_lack(backend, tmp_path, capsys):
    target = f"{FRONT_END} {{link:{backend}}} {{data}} {{cluster}} grpc-only"
    options = ["--faults=machine,peer", "--duration=2", f"--out={tmp_path / 'run'}"]
    assert gauntlet(["run", f"--target={target}", *LIGHT, *options, "--allow-missing-faults"]) == 0
    assert "no member has used the links between members" in "".join(capsys.readouterr())
    plan = RunDirectory(tmp_path / "run").read_plan()
    left_out = set(plan["left_out"].split(","))
    assert {"clock", "cut", "firewall"} <= left_out
    assert {"isolate", "latency", "crowd"}.isdisjoint(left_out)
    assert "power" in plan["schedule"]["refused"]
    assert f"--left-out {plan['left_out']}" in plan["command"]
    drawn = {fault["name"] for phase in plan["schedule"]["phases"] for fault in phase["faults"]}
    assert drawn.isdisjoint(plan["schedule"]["refused"])


@pytest.mark.integration
@pytest.mark.parametrize(
    ("first", "listen"),
    [
        ("member", "server = socket.create_server"),
        ("switchboard", "server = socket.create_server"),
        ("switchboard", "socket.socket().bind"),  # whose error does not name the port
    ],
)
def test_a_member_that_listens_where_it_advertises_is_told_what_to_change(
    first, listen, tmp_path, monkeypatch
):
    listens = (
        "import socket, sys, time; host, port = sys.argv[1].split(':');"
        f" {listen}((host, int(port))); time.sleep(60)"
    )
    target = target_of(
        f'command:{sys.executable} -c "{listens}" {{advertised}} {{port}} {{peer_port}}', tmp_path, nodes=2
    )
    start_members, start_switchboard = type(target)._start_members, type(target)._start_switchboard

    async def start_in_order(_target, advertised):
        if first == "member":
            await start_members(target)
            host, _, port = advertised["m1"].partition(":")
            await asyncio.to_thread(support.wait_until, lambda: accepts(host, int(port)), "m1 to listen")
        await start_switchboard(target, advertised)
        await start_members(target)

    monkeypatch.setattr(type(target), "_start_members", lambda _target: asyncio.sleep(0))
    monkeypatch.setattr(type(target), "_start_switchboard", start_in_order)

    async def start():
        async with target:
            pass

    with pytest.raises(TargetError, match=r"listens on the address that it advertises.*\{advertised\}"):
        asyncio.run(start())


def accepts(host, port):
    with socket.socket() as probe:
        return probe.connect_ex((host, port)) == 0
