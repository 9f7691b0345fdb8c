"""Every entry point is given secrets, and none of them comes out; nor does a token that was issued."""

import base64
import gzip
import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from gauntlet.harness.targets.local.certificates import Certificates
from support import DEADLINE, wait_until
from support.bystander import Bystander

pytestmark = pytest.mark.integration

PASSWORD, OF_A_STORE, OF_A_COMMAND = "planted-login-7Qx", "planted-store-9Zk", "planted-command-4Wv"
TOKEN = re.compile(rb"(?<![A-Za-z])[A-Za-z]{16}\.[0-9]+|eyJ[\w-]+\.eyJ")
LOAD = "--workload register --clients 2 --rate 50 --duration 1"
# Logs in, and prints all that it knows.
APPLICATION = """
import asyncio, os, sys
from pathlib import Path
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.transport.load_credentials import Credentials

async def main():
    login = Credentials.read()
    async with EtcdClient(os.environ["ETCDCTL_ENDPOINTS"], tls=login.tls, timeout=60) as client:
        print("got", (await client.authenticate(login.user, login.password)).token, "for", login.password)
        await client.put(b"/service", b"1")
    print(sys.argv[-1], os.environ, Path(os.environ["ETCDCTL_KEY"]).read_text())
    sys.exit(1)

asyncio.run(main())
"""
TEST = """
import pytest

@pytest.mark.gauntlet(workload="register", faults="none", clients=2, rate=50, duration=1, **SETTINGS)
def test_it(gauntlet_run):
    assert not gauntlet_run, gauntlet_run.describe()
"""


class Project:
    def __init__(self, folder, variables=None, secrets=()):
        self.folder, self.secrets = folder, [PASSWORD, OF_A_STORE, OF_A_COMMAND, *secrets]
        programs = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        self._variables = {**os.environ, "PATH": programs, **(variables or {})}
        self.terminal = folder / "terminal.txt"
        folder.mkdir()

    def start(self, command):
        with self.terminal.open("ab") as output:
            return subprocess.Popen(
                f"exec {command}",
                shell=True,
                cwd=self.folder,
                env=self._variables,
                stdout=output,
                stderr=output,
            )

    def run(self, command, *codes):
        assert self.start(command).wait(3 * DEADLINE) in (codes or (0, 2)), self.terminal.read_text()

    def up(self, options):
        child = self.start(f"gauntlet up {options} --faults none --out up")
        wait_until(lambda: "export" in self.terminal.read_text() or child.poll() is not None, "the cluster")
        child.send_signal(signal.SIGINT)
        assert child.wait(DEADLINE) in (0, 2), self.terminal.read_text()

    def application(self, options):
        (script := self.folder.parent / "application.py").write_text(APPLICATION)
        self.run(
            f"gauntlet run {options} --faults none --out app -- python {script} --token {OF_A_COMMAND}", 4
        )
        assert "got ****" in (self.folder / "app/application/app1.log").read_text()

    def pytest(self, **settings):
        (test := self.folder.parent / "test_it.py").write_text(f"SETTINGS = {settings!r}\n{TEST}")
        options = f"--gauntlet-out {self.folder}/tests --junitxml junit.xml -o junit_logging=all"
        self.run(f"pytest -p no:cacheprovider {test} {options}", 1)
        assert "gauntlet_command" in (self.folder / "junit.xml").read_text()

    def assert_no_secret(self):
        """A throwaway cluster's data and certificates may stay with it."""
        secrets = [each.encode() for each in self.secrets]
        secrets += [base64.b64encode(each[skip : skip + 12]) for each in secrets for skip in range(3)]
        found, logins = [], 0
        for path in filter(Path.is_file, self.folder.rglob("*")):
            if not re.search(r"/members/(tls|m\d\.data)/", str(path)):
                content = gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes()
                found += [(path, each) for each in secrets if each in content]
                found += [(path, each) for each in TOKEN.findall(content)]
                found += [
                    (path, each) for each in re.findall(rb"PRIVATE KEY-----\s+(?:\S+ )?[\w+/]{40}", content)
                ]
                logins += content.count(b'"token":"redacted ')
        assert not found
        assert logins


OWN = f"--nodes 1 --tls --auth --env STORE_PASSWORD={OF_A_STORE}"
JWT = "--flag=--auth-token=jwt,sign-method=HS256,priv-key=/proc/sys/kernel/ostype"


@pytest.fixture
def own(tmp_path):
    yield (project := Project(tmp_path / "project"))
    project.assert_no_secret()


def test_a_run_with_tls_and_auth_and_what_reads_it(own):
    own.run(f"gauntlet run {OWN} {JWT} {LOAD} --duration 2 --epoch 1 --faults none --json --out runs/long")
    own.run(f"gauntlet simulate --seed 1 --auth -w auth --faults kill --env A_TOKEN={OF_A_STORE} --out runs")
    (simulated,) = own.folder.glob("runs/*auth-1")
    for command in ("recheck -v runs/long", "report runs/long", "runs runs --json", f"replay {simulated}"):
        own.run(f"gauntlet {command}")
    own.run(f"gauntlet check {simulated} --json --html check.html")


def test_an_application_and_a_standing_cluster_with_tls_and_auth(own):
    own.application(OWN)
    own.up(OWN)


def test_a_hunt_and_pytest_with_tls_and_auth(own):
    own.run(f"gauntlet hunt {OWN} {LOAD} --faults none --for 1s --first 1 --jobs 1 --json --out hunt")
    own.pytest(nodes=1, tls=True, auth=True, env=[f"STORE_PASSWORD={OF_A_STORE}"])


def test_a_store_whose_command_has_a_password(own):
    """It prints its arguments, and the password by itself."""
    (store := own.folder.parent / "store").write_text(
        f'#!/bin/sh\necho "$1" "is {OF_A_STORE}"; shift; exec gauntlet-etcd "$@"\n'
    )
    store.chmod(0o755)
    target = f"--target 'command:{store} postgres://kine:{OF_A_STORE}@db/kine {{flags}}'"
    own.run(f"gauntlet run {target} --nodes 1 --auth {LOAD} --faults none --out run")
    own.run(f"gauntlet run {target} --nodes 1 --flag=--no-such-flag --keep-data --out failed", 3)
    own.run(f"gauntlet conformance {target} --case 'kv.put_*' --json c.json --html c.html", 0)
    sizes = "--load put --in-flight 1 --rates none --rounds 1 --seconds 0.1"
    own.run(f"gauntlet bench {target} {sizes} --save b.json --html b.html --markdown b.md", 0)
    own.run("gauntlet bench --show b.json --baseline b.json", 0)


def test_other_spellings_go_and_the_repeat_command_survives_unrelated_passwords(tmp_path):
    unrelated = {
        "A_PASSWORD": "postgres",
        "B_PASSWORD": "gauntlet",
        "C_TOKEN": "register",
        "D_PASS": "271828",
    }
    project = Project(tmp_path / "project", {**unrelated, "E_SECRET": "swordfish"}, ["swordfish"])
    options = "--nodes 1 --auth --faults none --seed 271828"
    spellings = f"-etcd.password {OF_A_COMMAND} nats://{OF_A_STORE}@host 'Authorization: Token {PASSWORD}'"
    command = f"""sh -c 'echo "$@" $2 $E_SECRET; gauntlet ctl put a 1' sh {spellings} swordfish"""
    project.run(f"gauntlet run {options} --out postgres/gauntlet -- {command}")
    assert "postgres/gauntlet" in project.terminal.read_text()
    assert "-etcd.password ****" in (project.folder / "postgres/gauntlet/application/app1.log").read_text()

    project.run(f"gauntlet simulate {options} {LOAD} --env DB=postgres://db/gauntlet --out first")
    repeat = re.findall(r"repeat with +(.*)", project.terminal.read_text())[-1]
    assert "REDACTED" not in repeat
    project.run(repeat)
    project.assert_no_secret()


@pytest.fixture
def external(tmp_path):
    """A project with its `target`: a cluster that wants a certificate and a password."""
    with Bystander("reference", tmp_path / "cluster", auth=True, tls=True) as cluster:
        cluster.call("Auth/UserAdd", name="tester", password=PASSWORD)
        cluster.call("Auth/UserGrantRole", user="tester", role="root")
        files = Certificates.within(tmp_path / "cluster/tls")
        variables = {"CACERT": files.authority, "CERT": files.certificate, "KEY": files.key}
        variables |= {"USER": "tester", "PASSWORD": PASSWORD}
        variables = {f"ETCDCTL_{name}": str(value) for name, value in variables.items()}
        project = Project(tmp_path / "project", variables, files.key.read_text().splitlines()[1:2])
        project.target = cluster.target
        yield project
    project.assert_no_secret()


def test_confined_entry_points_on_endpoints(external, tmp_path):
    target = f"--target {external.target}"
    (plan := tmp_path / "faults.toml").write_text(
        f"[[phase]]\nquiet = 0\n[[phase.fault]]\nname = 'mine'\nseconds = 0.1\n"
        "undo = 'true'\nproves = 'false'\n"
        f"do = 'echo --user root:{OF_A_COMMAND} $ETCDCTL_PASSWORD'\n"
    )
    external.run(f"gauntlet run {target} {LOAD} --plan {plan} --json --out run")
    assert "****" in (external.folder / "run/members/commands.log").read_text()
    external.run(f"gauntlet hunt {target} {LOAD} --faults none --for 1s --first 1 --jobs 1 --out hunt")
    external.run(f"gauntlet conformance {target} --case 'kv.put_*' --json c.json --html c.html", 0)
    external.run(f"gauntlet cleanup {target}", 0)
    sizes = "--keys 5 --in-flight 1 --rates none --rounds 1 --seconds 0.1"
    external.run(f"gauntlet bench {target} --load put --beside watchers {sizes} --save b.json", 0)
    external.run(f"gauntlet run --target endpoints:https://tester:{OF_A_STORE}@127.0.0.1:1", 3)
    external.pytest(target=external.target)


def test_an_application_and_a_standing_cluster_on_endpoints(external):
    external.application(options := f"--target {external.target} --disposable")
    external.up(options)
