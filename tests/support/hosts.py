"""A cluster as operators deploy it: hosts with sshd, and on each a member under runit, with mutual TLS.

Host n is a network namespace with the address 10.77.0.n and the member cpn. A bridge in one more namespace,
the operator's, joins them, and clients run there. The machine's own network is untouched and cannot reach any
of them, so all instances use the same addresses. Files and process ids are shared with the machine.
"""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from subprocess import DEVNULL, PIPE, STDOUT, CompletedProcess, Popen

import psutil
from gauntlet.harness.targets.local.member_programs import Reference

from support import DEADLINE, wait_until
from support.authority import Authority, Certificate
from support.namespaces import configure, inside, namespaces, pids
from support.needs import find_etcd, need

NEEDS = ("root", "ip", "nft", "sshd", "ssh", "ssh-keygen", "runsv", "sv")
GAUNTLET = (sys.executable, "-P", "-m", "gauntlet.harness")
MEMBERS = (1, 2, 3)
SPARE = 4
OPERATOR = 100  # numbered like a host, for `address`, `url`, `rules` and `processes`
CLIENT_PORT = 2379
PEER_PORT = 2380


def reference(mutant: str = "") -> list[str]:
    """The `program` for Gauntlet's own node."""
    return list(Reference(mutant).executable)


class Hosts:
    """A context manager, in which the three members serve. `program` takes etcd's flags, and is real etcd
    unless given. Every member gets `flags`. The member of the `spare` host waits for `start(4)`."""

    def __init__(
        self, folder: Path, program: Sequence[object] = (), flags: Sequence[str] = (), spare: bool = False
    ) -> None:
        for name in NEEDS:
            need(name)
        self.folder = folder.resolve()
        self.target = "endpoints:" + ",".join(map(self.url, MEMBERS))
        self._program = [str(word) for word in program or [need("etcd")]]
        self._flags = flags
        self._hosts = (*MEMBERS, SPARE) if spare else MEMBERS
        self._authority = Authority(self.folder / "pki")
        self._certificates = {
            n: self.certificate(f"cp{n}", [f"cp{n}", self.address(n), "localhost", "127.0.0.1"])
            for n in self._hosts
        }
        self.environment = {
            "ETCDCTL_CACERT": str(self._authority.cert),
            **self.certificate("client").environment,
            "PATH": os.pathsep.join([str(self.folder / "bin"), os.environ["PATH"], "/usr/sbin"]),
        }
        self.namespaces: dict[int, str] = {}
        self._children: list[Popen[str]] = []
        self._delay_lines: dict[int, Popen[str]] = {}

    def __enter__(self) -> Hosts:
        with ExitStack() as stack:
            stack.callback(self._reap)
            numbers = (OPERATOR, *self._hosts)
            self.namespaces = dict(zip(numbers, stack.enter_context(namespaces(len(numbers))), strict=True))
            self._connect()
            for n in self._hosts:
                self._supervise(n)
            for n in MEMBERS:
                self.start(n)
            self._set_up_ssh()
            self.wait_until_serving()
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_exception: object) -> None:
        self._stack.close()

    # Where things are.

    def address(self, n: int) -> str:
        return f"10.77.0.{n}"

    def url(self, n: int) -> str:
        return f"https://{self.address(n)}:{CLIENT_PORT}"

    def peer_url(self, n: int) -> str:
        return f"https://{self.address(n)}:{PEER_PORT}"

    def data(self, n: int) -> Path:
        return self._home(n) / "data"

    def log(self, n: int) -> Path:
        """What the member, its supervisor and sshd have printed."""
        return self._home(n) / "log"

    # Commands. Their output is text, with stderr in stdout. `env` adds to `environment`.

    def at(
        self,
        n: int,
        *command: object,
        cwd: Path | None = None,
        env: Mapping[str, str] | None = None,
        timeout: float = 5 * DEADLINE,
    ) -> CompletedProcess[str]:
        process = self._spawn(n, *command, cwd=cwd, env=env)
        output, _ = process.communicate(timeout=timeout)
        return CompletedProcess(process.args, process.returncode, output)

    def run(self, *command: object, **options) -> CompletedProcess[str]:
        """In the operator's namespace, with the options of `at`."""
        return self.at(OPERATOR, *command, **options)

    def gauntlet(self, *arguments: object, **options) -> CompletedProcess[str]:
        return self.run(*GAUNTLET, *arguments, **options)

    def start_gauntlet(self, *arguments: object, **options) -> Popen[str]:
        """Its output goes to a pipe, unless `stdout` is a file."""
        return self._spawn(OPERATOR, *GAUNTLET, *arguments, **options)

    def ctl(self, n: int, *arguments: object, **options) -> CompletedProcess[str]:
        """Calls member n with etcdctl, or with the slower `gauntlet ctl` where there is none."""
        etcd = find_etcd()
        etcdctl = etcd and etcd.with_name("etcdctl")
        program = [etcdctl] if etcdctl and etcdctl.is_file() else [*GAUNTLET, "ctl"]
        return self.run(*program, f"--endpoints={self.url(n)}", *arguments, **options)

    # What can be observed.

    def pid(self, n: int) -> int | None:
        """The member's, or None while it has no process."""
        with suppress(FileNotFoundError, ValueError):
            pid = int((self._service(n) / "supervise" / "pid").read_text())
            return pid if psutil.pid_exists(pid) else None
        return None

    def is_stopped(self, n: int) -> bool:
        """Whether a signal has paused the member."""
        pid = self.pid(n)
        with suppress(psutil.NoSuchProcess):
            return pid is not None and psutil.Process(pid).status() == psutil.STATUS_STOPPED
        return False

    def serves(self, n: int) -> bool:
        """Whether a linearizable read succeeds within seconds."""
        if not self._listens(n, CLIENT_PORT):
            return False
        return self.ctl(n, "get", "health", "--command-timeout=3s").returncode == 0

    def wait_until_serving(self, *hosts: int) -> None:
        """Waits for these members, or for the first three."""
        for n in hosts or MEMBERS:
            wait_until(lambda n=n: self.serves(n), f"cp{n} to serve; see {self.log(n)}")

    def leader(self) -> int:
        """Waits until a member claims to lead and serves."""
        leaders: list[int] = []

        def found() -> bool:
            leaders[:] = (n for n in self._hosts if self._claims_to_lead(n) and self.serves(n))
            return len(leaders) == 1

        wait_until(found, "a leader")
        return leaders[0]

    def rules(self, n: int) -> str:
        listed = self.at(n, need("nft"), "list", "ruleset")
        assert listed.returncode == 0, listed.stdout
        return listed.stdout

    def processes(self, n: int) -> list[psutil.Process]:
        found = []
        for pid in pids(self.namespaces[n]):
            with suppress(psutil.NoSuchProcess):
                found.append(psutil.Process(pid))
        return found

    # What can be changed.

    def stop(self, n: int) -> None:
        """Kills the member, which stays down until `start`."""
        self._tell_supervisor(n, "down")
        self._tell_supervisor(n, "kill")

        def stays_down() -> bool:
            status = subprocess.check_output([need("sv"), "status", self._service(n)], text=True)
            return status.startswith("down:") and "want up" not in status

        wait_until(stays_down, f"cp{n} to end")

    def start(self, n: int, *flags: str) -> None:
        """Starts the member, or restarts it, without waiting until it serves. `flags` override the others
        until the next `start`."""
        if self.pid(n) is not None:
            self.stop(n)
        command = shlex.join([*self._program, *self._member_flags(n), *self._flags, *flags])
        _write_script(self._service(n) / "run", f"exec {command}")
        self._tell_supervisor(n, "up")
        wait_until(lambda: self.pid(n), f"cp{n} to start; see {self.log(n)}")

    def certificate(self, name: str, hosts: Sequence[str] = (), days: float = 30) -> Certificate:
        """Issues one that the cluster trusts; see `Authority.issue`."""
        return self._authority.issue(name, hosts, days)

    def balancer(self, *hosts: int) -> str:
        """Starts a balancer over these members, or the first three, and returns a URL that their certificates
        cover. It also listens at `url(OPERATOR)`, which they do not."""
        self._start_script("balancer.py", CLIENT_PORT, *map(self.address, hosts or MEMBERS))
        return f"https://127.0.0.1:{CLIENT_PORT}"

    def delay(self, n: int, round_trip_ms: float) -> None:
        """Puts host n that far from the bridge, or back with 0. Between two hosts their delays add up.
        Connections survive the change."""
        operator = self.namespaces[OPERATOR]
        if line := self._delay_lines.pop(n, None):
            line.kill()
            line.wait()
            configure(operator, f"link set host{n} master lan", f"link delete wan{n}")
        if round_trip_ms:
            line = self._start_script("delay_line.py", round_trip_ms / 2, f"near{n}", f"far{n}")
            self._delay_lines[n] = line
            configure(
                operator,
                f"link add name wan{n} up type bridge",
                f"link set near{n} master lan up",
                f"link set far{n} master wan{n} up",
                f"link set host{n} master wan{n}",
            )

    def _home(self, n: int) -> Path:
        return self.folder / f"cp{n}"

    def _service(self, n: int) -> Path:
        return self._home(n) / "service"

    def _connect(self) -> None:
        operator = self.namespaces[OPERATOR]
        configure(
            operator,
            "link add name lan address 02:00:00:00:00:01 up type bridge",  # else it changes with the ports
            f"address add {self.address(OPERATOR)}/24 dev lan",
        )
        for n in self._hosts:
            configure(
                operator,
                f"link add name host{n} type veth peer name eth0 netns {self.namespaces[n]}",
                f"link set host{n} master lan up",
            )
            configure(self.namespaces[n], f"address add {self.address(n)}/24 dev eth0", "link set eth0 up")

    def _supervise(self, n: int) -> None:
        self._service(n).mkdir(parents=True)
        (self._service(n) / "down").touch()
        self._start_daemon(n, need("runsv"), self._service(n))
        wait_until((self._service(n) / "supervise" / "ok").exists, f"the supervisor of cp{n}")

    def _tell_supervisor(self, n: int, command: str) -> None:
        words = [need("sv"), command, self._service(n)]
        wait_until(lambda: subprocess.call(words, stdout=DEVNULL) == 0, f"the supervisor of cp{n}")

    def _member_flags(self, n: int) -> list[str]:
        own, authority = self._certificates[n], self._authority.cert
        cluster = self._hosts if n == SPARE else MEMBERS
        return [
            f"--name=cp{n}",
            f"--data-dir={self.data(n)}",
            f"--listen-client-urls={self.url(n)},https://127.0.0.1:{CLIENT_PORT}",
            f"--advertise-client-urls={self.url(n)}",
            f"--listen-peer-urls={self.peer_url(n)}",
            f"--initial-advertise-peer-urls={self.peer_url(n)}",
            "--initial-cluster=" + ",".join(f"cp{peer}={self.peer_url(peer)}" for peer in cluster),
            f"--initial-cluster-state={'existing' if n == SPARE else 'new'}",
            *own.server_flags,
            f"--trusted-ca-file={authority}",
            "--client-cert-auth",
            f"--peer-cert-file={own.cert}",
            f"--peer-key-file={own.key}",
            f"--peer-trusted-ca-file={authority}",
            "--peer-client-cert-auth",
        ]

    def _set_up_ssh(self) -> None:
        identity, known_hosts = self.folder / "identity", self.folder / "known_hosts"
        public_key = _generate_ssh_key(identity)
        with known_hosts.open("w") as known:
            for n in self._hosts:
                host_key = self._home(n) / "host_key"
                known.write(f"{self.address(n)} {_generate_ssh_key(host_key).read_text()}")
                self._start_sshd(n, host_key, public_key)
        options = _ssh_options(
            IdentityFile=f'"{identity}"',
            IdentitiesOnly="yes",
            IdentityAgent="none",
            UserKnownHostsFile=f'"{known_hosts}"',
            GlobalKnownHostsFile="none",
            BatchMode="yes",
            KexAlgorithms="curve25519-sha256",  # the default takes far more CPU
        )
        ssh = shlex.join([str(need("ssh")), "-F", "none", *options])
        (self.folder / "bin").mkdir()
        _write_script(self.folder / "bin" / "ssh", f'exec {ssh} "$@"')
        for n in self._hosts:
            wait_until(lambda n=n: self._listens(n, 22), f"sshd; see {self.log(n)}")

    def _start_sshd(self, n: int, host_key: Path, authorized_keys: Path) -> None:
        options = _ssh_options(
            ListenAddress=self.address(n),
            AuthorizedKeysFile=f'"{authorized_keys}"',
            AuthenticationMethods="publickey",
            StrictModes="no",  # the folder may be below one that everybody can write to
            PermitUserRC="no",
            SetEnv=f'"HOME={self._home(n)}"',
            PidFile="none",
        )
        # sshd requires /run/sshd. The mount is private, as `ip netns exec` makes a mount namespace too.
        private_run = ("sh", "-c", 'mount -n -t tmpfs run /run && mkdir /run/sshd && exec "$@"', "sh")
        self._start_daemon(n, *private_run, need("sshd"), "-De", "-f", os.devnull, "-h", host_key, *options)

    def _listens(self, n: int, port: int) -> bool:
        return bool(self.at(n, "ss", "--no-header", "--listening", "--tcp", f"sport = :{port}").stdout)

    def _claims_to_lead(self, n: int) -> bool:
        if self.is_stopped(n) or not self._listens(n, CLIENT_PORT):
            return False
        result = self.ctl(n, "endpoint", "status", "--write-out=json", "--command-timeout=3s")
        if result.returncode != 0:
            return False
        status = json.loads(result.stdout.splitlines()[-1])[0]["Status"]
        return status.get("leader") == status["header"]["member_id"]

    def _start_daemon(self, n: int, *command: object) -> None:
        with self.log(n).open("a") as log:
            self._spawn(n, *command, stdout=log)

    def _start_script(self, name: str, *arguments: object) -> Popen[str]:
        process = self._spawn(OPERATOR, sys.executable, "-I", Path(__file__).with_name(name), *arguments)
        line = process.stdout.readline()
        assert line == "ready\n", line + process.stdout.read()
        return process

    def _spawn(self, n: int, *command: object, cwd=None, env=None, stdout=PIPE) -> Popen[str]:
        inherited = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("ETCD_", "ETCDCTL_")) and not name.lower().endswith("_proxy")
        }
        process = Popen(
            inside(self.namespaces[n], *command),
            cwd=cwd or self.folder,
            env={**inherited, **self.environment, **(env or {})},
            stdin=DEVNULL,
            stdout=stdout,
            stderr=STDOUT,
            text=True,
        )
        self._children.append(process)
        return process

    def _reap(self) -> None:
        for process in self._children:
            with process:
                process.kill()  # one that had not yet entered its namespace


def _write_script(file: Path, line: str) -> None:
    draft = file.with_suffix(".new")
    draft.write_text(f"#!/bin/sh\n{line}\n")
    draft.chmod(0o755)
    draft.replace(file)


def _generate_ssh_key(file: Path) -> Path:
    """Returns the file of the public key."""
    subprocess.run([need("ssh-keygen"), "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", file], check=True)
    return file.with_suffix(".pub")


def _ssh_options(**options: str) -> list[str]:
    return [f"-o{name}={value}" for name, value in options.items()]
