"""What needs no cluster: the set of commands and flags, help, completion, and what is loaded."""

from __future__ import annotations

import asyncio
import os
import re
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path

import pytest
import support
from click.shell_completion import get_completion_class
from gauntlet.api.go_text import duration_text, quoted
from gauntlet.ctl import typed
from gauntlet.ctl.commands import all_commands
from gauntlet.ctl.grammar import Command
from gauntlet.harness import cli
from hypothesis import given
from hypothesis import strategies as st
from support.ctl_runs import Result, Run
from support.needs import need

ROOT = all_commands()


def every(command: Command = ROOT) -> Iterator[Command]:
    """Those that etcdctl 3.7 has. `migrate` is of 3.4, and is tested in tests/reference/v2."""
    yield command
    for name, child in command.commands.items():
        if name != "migrate":
            yield from every(child)


def ran(command: str) -> Result:
    async def run() -> Result:
        started = Run(command, "unix://nobody:1")
        started.type("\n\n\n")  # an empty transaction
        return await started.ended()

    return asyncio.run(run())


def test_every_listed_command_and_flag_is_there() -> None:
    listed = support.public("../facts/etcdctl.txt")
    command, flags = ROOT, 0
    for line in listed.read_text("utf-8").partition("##### etcdutl")[0].splitlines():
        if named := re.match(r" *etcdctl((?: [a-z-]+)+)", line):
            command, _ = ROOT.find(named[1].split())
            assert list(command.path) == named[1].split()
        for name, short, default in re.findall(r"--(?!help)([\w-]+)(?:/-(\w))?\(\w+=(\S*)\)", line):
            (flag,) = [flag for flag in command.flags if flag.name == name]
            assert flag.short == short
            if re.fullmatch(r'".*"|\d+|true|false', default):
                assert flag.default == flag.convert(default.strip('"')), name
            flags += 1
    assert flags == sum(len(each.flags) for each in every())


@pytest.mark.nightly
def test_commands_and_flags_are_those_in_the_help_of_etcdctl() -> None:
    def said(*words: str) -> str:
        return subprocess.check_output([support.etcdctl(), *words], text=True)

    for command in every():
        page = said(*command.path, "--help").rpartition("Usage:")[2]
        assert set(re.findall(r"(?m)^  (?!etcdctl)([a-z][a-z-]+) ", page)) == set(command.commands) - {
            "migrate"
        }
        own = said("options") if command is ROOT else page.partition("Global Flags:")[0]
        theirs = {
            name: (short, default.strip('"[]'))
            for short, name, default in re.findall(
                r"(?m)^ +(?:-(\w), )?--(?!help)([\w-]+).*?(?:\(default (\S+)\))?$", own
            )
        }
        assert set(theirs) == {flag.name for flag in command.flags}
        for flag in command.flags:
            short, default = theirs[flag.name]
            assert flag.short == short
            assert flag.default == flag.convert(default) if default else not flag.default, flag.name


def test_every_command_has_help() -> None:
    for command in every():
        name = " ".join(command.path)
        result = ran(f"{name} -h")
        assert result == ran(f"help {name}")
        assert result.out.startswith(f"Usage: gauntlet-etcdctl {name}")
        listed = result.out if name else ran("--help-all").out
        assert all(f"--{flag.name}" in listed for flag in command.flags)
    assert "--discovery-srv-name" in ran("options").out


@pytest.mark.parametrize(
    ("command", "code", "complaint"),
    [
        ("lease grnt 5", 1, "Did you mean grant?"),
        ("get a --endpoints ftp://a:1", 2, "bad endpoint"),
        ("get a --endpoints a:port", 2, "bad endpoint"),
        (f"get a --cacert '{__file__}'", 128, "cannot use --cacert"),
        ("ETCDCTL_HEX=perhaps get a", 1, "invalid value for ETCDCTL_HEX"),
        ("ETCDCTL_HEX=1 get a --hex", 1, "unset it, or leave out --hex"),
        ("ETCDCTL_ENDPOINT=a:1 version", 0, "unrecognized environment variable ETCDCTL_ENDPOINT"),
        ("lease list --command-timeout 10ms", 2, "context deadline exceeded"),
        ("lease keep-alive 1 --command-timeout 10ms", 2, "context deadline exceeded"),
        ("user list --command-timeout 10ms", 1, "context deadline exceeded"),
        ("role list --command-timeout 10ms", 1, "context deadline exceeded"),
        ("txn --command-timeout 10ms", 1, "context deadline exceeded"),
        ("defrag --command-timeout 10ms", 1, "Failed to defragment etcd member[unix://nobody:1]"),
        ("version --debug --user a:secret", 0, "ETCDCTL_USER=(hidden)\nETCDCTL_WRITE_OUT=simple"),
    ],
)
def test_complaints(command: str, code: int, complaint: str) -> None:
    result = ran(command)
    assert result.code == code
    assert complaint in result.err


def test_every_global_option_is_a_variable() -> None:
    for flag in ROOT.flags:
        value = {bool: str(not flag.default), int: "7", float: "7s"}.get(type(flag.default), "json")
        command = "version" if flag.name == "debug" else "version --debug"
        assert ran(f"{flag.variable}={value} {command}").err != ran(command).err, flag.name
        assert "warning" not in ran(f"{flag.variable}={value} {command}").err


def test_debug_shows_no_secret() -> None:
    code, _, err = ran("version --debug --user a:secret --password secret --auth-jwt-token secret")
    assert (code, err.count("(hidden)"), err.count("secret")) == (0, 3, 0)


@given(st.binary() | st.text(st.characters(exclude_categories=["Cs"])).map(str.encode))
def test_what_is_quoted_can_be_typed(value: bytes) -> None:
    assert list(map(os.fsencode, typed.split(f"put {quoted(value)} 'a b'"))) == [b"put", value, b"a b"]


def test_durations() -> None:
    times = (0, 5e-9, 0.00012, 0.001234567, 10, 90.5, 3603)
    assert " ".join(map(duration_text, times)) == "0s 5ns 120µs 1.234567ms 10s 1m30.5s 1h0m3s"


@pytest.mark.parametrize(
    ("begun", "offered"),
    [("le", "lease"), ("lease k", "keep-alive"), ("get a --end", "--endpoints"), ("get -w j", "json")],
)
def test_tab_in_gauntlet(
    begun: str, offered: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("_GAUNTLET_COMPLETE", "bash_complete")
    monkeypatch.setenv("COMP_WORDS", f"gauntlet ctl {begun}")
    monkeypatch.setenv("COMP_CWORD", str(len(begun.split()) + 1))
    assert cli.call([]) == 0
    assert capsys.readouterr().out == f"plain,{offered}\n"


@pytest.mark.parametrize("shell", ["zsh", "fish", "powershell"])
def test_the_script_for_a_shell(shell: str) -> None:
    done = ran(f"completion {shell}")
    if get_completion_class(shell) is None:
        assert "pip install --upgrade click" in done.err
    else:
        assert f"{shell}_complete" in done.out


@pytest.mark.integration
def test_tab_in_bash() -> None:
    program = Path(sys.executable).with_name("gauntlet-etcdctl")
    press = f"COMP_WORDS=(x member pr) COMP_CWORD=2; _gauntlet_etcdctl_completion {program}; echo $COMPREPLY"
    assert subprocess.check_output(["bash", "-c", ran("completion bash").out + press]) == b"promote\n"


@pytest.mark.integration
@pytest.mark.parametrize(
    ("shell", "script"),
    [
        ("fish", "source script; complete -C 'gauntlet-etcdctl member pr'"),
        (
            "zsh",  # it completes only on a terminal
            """zmodload zsh/zpty; zpty shell zsh -f
            zpty -w shell 'autoload compinit; compinit -uD; bindkey -e; source ./script'
            zpty -w shell $'gauntlet-etcdctl member pr\\t\\C-aecho >line \\C-e; exit'
            zpty -r shell >/dev/null; cut -d ' ' -f 3 line""",
        ),
        (
            "powershell",
            "Get-Content -Raw script | Invoke-Expression; $line = 'gauntlet-etcdctl member pr'; "
            "(TabExpansion2 $line $line.Length).CompletionMatches.CompletionText",
        ),
    ],
    ids=["fish", "zsh", "powershell"],
)
def test_tab_in_other_shells(shell: str, script: str, tmp_path: Path) -> None:
    program = "pwsh" if shell == "powershell" else shell
    need(program)
    Path("script").write_text(ran(f"completion {shell}").out, "utf-8")
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    environment = {"PATH": path, "HOME": str(tmp_path), "TERM": "xterm"}
    environment |= {name: value for name, value in os.environ.items() if name.startswith("DOTNET_")}
    environment["POWERSHELL_TELEMETRY_OPTOUT"] = "1"
    offered = subprocess.check_output([program, "-c", script], env=environment, timeout=support.DEADLINE)
    assert offered.split()[:1] == [b"promote"]


@pytest.mark.integration
@pytest.mark.parametrize(
    "words", ["get a", "member list", "endpoint status", "alarm list", "--help", "endpoint health"]
)
def test_a_command_does_not_load_what_it_does_not_use(words: str) -> None:
    script = "import sys; from gauntlet.ctl.__main__ import main; main(); print(*sys.modules)"
    nobody = ["--endpoints=unix://nobody:0", "--command-timeout=1ms"]
    loaded = subprocess.check_output(
        [sys.executable, "-c", script, *words.split(), *nobody], text=True
    ).split()
    assert not {"hpack.hpack", "google.protobuf.text_format", "httptools"} & set(loaded)
    assert ("asyncio.events" in loaded) == (words == "endpoint health")


@pytest.mark.integration
def test_deferred_modules_work_however_they_are_first_used() -> None:
    script = """
        from gauntlet.ctl.deferred import SELDOM_USED, defer
        for name in SELDOM_USED:
            defer(name)
        import asyncio.tasks
        from hpack import Decoder
        from gauntlet.api.messages import etcdserverpb as pb
        assert asyncio.sleep is asyncio.tasks.sleep
        assert str(pb.PutRequest(key=b"a")).startswith("key")
    """
    environment = os.environ | {"PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": "python"}
    subprocess.run([sys.executable, "-c", textwrap.dedent(script)], env=environment, check=True)
