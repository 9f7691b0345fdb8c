"""Every command and sample of README.md and CONTRIBUTING.md, run in order in a fresh clone, as by a newcomer.

A fenced block says what it is: `sh` is run line by line, `python` is run, `toml` are settings that pytest
or a run takes, `text` is what was printed. Commands in the running text count too. What is run in another
way here, or not at all, stands in INSTEAD with the reason; whatever else is written into these files is run
as it is.
"""

from __future__ import annotations

import configparser
import os
import re
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import support

TOP = Path(__file__).resolve().parents[2]
DOCUMENTS = ["README.md", "CONTRIBUTING.md"]
PROGRAMS = ("etcdctl", "gauntlet", "gauntlet-etcd", "git", "pip", "pre-commit", "pytest", "python", "tox")
SECONDS = 900.0  # for one command; nothing takes so long
PIECE = re.compile(r"^```(?P<kind>\w*)\n(?P<block>.*?)^```$|`(?P<inline>[^`\n]+)`", re.MULTILINE | re.DOTALL)

SAMPLE = "test_sample.py"
NEEDS_GO = "builds with Go, for minutes"
NEEDS_ETCD = "needs a real etcd; tox -e upstream"
NEWEST = "$(ls -d gauntlet-runs/*/ | tail -n 1)"  # a run that was tried again has left one more

# What is run in place of a command (nothing, if empty), and why.
INSTEAD: dict[str, tuple[str, str]] = {
    "pip install tox && tox": ("pip install --quiet tox && tox list", "tox runs this test"),
    "tox": ("", "tox runs this test"),
    "tox -e upstream": ("", NEEDS_ETCD),
    "tox -e mutants": ("", "many minutes"),
    "tox -e kills": ("", "many minutes"),
    "pytest tests/reference": ("pytest -q tests/reference/formats", "tox runs the rest"),
    "gauntlet run --mutant stale-reads --workload register --faults isolate,pause --clients 12": (
        "",
        "tests/mutants runs it",
    ),
    "gauntlet tools install etcd@3.6.14": ("", NEEDS_GO),
    "gauntlet tools install etcd@3.7.4": ("", NEEDS_GO),
    "gauntlet tools install toxiproxy": ("", NEEDS_GO),
    "gauntlet recheck DIR": (f"gauntlet recheck {NEWEST}", "DIR is any run"),
    "gauntlet run --workload visits:Visits": (
        f"gauntlet run --workload {SAMPLE.removesuffix('.py')}:Visits --faults none --duration 5",
        "the sample has another name here",
    ),
    "gauntlet run --check sizes:Sizes": (
        f"gauntlet run --check {SAMPLE.removesuffix('.py')}:Sizes --workload kv --faults none --duration 5",
        "the sample has another name here",
    ),
    "gauntlet check DIR --model sizes:Sizes": ("", "tests/checkers/test_own_check.py runs it"),
    "pytest --gauntlet-target etcd:/path/to/etcd --gauntlet-seed 7": (
        f"pytest --gauntlet-target reference --gauntlet-seed 7 {SAMPLE}",
        "there may be no etcd",
    ),
    "pytest --pyargs gauntlet.workloads.suites --gauntlet-target reference": (
        "",
        "tests/docs/test_ci.py runs it",
    ),
    "gauntlet conformance --target reference --against etcd:3.7.4": ("", NEEDS_ETCD),
    "gauntlet utl snapshot save backup.db --endpoints 127.0.0.1:2379": ("", NEEDS_ETCD),
    "gauntlet utl snapshot status backup.db -w table": ("", NEEDS_ETCD),
    "gauntlet hunt --target etcd:3.7.4 --for 30m": ("", NEEDS_ETCD),
    "gauntlet check FILE --model NAME": (
        f"gauntlet check {NEWEST}/history.jsonl --model etcd",
        "FILE and NAME are any",
    ),
    "gauntlet simulate --seeds 1000": ("gauntlet simulate --seeds 4", "minutes"),
    "pip install ./checkers/native": ("", "needs cargo; tox -e native"),
    "gauntlet bench --target reference --target etcd:3.7.4": (
        "gauntlet bench --rounds 1 --seconds 0.2 --load put --in-flight 10 --rates none",
        NEEDS_ETCD,
    ),
}


def pieces(document: str) -> Iterator[tuple[str, str]]:
    """Kind and text of each block and command, in order; a command that comes again is left out."""
    seen = set()
    for found in PIECE.finditer((TOP / document).read_text(encoding="utf-8")):
        kind, text = found["kind"], found["block"]
        if found["inline"] is not None:
            words = found["inline"].split()
            if (len(words) < 2 and words != ["tox"]) or words[0] not in PROGRAMS:
                continue
            kind, text = "sh", found["inline"]
        for part in text.splitlines() if kind == "sh" else [text]:
            command = part.partition("  #")[0].strip() if kind == "sh" else part
            if command and command not in seen:
                seen.add(command)
                yield kind, command


class Newcomer:
    """A shell in a fresh clone whose environment lasts from one command to the next, with a bare Python."""

    def __init__(self, folder: Path) -> None:
        self.clone = folder / "clone"
        subprocess.run(["git", "clone", "--quiet", str(TOP), str(self.clone)], check=True)
        self._kept = folder / "environment"
        self._servers: list[subprocess.Popen[bytes]] = []
        self._port, peer_port = support.free_ports(2)
        client, peer = f"http://127.0.0.1:{self._port}", f"http://127.0.0.1:{peer_port}"
        etcd = support.find_etcd()
        self._environment = {
            **{name: value for name, value in os.environ.items() if not name.startswith(("PYTEST", "TOX"))},
            # Members started by hand keep off etcd's own ports, which may be taken.
            "ETCD_LISTEN_CLIENT_URLS": client,
            "ETCD_ADVERTISE_CLIENT_URLS": client,
            "ETCD_LISTEN_PEER_URLS": peer,
            "ETCD_INITIAL_ADVERTISE_PEER_URLS": peer,
            "ETCD_INITIAL_CLUSTER": f"m1={peer}",
            "ETCDCTL_ENDPOINTS": client,
            "PIP_NO_COMPILE": "1",  # most of what is installed is never imported here
        }
        if etcd is not None:
            self._environment["PATH"] += f":{etcd.parent}"

    def has(self, program: str) -> bool:
        return shutil.which(program, path=self._environment["PATH"]) is not None

    def run(self, command: str) -> str:
        """What it prints. Short runs on a slow machine may prove nothing, and are tried again."""
        for _ in range(4):
            status, output = self._run(command)
            if status == 0 or "proves nothing" not in output:
                break
        assert status == 0, f"{command!r} ended with {status}"
        return output

    def _run(self, command: str) -> tuple[int, str]:
        print(f"$ {command}", flush=True)
        script = f"{command}\nstatus=$?\nenv -0 > '{self._kept}'\nexit $status"
        done = subprocess.run(
            ["bash", "-c", script],
            cwd=self.clone,
            env=self._environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=SECONDS,
            check=False,
        )
        print(done.stdout, flush=True)
        kept = self._kept.read_text(encoding="utf-8").rstrip("\0").split("\0")
        self._environment = dict(entry.split("=", 1) for entry in kept)
        return done.returncode, done.stdout

    def serve(self, command: str) -> None:
        """Starts a program that runs until it is told to stop, and waits until it listens."""
        print(f"$ {command} &", flush=True)
        with (self.clone / "server.log").open("wb") as log:
            self._servers.append(
                subprocess.Popen(
                    ["bash", "-c", f"exec {command}"],
                    cwd=self.clone,
                    env=self._environment,
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                )
            )
        support.wait_until(self._served, f"{command} to listen")

    def _served(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self._port)) == 0

    def close(self) -> None:
        for server in self._servers:
            server.terminate()
            server.wait(30)


@pytest.fixture
def newcomer(tmp_path: Path) -> Iterator[Newcomer]:
    if shutil.which("git") is None or not (TOP / ".git").exists():
        pytest.skip("this is not a clone")
    found = Newcomer(tmp_path)
    yield found
    found.close()


@pytest.mark.chaos
@pytest.mark.parametrize("document", DOCUMENTS)
def test_everything_works_in_a_fresh_clone(document: str, newcomer: Newcomer) -> None:
    if document == "README.md":  # CONTRIBUTING makes an environment of its own
        newcomer.run(f"{sys.executable} -m venv --upgrade-deps ../bare && . ../bare/bin/activate")
        newcomer.run("pip install --quiet pytest")
    printed = ""
    for kind, text in pieces(document):
        command, why = INSTEAD.get(text, (text, ""))
        if why:
            print(f"# {text}: {why}")
        if kind == "text":
            shown = {line.split()[0] for line in text.splitlines()}
            assert shown <= {line.split()[0] for line in printed.splitlines() if line.strip()}
        elif kind == "python":
            (newcomer.clone / SAMPLE).write_text(text, encoding="utf-8")
            printed = newcomer.run(f"python {SAMPLE}")
        elif kind == "toml":
            own = newcomer.clone / "own"
            own.mkdir(exist_ok=True)
            (own / "pyproject.toml").write_text(text, encoding="utf-8")
            if "[tool.pytest" in text:
                newcomer.run(f"cp {SAMPLE} own && pytest --strict-config --collect-only own")
            else:
                newcomer.run("(cd own && gauntlet run --target reference --duration 4)")
        elif command.startswith("gauntlet-etcd "):
            newcomer.serve(command)
        elif command.startswith("etcdctl ") and not newcomer.has("etcdctl"):
            print(f"# {command}: there is no etcdctl")
        elif command:
            printed += newcomer.run(command)


def test_every_block_says_what_it_is() -> None:
    found = {(document, kind) for document in DOCUMENTS for kind, _ in pieces(document)}
    assert {kind for _, kind in found} <= {"sh", "python", "toml", "text"}, found


def test_no_exception_outlives_its_command() -> None:
    commands = {text for document in DOCUMENTS for _, text in pieces(document)}
    assert INSTEAD.keys() <= commands


def test_every_environment_named_exists() -> None:
    known = configparser.ConfigParser()
    known.read(TOP / "tox.ini")
    for path in (*TOP.glob("*.md"), *TOP.glob("docs/*.md")):
        named = re.findall(r"\btox -e ([\w,-]+)", path.read_text(encoding="utf-8"))
        missing = {
            name for names in named for name in names.split(",") if not known.has_section(f"testenv:{name}")
        }
        assert not missing, f"{path.name} names {missing}"


def test_nothing_is_tracked_that_is_ignored() -> None:
    listed = subprocess.run(
        ["git", "ls-files", "-ci", "--exclude-standard"], cwd=TOP, capture_output=True, text=True, check=False
    )
    if listed.returncode != 0:
        pytest.skip(f"this is not a clone: {listed.stderr.strip()}")
    assert listed.stdout == ""
