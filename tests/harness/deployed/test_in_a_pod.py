"""What a pod brings: nothing to write to, a user without a home, and members behind a tunnel."""

import os
import subprocess

import pytest
from gauntlet.harness.cli import main
from gauntlet.harness.transport.load_credentials import NOT_VERIFIED, SKIP_VERIFY, verifies_members
from support import DEADLINE, etcdctl, free_ports, wait_until
from support.authority import Authority
from support.hosts import GAUNTLET
from support.needs import need
from support.read_only import as_in_a_pod

LIGHT = ("--workload=register", "--rate=100", "--clients=4", "--duration=3", "--seed=1")
PLAN = """
[[phase]]
[[phase.fault]]
name = "mark"
seconds = 0.2
do = "touch out/{name}"
undo = "mv out/{name} out/{name}.undone"
proves = "test -e out/{name}"
"""


@pytest.fixture(scope="module")
def member(tmp_path_factory):
    """The variables of a client of a member whose certificate has only the name of its pod."""
    folder, (port, peer_port) = tmp_path_factory.mktemp("member"), free_ports(2)
    authority, url = Authority(folder / "pki"), f"https://127.0.0.1:{port}"
    flags = [
        *(
            "--name=etcd-0",
            f"--data-dir={folder / 'data'}",
            f"--listen-peer-urls=http://127.0.0.1:{peer_port}",
        ),
        *(f"--listen-client-urls={url}", f"--advertise-client-urls={url}", "--client-cert-auth"),
        *authority.issue("server", ["etcd-0.etcd.default.svc"]).server_flags,
        f"--trusted-ca-file={authority.cert}",
    ]
    variables = {
        "ETCDCTL_ENDPOINTS": url,
        "ETCDCTL_CACERT": str(authority.cert),
        SKIP_VERIFY: "true",
        **authority.issue("client").environment,
    }
    with subprocess.Popen([need("etcd"), *flags], stderr=subprocess.DEVNULL) as etcd:
        try:
            wait_until(lambda: run(etcdctl(), "get", "key", **variables).returncode == 0, "the member")
            yield variables
        finally:
            etcd.kill()


def run(*command, cwd=None, **variables):
    done = subprocess.run(
        command,
        cwd=cwd,
        env=os.environ | variables,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=3 * DEADLINE,
        check=False,
    )
    print(done.stdout)
    return done


def target(member):
    return f"--target=endpoints:{member['ETCDCTL_ENDPOINTS']}"


@pytest.mark.parametrize(("value", "verifies"), [("true", False), ("1", False), ("false", True), ("", True)])
def test_the_variable_is_read_as_go_reads_it(value, verifies):
    assert verifies_members({SKIP_VERIFY: value}) == verifies


@pytest.mark.integration
def test_a_certificate_for_another_name_is_refused_with_the_remedy(member):
    done = run(*GAUNTLET, "examine", **member | {SKIP_VERIFY: "false"})
    assert done.returncode == 3
    assert f"set {SKIP_VERIFY}=true" in done.stdout


@pytest.mark.integration
@pytest.mark.parametrize("command", ["examine", "cleanup"])
def test_nothing_has_to_be_writable(member, command, tmp_path):
    words = as_in_a_pod(*GAUNTLET, command, target(member))
    done = run(*words, cwd=tmp_path, **member | {"ETCDCTL_CACERT": ""})
    assert done.returncode == 0
    assert done.stdout.count(NOT_VERIFIED) == 1


@pytest.mark.integration
def test_a_run_writes_only_to_its_directory(member, tmp_path):
    (tmp_path / "plan.toml").write_text(PLAN)
    (out := tmp_path / "out").mkdir()
    words = (*GAUNTLET, "run", target(member), *LIGHT, "--plan=plan.toml", "--out=out/run")
    done = run(*as_in_a_pod(*words, writable=out), cwd=tmp_path, **member)
    assert done.returncode == 0
    assert NOT_VERIFIED in done.stdout
    assert sorted(path.name for path in out.iterdir()) == ["etcd-0.undone", "run"]


@pytest.mark.nightly
@pytest.mark.parametrize("name", sorted({*main.commands} - {"ui"}))  # which serves until it is stopped
def test_every_command_works_or_says_what_it_cannot_write(name, tmp_path):
    done = run(*as_in_a_pod(*GAUNTLET, name), cwd=tmp_path)
    assert done.returncode in (0, 3)
    assert "Traceback" not in done.stdout
    assert "internal error" not in done.stdout


@pytest.mark.nightly
@pytest.mark.parametrize(
    "words",
    [
        ("run", *LIGHT, "--faults=client-cut"),
        ("run", "--faults=none", "--disposable", "--", "etcdctl", "put", "key", "value"),
        ("conformance", "--area=kv,http"),
        ("bench", "--load=put", "--in-flight=1", "--rates=none", "--rounds=1"),
    ],
    ids=["run", "service", "conformance", "bench"],
)
def test_commands_go_through_a_tunnel(member, words, tmp_path):
    path = f"{etcdctl().parent}:{os.environ['PATH']}"
    done = run(*GAUNTLET, words[0], target(member), *words[1:], cwd=tmp_path, PATH=path, **member)
    assert done.returncode == 0
    assert NOT_VERIFIED in done.stdout


@pytest.mark.nightly
def test_a_snapshot_goes_through_a_tunnel(member, tmp_path):
    endpoints = f"--endpoints={member['ETCDCTL_ENDPOINTS']}"
    assert run(*GAUNTLET, "utl", "snapshot", "save", tmp_path / "db", endpoints, **member).returncode == 0
    assert (tmp_path / "db").stat().st_size > 0
