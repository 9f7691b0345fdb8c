"""Every command and sample of the README, CONTRIBUTING, the tutorial and the how-to pages, run in order.

Each page gets one shell. The README, CONTRIBUTING and the tutorial begin in a fresh clone and install it;
how-to pages begin in an empty folder, with that installation. How a page is read:

- A block with `title="NAME"` is saved as that file.
- `sh` is run command by command. Each must succeed, or end as its comment `# exit code N` says.
- `python` without a title is run; `toml` without one are settings that pytest or a run must take.
- `text` is what the commands before it printed (see `is_printed`).
- `<!-- slow -->` on the line before a block leaves it to `tox -e nightly`, which runs the whole page.
- Commands in the running text count too. What is run in another way, or not at all, stands in INSTEAD.
- Every port of 127.0.0.1 is replaced by a free one.
"""

from __future__ import annotations

import configparser
import os
import re
import runpy
import select
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest
import support
from support.needs import need
from support.tiers import retried

TOP = Path(__file__).resolve().parents[2]
GUIDES = (
    "test/*-*",
    "extend/*",
    "start/read-a-result",
    "search/soak-a-cluster",
    "node/run-the-node",
    "reference/benchmarks",
)
# This page shows the unedited output of real etcd. What follows these labels depends on timing.
UNEDITED, TIMED_ROWS = "docs/start/read-a-result.md", ("survived ", "downtime ", "held ")
HOW_TO = sorted(str(path.relative_to(TOP)) for each in GUIDES for path in TOP.glob(f"docs/{each}.md"))
DOCUMENTS = ["README.md", "CONTRIBUTING.md", "docs/start/tutorial.md", *HOW_TO]
AFTER_README = [
    "docs/reference/runs.md",
    "docs/test/histories.md",
]  # in its shell: they need its clone and its run
# where INSTEAD applies
WITH_EXCEPTIONS = ["README.md", "CONTRIBUTING.md", "docs/test/test-an-etcd-patch.md", *AFTER_README]
PROGRAMS = ("etcdctl", "gauntlet", "gauntlet-etcd", "git", "pip", "pre-commit", "pytest", "python", "tox")
SECONDS = 900.0  # for one command; nothing takes so long
PIECE = re.compile(
    r'(?P<slow>^<!-- slow -->\n)?^```(?P<kind>\w*)(?: title="(?P<title>[^"]+)")?\n(?P<block>.*?)^```$'
    r"|`(?P<inline>[^`\n]+)`",
    re.MULTILINE | re.DOTALL,
)
# In the running text these are names of commands, which must exist.
NAMED = re.compile(r"gauntlet (run|simulate|hunt|bench|conformance|examine|check|recheck|ctl|utl|init)")
# What a member that names no ports would take, so that they are replaced like any other.
DEFAULT_PORTS = (
    " --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379"
    " --listen-peer-urls http://127.0.0.1:2380"
)

VENV = "python3 -m venv .venv && . .venv/bin/activate"
SAMPLE = "test_sample.py"
NEEDS_GO = "builds with Go, for minutes"
NEWEST = "$(ls -d gauntlet-runs/*/ | tail -n 1)"  # a run that was tried again has left one more

# What is run in place of a command (nothing, if empty), and why.
INSTEAD: dict[str, tuple[str, str]] = {
    f"{VENV} && pip install tox && tox": (
        "pip install --quiet tox && tox list",
        "CI runs it before this test",
    ),
    "tox": ("", "CI runs it before this test"),
    "tox -e integration": ("", "it has this test"),
    "tox -e nightly": ("", "more than an hour"),
    "tox -e nightly -- 3 7-9": ("python scripts/nightly.py --list 3 7-9", "shards of the same"),
    "python scripts/compare_digests.py main": ("python scripts/compare_digests.py --help", "it has tests"),
    "tox -e docs": ("", "CI runs it"),
    "pip install /path/to/gauntlet pytest": ("pip install --quiet $PWD pytest", "the path is any clone"),
    **{
        command: (f"{command} --help", "needs a checkout of etcd; tox -e nightly")
        for command in (
            "gauntlet conformance --target etcd:./etcd --since main --for 10m",
            "gauntlet hunt --target simulated:etcd:./etcd --since main --for 1h --fail-fast --out hunt",
            "gauntlet replay hunt/runs/NAME --dump-at 3.25s",
            "gauntlet bisect hunt/findings/NAME --checkout ./etcd",
        )
    },
    "pytest --tier unit tests/reference": (
        "pytest -q tests/reference/formats/test_formats_wal.py",
        "tox runs the rest",
    ),
    "gauntlet tools install etcd@3.7.4": ("", NEEDS_GO),
    "gauntlet tools install toxiproxy": ("", NEEDS_GO),
    "gauntlet bench --target reference --target etcd:3.7.4": (
        "gauntlet bench --target reference --load put --in-flight 1 --rates none --rounds 1",
        f"{NEEDS_GO}; tox -e nightly runs the README's benchmark",
    ),
    "gauntlet recheck DIR": (f"gauntlet recheck {NEWEST}", "DIR is any run"),
    "gauntlet check FILE...": (
        f"gauntlet check {NEWEST}/history.jsonl --model etcd",
        "FILE is any",
    ),
    "pip install ./checkers/native": ("", "needs cargo; tox -e native"),
}


class Piece(NamedTuple):
    """A command, or a block that is none. `title`: the file it is saved as."""

    kind: str
    text: str
    title: str | None = None
    slow: bool = False
    exit_code: int = 0


def pieces(document: str) -> Iterator[Piece]:
    """In the order of the page; a command that the running text repeats is left out."""
    seen = set()
    for found in PIECE.finditer((TOP / document).read_text(encoding="utf-8")):
        if inline := found["inline"]:
            if inline not in seen and (inline == "tox" or (" " in inline and inline.split()[0] in PROGRAMS)):
                seen.add(inline)
                yield Piece("sh", f"{inline} --help" if NAMED.fullmatch(inline) else inline)
        elif found["kind"] == "sh" and not found["title"]:
            for line in filter(None, re.sub(r"\\\n\s*", "", found["block"]).splitlines()):
                command, _, comment = map(str.strip, line.partition("  #"))
                code = re.search(r"exit code (\d)", comment)
                seen.add(command)
                yield Piece("sh", command, slow=bool(found["slow"]), exit_code=int(code[1]) if code else 0)
        else:
            yield Piece(found["kind"], found["block"], found["title"], bool(found["slow"]))


def is_printed(line: str, printed: str, seeded: bool) -> bool:
    """Does a printed line begin like this one, up to its first colon? A number stands for any number, and
    `...` for any text. Of indented details, and of runs without a seed, only the first word counts."""
    begin = "".join(line.partition(": ")[:2]) if seeded and not line[0].isspace() else line.split()[0]
    pattern = re.sub(r"\d+", r"\\d+", ".*".join(map(re.escape, begin.split("..."))))
    return re.search(rf"^\s*{pattern}", printed, re.MULTILINE) is not None


class Newcomer:
    """One shell, whose folder, variables and background jobs last from one command to the next."""

    def __init__(self, folder: Path, output: Path) -> None:
        self._output = output
        self._ports: dict[str, int] = {}
        self._free = list(support.free_ports(16))
        own = {name: value for name, value in os.environ.items() if not name.startswith(("PYTEST", "TOX"))}
        own["PIP_NO_COMPILE"] = "1"  # most of what is installed is never imported here
        if etcd := support.find_etcd():
            own["PATH"] += f":{etcd.parent}"
        self._shell = subprocess.Popen(
            ["bash"],
            cwd=folder,
            env=own,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )
        self.run("export ETCDCTL_ENDPOINTS=127.0.0.1:2379")

    def save(self, name: str, text: str) -> None:
        self.run(f"printf %s {shlex.quote(text)} > {name}")

    def run(self, command: str, exit_code: int = 0) -> str:
        """What it prints. Short runs on a slow machine may prove nothing, and a run may miss a mutant. Those
        get four tries."""
        if "--listen" not in command:
            command = re.sub(r"^gauntlet-etcd(?= )", rf"\g<0>{DEFAULT_PORTS}", command)
        command = re.sub(r"(?<=127\.0\.0\.1:)\d+", self._port, command)
        for _ in range(4):
            status, output = self._run(command)
            missed = "--mutant" in command and status == 0
            inconclusive = "inconclusive" in output and "INVALID" not in output
            if status == exit_code or not (missed or inconclusive):
                break
            retried(f"{command} ended with {status}")
        assert status == exit_code, f"{command!r} ended with {status}"
        return output

    def _port(self, named: re.Match[str]) -> str:
        if named[0] not in self._ports:
            self._ports[named[0]] = self._free.pop()
        return str(self._ports[named[0]])

    def _run(self, command: str) -> tuple[int, str]:
        print(f"$ {command}", flush=True)
        line = f"eval {shlex.quote(command)} < /dev/null > '{self._output}' 2>&1; echo $?"
        print(line, file=self._shell.stdin, flush=True)
        ended, _, _ = select.select([self._shell.stdout], [], [], SECONDS)
        output = self._output.read_text(encoding="utf-8")
        print(output, flush=True)
        assert ended, f"{command!r} did not end"
        return int(ended[0].readline()), output

    def follow(self, document: str, slow: bool) -> None:
        """Does what the page says. `slow`: with the blocks that are marked so."""
        printed = ""  # since the last block of output
        for piece in pieces(document):
            if piece.slow and not slow:
                continue
            if piece.title:
                self.save(piece.title, piece.text)
            elif piece.kind == "text":
                for line in filter(str.strip, piece.text.splitlines()):
                    is_timed = document == UNEDITED and line.startswith(TIMED_ROWS)
                    seeded = document != "README.md" and not is_timed
                    is_measured = line.startswith("Too noisy to tell")  # another benchmark may conclude more
                    assert is_measured or is_printed(line, printed, seeded), f"not printed: {line}"
                printed = ""
            elif piece.kind == "python":
                self.save(SAMPLE, piece.text)
                printed = self.run(f"python {SAMPLE}")
            elif piece.kind == "toml":
                self.run("mkdir -p own")
                self.save("own/pyproject.toml", piece.text)
                if "[tool.pytest" in piece.text:
                    self.run(f"cp {SAMPLE} own && pytest --strict-config --collect-only own")
                else:
                    self.run("(cd own && gauntlet run --target reference --duration 4)")
            else:
                command = piece.text
                if command in INSTEAD and document in WITH_EXCEPTIONS:
                    command, why = INSTEAD[command]
                    print(f"# {piece.text}: {why}")
                if command := command.replace("/path/to/gauntlet", shlex.quote(str(TOP))):
                    printed += self.run(command, piece.exit_code)

    def close(self) -> None:
        os.killpg(self._shell.pid, signal.SIGKILL)
        self._shell.communicate()


@pytest.fixture(scope="module")
def environment(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A virtual environment with nothing but pytest, until the first page installs Gauntlet."""
    folder = tmp_path_factory.mktemp("environment")
    subprocess.run([sys.executable, "-m", "venv", "--upgrade-deps", folder], check=True)
    subprocess.run([folder / "bin" / "pip", "install", "--quiet", "--no-compile", "pytest"], check=True)
    return folder


@contextmanager
def kine_and_postgresql(newcomer: Newcomer) -> Iterator[None]:
    """Gives the newcomer what the guide's example presumes."""
    need("go")
    need("postgresql")
    stores = runpy.run_path(str(TOP / "scripts" / "other_stores.py"))
    newcomer.run(f"PATH=$PATH:{stores['program']('kine', stores['KINE']).parent}")
    with stores["postgresql"](int(newcomer.run("echo 127.0.0.1:5432").partition(":")[2])):
        yield


def start_three_members(newcomer: Newcomer) -> None:
    """Starts the cluster of real etcd that the README takes for the reader's own."""
    peers = {f"etcd-{number}": f"http://127.0.0.1:{number}2380" for number in (1, 2, 3)}
    cluster = ",".join(f"{name}={url}" for name, url in peers.items())
    for name, peer in peers.items():
        client = peer.replace("2380", "2379")
        newcomer.run(
            f"{support.find_etcd()} --name {name} --initial-cluster {cluster}"
            f" --listen-peer-urls {peer} --initial-advertise-peer-urls {peer}"
            f" --listen-client-urls {client} --advertise-client-urls {client} 2> {name}.log &"
        )


def pages() -> Iterator[object]:
    for document in DOCUMENTS:
        name = Path(document).stem
        shared = [] if document == "CONTRIBUTING.md" else [pytest.mark.xdist_group("pages")]
        yield pytest.param(document, False, id=name, marks=[pytest.mark.integration, *shared])
        if any(piece.slow for piece in pieces(document)):
            yield pytest.param(document, True, id=f"{name}-whole", marks=[pytest.mark.nightly, *shared])


@pytest.mark.parametrize(("document", "slow"), list(pages()))
def test_a_newcomer_can_follow(
    document: str, slow: bool, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    if shutil.which("git") is None or not (TOP / ".git").exists():
        pytest.skip("this is not a clone")
    if slow:
        need("etcd")
    with closing(Newcomer(tmp_path, tmp_path / "output")) as newcomer, ExitStack() as stack:
        if slow and document == "docs/test/test-your-store.md":
            stack.enter_context(kine_and_postgresql(newcomer))
        if slow and document == "README.md":
            start_three_members(newcomer)
        if document != "CONTRIBUTING.md":  # which makes an environment of its own
            programs = request.getfixturevalue("environment") / "bin"
            newcomer.run(f". '{programs}/activate'")
        if document in HOW_TO:
            newcomer.run(f"test -e '{programs}/gauntlet' || pip install --quiet '{TOP}'")
            newcomer.run("mkdir empty && cd empty")
        else:
            newcomer.run(f"git clone --quiet '{TOP}' clone && cd clone")
        # They judge the newest run again, which after the whole README is that of a mutant.
        for page in [document, *AFTER_README] if document == "README.md" and not slow else [document]:
            newcomer.follow(page, slow)


@pytest.mark.integration
@pytest.mark.parametrize(
    ("page", "complaint"),
    [
        ("```sh\nfalse\n```", "ended with 1"),
        ("```sh\ntrue  # exit code 1\n```", "ended with 0"),
        ("```sh\necho 'INVALID: a'\n```\n```text\nVALID: a\n```", "not printed"),
        ('```sh title="a.sh"\nexit 7\n```\n<!-- slow -->\n```sh\nsh a.sh\n```', "ended with 7"),
    ],
    ids=["command", "exit code", "output", "file"],
)
def test_a_wrong_page_is_noticed(page: str, complaint: str, tmp_path: Path) -> None:
    (tmp_path / "page.md").write_text(page, encoding="utf-8")
    with (
        closing(Newcomer(tmp_path, tmp_path / "output")) as newcomer,
        pytest.raises(AssertionError, match=complaint),
    ):
        newcomer.follow(str(tmp_path / "page.md"), slow=True)


@pytest.mark.parametrize("document", DOCUMENTS)
def test_no_block_is_passed_over(document: str) -> None:
    assert "```" not in PIECE.sub("", (TOP / document).read_text(encoding="utf-8"))
    found = list(pieces(document))
    for number, piece in enumerate(found):
        assert piece.kind in ("sh", "python", "toml", "text")
        if piece.title not in (None, "pyproject.toml"):
            later = [each.text for each in found[number + 1 :] if each.kind == "sh"]
            assert any(Path(piece.title).stem in each for each in later), f"nothing runs {piece.title}"


def test_no_exception_outlives_its_command() -> None:
    commands = {piece.text for document in WITH_EXCEPTIONS for piece in pieces(document)}
    assert INSTEAD.keys() <= commands


def test_every_environment_named_exists() -> None:
    known = configparser.ConfigParser()
    known.read(TOP / "tox.ini")
    for path in (*TOP.glob("*.md"), *TOP.glob("docs/**/*.md")):
        named = re.findall(r"\btox -e ([\w,-]+)", path.read_text(encoding="utf-8"))
        missing = {
            name for names in named for name in names.split(",") if not known.has_section(f"testenv:{name}")
        }
        assert not missing, f"{path.name} names {missing}"


@pytest.mark.integration
def test_nothing_is_tracked_that_is_ignored() -> None:
    listed = subprocess.run(
        ["git", "ls-files", "-ci", "--exclude-standard"], cwd=TOP, capture_output=True, text=True, check=False
    )
    if listed.returncode != 0:
        pytest.skip(f"this is not a clone: {listed.stderr.strip()}")
    assert listed.stdout == ""
