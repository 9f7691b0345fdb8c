"""What takes several commands at once, several members, or TLS."""

from __future__ import annotations

import asyncio
import json
import os
import re
import signal
import socket
import subprocess
import sys
import termios
import urllib.request
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import ExitStack
from functools import wraps
from pathlib import Path
from typing import Any

import dns.resolver
import pytest
import support
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.snapshot_file import save_responses
from gauntlet.ctl import invocation
from gauntlet.ctl.commands import check, mirror
from gauntlet.harness import cli
from gauntlet.harness.targets.local.certificates import make_certificates
from support.ctl_runs import Run, member, printed
from support.dns_server import resolver_of
from support.silent_peer import silent_peer

PROCESS = [sys.executable, "-m", "gauntlet.ctl"]


def in_a_loop(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    @wraps(test)
    def run(**fixtures: Any) -> None:
        asyncio.run(test(**fixtures))

    return run


async def eventually(command: str, endpoint: str, pattern: str) -> str:
    """Repeats a command until its whole output matches."""
    async with asyncio.timeout(support.DEADLINE):
        while True:
            out = (await Run(command, endpoint).ended()).out
            if re.fullmatch(pattern, out, re.DOTALL):
                return out
            await asyncio.sleep(0.05)


@pytest.fixture(scope="module", params=["node", pytest.param("etcd", marks=pytest.mark.nightly)])
def server(request: pytest.FixtureRequest) -> list[str]:
    return support.REFERENCE if request.param == "node" else [str(support.etcd())]


@pytest.fixture(scope="module")
def plain(server: list[str], tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    endpoint, flags = support.lone_member(tmp_path_factory.mktemp("plain"))
    with member(flags, server):
        yield endpoint


@pytest.fixture(scope="module")
def guarded(server: list[str], tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, str]]:
    """A member that wants a client certificate, and the flags of a client that has one."""
    folder = tmp_path_factory.mktemp("guarded")
    made = make_certificates(folder)
    endpoint, flags = support.lone_member(folder / "data")
    with member([*(flag.replace("http:", "https:") for flag in flags), *made.etcd_flags()], server):
        yield endpoint, f"--cert={made.certificate} --key={made.key} --cacert={made.authority}"


@pytest.fixture(params=["blocking", "event loop"])
def _either_runtime(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "event loop":
        monkeypatch.setattr("support.ctl_runs.can_block", lambda *_: False)


on_both_runtimes = pytest.mark.usefixtures("_either_runtime")


class Link:
    """A way to a member that a test can cut. While `deaf`, the word "answer" breaks a connection."""

    def __init__(self, endpoint: str) -> None:
        self.deaf = False
        self._target = endpoint.split(":")
        self._writers: list[asyncio.StreamWriter] = []

    async def open(self) -> str:
        self._server = await asyncio.start_unix_server(self._serve, "link:1")
        return "unix://link:1"

    def cut(self) -> None:
        self._server.close()
        for writer in self._writers:
            writer.close()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        answers, onward = await asyncio.open_connection(*self._target)
        self._writers += [writer, onward]

        async def copy(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
            while data := await source.read(65536):
                if self.deaf and source is answers and b"answer" in data:
                    self.deaf = False
                    break
                sink.write(data)
            sink.close()

        await asyncio.gather(copy(reader, onward), copy(answers, writer), return_exceptions=True)


@pytest.mark.integration
@on_both_runtimes
@in_a_loop
async def test_a_lost_answer_repeats_a_read_but_not_a_write(plain: str) -> None:
    await printed("del lost", plain)
    await printed("put lost answer", plain)
    link = Link(plain)
    through = await link.open()
    link.deaf = True
    code, _, err = await Run("put lost answer --prev-kv", through).ended()
    assert code == 1
    assert "the connection was lost" in err
    link.deaf = True
    assert '"Version" : 2\n' in await printed("get lost -w fields", through)
    assert not link.deaf
    link.cut()


@pytest.mark.integration
@pytest.mark.parametrize("command", ["get a", "put a 1", "lease list"])
@in_a_loop
async def test_a_request_loads_little(plain: str, command: str) -> None:
    """Imports are nearly all of its time, and these are the slow ones."""
    program = [sys.executable, "-v", "-m", "gauntlet.harness", "ctl"]
    code, _, err = await Run(command, plain, program).ended()
    assert code == 0
    loaded = set(re.findall(r"(?m)^import '(.*?)'", err.partition("import 'site'")[2]))
    assert len([name for name in loaded if name.startswith("gauntlet.ctl.commands.")]) == 1
    assert not loaded & {"asyncio", "ssl", "subprocess", "dataclasses", "inspect", "gauntlet.reference"}
    packages = {name.partition(".")[0] for name in loaded} - sys.stdlib_module_names
    assert packages <= {"gauntlet", "google", "hpack"}


@pytest.mark.integration
@on_both_runtimes
@in_a_loop
async def test_silent_and_missing_endpoints_are_passed_over(plain: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        silent = f"127.0.0.1:{listener.getsockname()[1]}"
        assert await printed("put passed 1 --dial-timeout 1h", f"{silent},unix://none:1,{plain}") == "OK\n"
        await refused("get a --dial-timeout 10ms", silent, "no connection within 0.01 s")


@on_both_runtimes
@in_a_loop
async def test_a_call_without_an_answer_times_out() -> None:
    async with silent_peer() as (address, _):
        for command in ("put a 1", "get a --stream"):
            run = Run(f"{command} --command-timeout 100ms --keepalive-time 0", address)
            assert await run.ended() == (1, "", "Error: context deadline exceeded\n")


@pytest.mark.integration
@in_a_loop
async def test_a_watch_misses_nothing_while_it_is_cut_off(plain: str) -> None:
    await printed("put cut before", plain)
    link = Link(plain)
    watch = Run("watch -i", await link.open())
    watch.type("watch cut\nnext\n")
    await support.until(lambda: "Invalid command next" in watch.err)  # so the watch is there
    for value in "12":
        link.cut()
        await printed(f"put cut {value}", plain)
        await link.open()
        await watch.prints(value)
    assert (await watch.ended()).out == "PUT\ncut\n1\nPUT\ncut\n2\n"
    link.cut()


@pytest.mark.integration
@in_a_loop
async def test_a_cluster_grows_and_loses_members(server: list[str], tmp_path: Path) -> None:
    first, flags = support.lone_member(tmp_path / "m1")
    endpoints, lax = [first], "--strict-reconfig-check=false"
    with ExitStack() as stack:
        processes = [stack.enter_context(member([*flags, lax], server))]
        for name in ("m2", "m3"):
            endpoint, flags = support.lone_member(tmp_path / name, name)
            added = await eventually(
                f"member add {name} --learner --peer-urls {flags[-1]}", first, "Member.*"
            )
            new, cluster = added.split()[1], re.findall('CLUSTER="(.*)"', added)[0]
            flags += [f"--initial-cluster={cluster}", "--initial-cluster-state=existing", lax]
            processes.append(stack.enter_context(member(flags, server)))
            endpoints.append(endpoint)
            await printed("endpoint status", endpoint)
            await eventually("put learner skipped", f"{endpoint},{first}", "OK\n")
            await eventually(f"member promote {new}", first, f"Member +{new} promoted in cluster .*")
        everyone = ",".join(endpoints)
        await eventually("endpoint health --cluster", first, "(http[^\n]* is healthy[^\n]*\n){3}")
        await eventually(f"move-leader {new}", everyone, rf"Leadership transferred from \w+ to {new}\n")

        watch = Run("watch k --rev 1", everyone)
        for value in "12":
            once = f'value("k") = "{value}"\n\n\nput k {value}\n\n'
            for _ in range(20):  # an election may come between
                write = Run("txn", everyone)
                write.type(once)
                if not (await write.ended()).code:
                    break
            await watch.prints(value)
            processes[int(value) - 1].kill()
        assert await watch.ended() == (
            5,
            "PUT\nk\n1\nPUT\nk\n2\n",
            "watch was canceled (etcdserver: no leader)\nError: watch is canceled by the server\n",
        )


@pytest.mark.integration
@in_a_loop
async def test_a_lock_has_one_holder_and_signals_release_it(plain: str) -> None:
    holder = Run("lock one --ttl 900", plain, PROCESS)
    await holder.prints("one/")
    quitter = Run("lock one --ttl 900 echo never", plain)
    await eventually("get one/ --prefix", plain, r"(one/\w+\n\n){2}")
    waiter = Run("lock one --ttl 900 --debug echo mine", plain)
    await support.until(lambda: "Watch/Watch" in waiter.err)
    assert await quitter.interrupted() == (1, "", "Error: context canceled\n")
    await support.until(lambda: waiter.err.count("Watch/Watch") == 2)
    assert not waiter.out
    assert (await holder.interrupted()).code == 0
    assert (await waiter.ended())[:2] == (0, "mine\n")
    assert await printed("get one/ --prefix", plain) == ""
    assert "expired" in await printed(f"lease timetolive {holder.out.removeprefix('one/')}", plain)


@pytest.mark.nightly
@in_a_loop
async def test_a_lock_is_shared_with_etcdctl(plain: str) -> None:
    queue = []
    for program in ([], [support.etcdctl()], []):
        queue.append(Run("lock both --ttl 900", plain, program))
        await eventually("get both/ --prefix", plain, r"both/\w+\n\n" * len(queue))
    while queue:
        await queue[0].prints("both/")
        await printed("get both", plain)  # time for a contender that does not wait
        assert not any(run.out for run in queue[1:])
        assert (await queue.pop(0).interrupted()).code == 0


@pytest.mark.integration
@in_a_loop
async def test_a_lease_is_renewed_until_it_is_revoked(plain: str) -> None:
    holder = Run("lock two --ttl 9", plain)
    await holder.prints("\n\n")
    lease = holder.out.strip().removeprefix("two/").zfill(16)
    keeper = Run(f"lease keep-alive {lease}", plain)
    await keeper.prints(2 * f"lease {lease} keepalived with TTL(9)\n")
    assert await printed("txn", plain, f'lease("{holder.out.strip()}") = "{lease}"\n\n\n\n') == "SUCCESS\n"
    await printed(f"lease revoke {lease}", plain)
    assert (await keeper.ended()).out.endswith("expired or revoked.\n")
    assert (await holder.ended())[::2] == (1, "Error: session expired\n")


@pytest.mark.integration
@in_a_loop
async def test_an_observer_sees_each_leader(plain: str) -> None:
    observer, first = Run("elect -l chair", plain), Run("elect chair ann", plain)
    await observer.prints("ann\n")
    await first.prints("ann\n")
    second = Run("elect chair bob", plain)
    await first.interrupted()
    await observer.prints("bob\n")
    await second.prints("bob\n")
    assert await observer.interrupted() == (0, first.out + second.out, "")
    await second.interrupted()
    assert "expired" in await printed(
        f"lease timetolive {first.out.split()[0].removeprefix('chair/')}", plain
    )


async def refused(command: str, endpoint: str, reason: str) -> None:
    for seconds in (0.1, 1, 5, support.DEADLINE):  # a busy machine needs longer to find the reason
        code, _, err = await Run(f"{command} --command-timeout {seconds}s", endpoint).ended()
        assert code == 1
        if reason in err:
            return
    pytest.fail(err)


@pytest.mark.integration
@on_both_runtimes
@in_a_loop
async def test_tls(guarded: tuple[str, str]) -> None:
    endpoint, flags = guarded
    own, _, authority = flags.rpartition(" ")
    assert await printed(f"put a 1 {flags}", endpoint) == "OK\n"
    assert await printed(f"get a {own} --insecure-skip-tls-verify", f"https://{endpoint}") == "a\n1\n"
    await refused(f"get a {own}", endpoint, "certificate verify failed")
    await refused("get a --insecure-transport=false", endpoint, "certificate verify failed")
    await refused(f"get a {authority}", endpoint, "failed to connect")


@pytest.mark.integration
@on_both_runtimes
@in_a_loop
async def test_srv(plain: str, guarded: tuple[str, str], monkeypatch: pytest.MonkeyPatch) -> None:
    endpoint, flags = guarded
    open_, secure = ([f"0 0 {each.split(':')[1]} 127.0.0.1."] for each in (plain, endpoint))
    records = {
        "_etcd-client-x._tcp.a.test": open_,
        "_etcd-client._tcp.localhost": open_,
        "_etcd-client-ssl._tcp.localhost": secure,
        "_etcd-client-ssl._tcp.forged.test": secure,
    }
    with resolver_of(records) as resolver:
        monkeypatch.setattr(dns.resolver, "default_resolver", resolver)
        assert plain in await printed("endpoint status -d a.test --discovery-srv-name x", "")
        assert plain in await printed("defrag -d a.test --discovery-srv-name x", "")
        assert "dns lookup errors" in (await Run("member list -d a.test", "").ended()).err
        _, out, err = await Run(f"member list -d localhost --insecure-discovery=false {flags}", "").ended()
        assert endpoint in out
        assert err == f'ignoring discovered insecure endpoint "http://{plain}"\n'
        await refused(f"get a -d forged.test --insecure-discovery=false {flags}", "", "Hostname mismatch")


@pytest.mark.integration
@in_a_loop
async def test_a_mirror(plain: str, guarded: tuple[str, str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mirror, "PAGE_KEYS", 2)
    far, flags = guarded
    for command in ("user add root:pw", "auth enable"):
        await printed(f"{command} {flags}", far)
    flags += " --user=root --password=pw"
    command = f"make-mirror {far} --prefix m/ {flags.replace('--', '--dest-')}"
    await printed("txn", plain, "\nput m/x 1\nput m/y 2\nput m/z 3\nput n 4\n\n\n")
    run = Run(f"{command} --dest-prefix to/ --max-txn-ops 2", plain)
    await eventually(f"get to/ --prefix {flags}", far, "to/x\n1\nto/y\n2\nto/z\n3\n")
    await printed(f"user passwd root --interactive=false {flags}", far, "pw\n")  # its token is void now
    changed = json.loads(await printed("txn -w json", plain, "\ndel m/x\nput m/y 5\nput m/z 6\n\n\n"))
    await eventually(f"get to/ --prefix {flags}", far, "to/y\n5\nto/z\n6\n")
    y, z = json.loads(await printed(f"get to/ --prefix -w json {flags}", far))["kvs"]
    assert z["mod_revision"] == y["mod_revision"] + 1
    await run.interrupted()
    for more, prefix in (("--no-dest-prefix", ""), ("", "m/")):
        run = Run(f"{command} {more} --rev {changed['header']['revision']}", plain)
        await eventually(f"get {prefix}x {prefix}zz --print-value-only {flags}", far, "5\n6\n")
        await run.interrupted()
    await printed(f"auth disable {flags}", far)


@pytest.mark.integration
@in_a_loop
async def test_a_mirror_counts_and_can_insist_on_tls(plain: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mirror, "_REPORT_SECONDS", 0.01)
    await printed("put counted/a 1", plain)
    command = f"make-mirror {plain} --prefix counted/ --dest-prefix copied/"
    run = Run(f"{command} --dest-insecure-transport=false --dial-timeout=50ms", plain)
    await run.prints("0\n" * 20)
    await run.interrupted()
    assert await printed("get copied/a", plain) == ""
    run = Run(command, plain)
    await run.prints("1\n")
    await run.interrupted()


@pytest.mark.integration
@pytest.mark.parametrize("command", ["endpoint status", "endpoint health", "snapshot save copy"])
@in_a_loop
async def test_a_process_with_tls(guarded: tuple[str, str], command: str) -> None:
    """Only a process of its own defers modules."""
    code, _, err = await Run(f"{command} {guarded[1]}", guarded[0], PROCESS).ended()
    assert code == 0, err


@pytest.mark.integration
@pytest.mark.parametrize("typed", [True, False], ids=["typed", "ctrl-c"])
def test_a_terminal_shows_no_password_and_gets_its_echo_back(plain: str, typed: bool) -> None:
    keyboard, terminal = os.openpty()
    command = [*PROCESS, f"--endpoints={plain}", "--user=somebody", "get", "a"]
    with subprocess.Popen(command, stdin=terminal, stderr=subprocess.PIPE, start_new_session=True) as ctl:
        try:
            assert ctl.stderr is not None
            assert ctl.stderr.read(8) == b"Password"
            assert not termios.tcgetattr(terminal)[3] & termios.ECHO
            if typed:
                os.write(keyboard, b"secret\n")
            else:
                ctl.send_signal(signal.SIGINT)
            assert (ctl.wait(support.DEADLINE) == 0) == typed
            assert termios.tcgetattr(terminal)[3] & termios.ECHO
        finally:
            os.close(keyboard)
            os.close(terminal)


@pytest.mark.integration
@in_a_loop
async def test_checks_clean_up(plain: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(check.LOADS, "s", check.Load(3, 100, 20, seconds=0.2))
    monkeypatch.setitem(check.LOADS, "xl", check.Load(1, 10**8, 10**5, seconds=0.05))
    code, out, _ = await Run("check perf", plain).ended()
    assert re.fullmatch(rf".*Throughput.*\n.*Slowest.*\n.*Stddev.*\n{'FAIL' if code else 'PASS'}\n", out)
    assert (out.count("PASS: ") == 3) == (code == 0)
    code, out, _ = await Run("check perf --load xLarge", plain).ended()
    assert (code, out[:24]) == (1, "FAIL: Throughput too low")
    revision = json.loads(await printed("get a -w json", plain))["header"]["revision"]
    out = await printed("check datascale --auto-compact --auto-defrag", plain)
    assert f'Compacted with revision {revision + 21}\nDefragmenting "{plain}"' in out
    assert re.search(r"PASS: Approximate system memory used : -?\d+\.\d\d MB.\n$", out)
    run = Run("check datascale --load xl", plain)
    await eventually("get /etcdctl-check --prefix --limit 1", plain, ".+")
    assert (await run.interrupted()).code == 1
    assert await printed("get /etcdctl-check --prefix", plain) == ""


@pytest.mark.integration
def test_a_snapshot_can_be_restored(plain: str) -> None:
    asyncio.run(printed("snapshot save saved.db", plain))
    assert Path("saved.db").stat().st_mode & 0o777 == 0o600
    assert cli.call(["utl", "snapshot", "restore", "saved.db"]) == 0


def test_a_damaged_snapshot_leaves_the_old_one(tmp_path: Path) -> None:
    async def responses() -> AsyncIterator[pb.SnapshotResponse]:
        yield pb.SnapshotResponse(blob=bytes(4096 + 32))

    Path("saved.db").write_bytes(b"old")
    with pytest.raises(ValueError, match="SHA-256"):
        asyncio.run(save_responses(responses(), "saved.db"))
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [b"old"]


@pytest.mark.integration
@on_both_runtimes
@in_a_loop
async def test_answers_of_many_frames(plain: str) -> None:
    value = "".join(map(str, range(20_000)))
    for key in ("big1", "big2"):
        await printed(f"put {key} {value}", plain)
    for how in ("", "--stream"):
        assert await printed(f"get big --prefix {how}", plain) == f"big1\n{value}\nbig2\n{value}\n"


@pytest.mark.integration
def test_a_token_stands_for_a_login(plain: str) -> None:
    async def use(token: str) -> None:
        assert "user name is empty" in (await Run("put token 1", plain).ended()).err
        assert await printed(f"put token 1 --auth-jwt-token {token} --user root:wrong", plain) == "OK\n"

    for command in ("user add root:pw", "auth enable"):
        asyncio.run(printed(command, plain))
    try:
        login = f"http://{plain}/v3/auth/authenticate", b'{"name": "root", "password": "pw"}'
        with urllib.request.urlopen(*login, timeout=support.DEADLINE) as answer:
            asyncio.run(use(json.load(answer)["token"]))
    finally:
        asyncio.run(printed("auth disable --user root:pw", plain))


@pytest.mark.parametrize(
    ("least", "given", "timeout"),
    [(0.3, 0.001, 0.2), pytest.param(0.001, 3, 7, marks=pytest.mark.integration)],
)
@on_both_runtimes
@in_a_loop
async def test_a_silent_member_is_pinged_and_dropped(
    least: float, given: float, timeout: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(invocation, "_LEAST_PING_SECONDS", least)
    async with silent_peer() as (address, lifetimes):
        run = Run(f"put a 1 --keepalive-time {given}s --keepalive-timeout {timeout}s", address)
        assert await asyncio.wait_for(lifetimes.get(), support.DEADLINE) > max(least, given) + timeout - 0.1
        assert (await run.ended()).code == 1


@pytest.mark.integration
@in_a_loop
async def test_a_downgrade_is_called_off(server: list[str], tmp_path: Path) -> None:
    endpoint, flags = support.lone_member(tmp_path / "data")
    with member(flags, server):
        await eventually("downgrade enable 3.6", endpoint, "Downgrade enable success.*")
        assert '"enabled":true' in await printed("endpoint status -w json", endpoint)
        assert "Downgrade cancel success" in await printed("downgrade cancel", endpoint)
        assert '"enabled":true' not in await printed("endpoint status -w json", endpoint)
