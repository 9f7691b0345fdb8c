"""session.txt is what etcdctl 3.7.4 printed on etcd 3.7.4. Either client must print it on either server.

    $ COMMAND         and below it, as Python escapes them:
    < its input
    ~ TEXT            it is stopped once it has printed this
    | stdout
    ! stderr          without log lines and usage
    = exit code       unless 0
    @ Method {...}    a call for which etcdctl has no command

The member listens on Unix sockets with fixed names, so its IDs are always the same. To add a command, write
its `$` line and run this file with GAUNTLET_RECORD=1.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
from collections.abc import Sequence
from difflib import unified_diff
from pathlib import Path

import pytest
import support
from gauntlet.api.messages import services
from gauntlet.api.wire.http2_client import Http2Channel
from support.ctl_runs import Run, member

pytestmark = pytest.mark.integration

SESSION = Path(__file__).with_name("session.txt")
ENDPOINT, PEER = "unix://client:1", "unix://peer:1"
FLAGS = [
    *("--name=m", f"--initial-cluster=m={PEER}", f"--listen-peer-urls={PEER}"),
    *(f"--initial-advertise-peer-urls={PEER}", f"--listen-client-urls={ENDPOINT}"),
    f"--advertise-client-urls={ENDPOINT}",
]
# In the output of which commands, what varies from run to run, and what stands for it.
VARYING = [
    ("lease grant|lock|elect", r'(?:(?<=lease )|(?<=/)|(?<="ID":)|(?<="ID" : ))[0-9a-f]{15,19}', "LEASE"),
    ("timetolive", r"\b8[0-9]{3}(?!\d)", "LEFT"),
    ("health|defrag", r"[\d.]+[µm]?s\b", "TIME"),
    ("alarm|status", "  alarm:", " alarm:"),  # Go's protobuf library varies this from build to build
    # These differ between servers; `_play` compares them with etcdctl's on the same server.
    ("endpoint status", r"\b[\d.]+( kB|%)|\b\d{1,6}\b", "N"),
    ("(health|status).*table", r"([ ─])\1+", r"\1"),
]


def _escaped(mark: str, output: str) -> list[str]:
    lines = output.removesuffix("\n").split("\n") if output else []
    shown = ["".join(c if c.isprintable() else repr(c)[1:-1] for c in line) for line in lines]
    ending = ["\\ no line end"] if output and not output.endswith("\n") else []
    return [*(f"{mark} {re.sub(' $', '␣', line)}".rstrip() for line in shown), *ending]


async def _call(name: str, fields: str) -> None:
    (method,) = [each for each in services.values() if each.name == name]
    channel = Http2Channel(ENDPOINT)
    await channel.unary(method.path, method.request(**json.loads(fields)).SerializeToString())
    await channel.close()


async def _play(program: Sequence[Path], witness: Sequence[Path]) -> str:
    played, new_member = [], 0
    async with asyncio.timeout(support.DEADLINE):
        status = ""
        while '"storageVersion"' not in status:
            status = (await Run("endpoint status -wjson", ENDPOINT).ended()).out
            await asyncio.sleep(0.05)
    for step in re.finditer(
        r"^([$@#]) (.*)(?:\n< (.*))?(?:\n~ (.*))?", SESSION.read_text("utf-8"), re.MULTILINE
    ):
        played.append(step[0])
        mark, command, typed, last = step.groups("")
        if mark == "@":
            await _call(*command.split(" ", 1))
        if mark != "$":
            continue
        before = (
            await Run(command, ENDPOINT, witness).ended()
            if witness and "endpoint status" in command
            else None
        )
        run = Run(command.replace("NEW", f"{new_member:x}"), ENDPOINT, program)
        run.type(typed.encode().decode("unicode_escape").encode("latin-1").decode(errors="surrogateescape"))
        if last:
            await run.prints(last.replace("\\n", "\n"))
        code, out, err = await (run.interrupted() if last and not typed else run.ended())
        if before:
            assert out in (before.out, (await Run(command, ENDPOINT, witness).ended()).out)
        if last and not typed and not re.search("lock|elect", command):
            code, err = 0, ""  # a signal ends a process, but not a task
        if added := re.search(r'Member +(\w+) added|"member":\{"ID":"(\w+)', out):
            new_member = int(added[1] or added[2], 16)
        if new_member:
            out = _without_new_member(out, new_member)
        for commands, pattern, constant in VARYING:
            if re.search(commands, command):
                out = re.sub(pattern, constant, out)
        err = re.sub(r'(?m)^(\{"level"|stty: |warning: |Error: conflicting env).*\n', "", err)
        err = re.sub(r"(?ms)^(Usage:|\n?Did you mean|Run 'etcdctl|See gauntlet).*", "", err)
        played += [*_escaped("|", out), *_escaped("!", err), *([f"= {code}"] if code else [])]
    return "\n".join(played) + "\n"


def _without_new_member(out: str, new: int) -> str:
    """Its ID comes from the clock, and decides its place in lists."""
    out = out.replace(f"{new:16x}", "NEW").replace(f"{new:x}", "NEW")
    out = re.sub(r'(\{"ID":"NEW"[^}]*\}),(\{[^}]*\})', r"\2,\1", out)
    out = re.sub(r'CLUSTER="(.*),(m=.*)"', r'CLUSTER="\2,\1"', out)
    return re.sub(r"^(NEW, .*\n)(.*\n)", r"\2\1", out)


@pytest.mark.parametrize(
    ("client", "server"),
    [
        pytest.param("etcdctl", "etcd", marks=pytest.mark.nightly),
        pytest.param("etcdctl", "node", marks=pytest.mark.nightly),
        pytest.param("ours", "etcd", marks=pytest.mark.nightly),
        ("ours", "node"),
    ],
)
def test_the_session(client: str, server: str) -> None:
    program = [support.etcdctl()] if client == "etcdctl" else []
    witness = [support.etcdctl()] if (client, server) == ("ours", "etcd") else []
    with member(FLAGS, [support.etcd()] if server == "etcd" else support.REFERENCE):
        played = asyncio.run(_play(program, witness))
    if os.environ.get("GAUNTLET_RECORD") and (client, server) == ("etcdctl", "etcd"):
        SESSION.write_text(played, "utf-8")
    assert played.count("\n$ ") > 400
    difference = "\n".join(unified_diff(SESSION.read_text("utf-8").splitlines(), played.splitlines(), n=2))
    assert not difference, difference
