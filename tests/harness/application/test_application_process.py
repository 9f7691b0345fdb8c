"""A command's processes and output, without a cluster."""

import asyncio
import contextlib
import re
import shlex
import subprocess
import sys
import time

import pytest
from gauntlet.harness.application import output, process
from gauntlet.harness.application.output import Output, last_lines, read_output
from gauntlet.harness.application.per_process_links import Dialers
from gauntlet.harness.application.process import ApplicationError, Copy
from gauntlet.harness.application.readiness import Readiness
from gauntlet.harness.records.schema import Ending
from gauntlet.harness.tools.process_info import process_state

pytestmark = pytest.mark.integration

VARIABLES = {"ETCDCTL_ENDPOINTS": "first,second", "GAUNTLET_COPY": "2"}
DAEMON = "trap '' TERM; (setsid sleep 60 >/dev/null 2>&1 & echo pid $!);"


@pytest.fixture
def started(tmp_path, monkeypatch):
    monkeypatch.setattr(process, "GRACE_SECONDS", 0.1)

    @contextlib.asynccontextmanager
    async def start(*command, name="app1"):
        log = Output(tmp_path / f"{name}.log", lambda: 1_500_000_000, re.compile("pid"))
        copy = Copy(name, command, VARIABLES, log, time.monotonic_ns)
        try:
            await copy.start()
            yield copy
        finally:
            await copy.stop()

    return start


@pytest.fixture
def finished(started):
    async def run(*command):
        async with started(*command) as copy:
            await copy.wait()
        return copy

    return lambda *command: asyncio.run(run(*command))


async def until(condition):
    async with asyncio.timeout(20):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.01)


def daemon_in(log):
    return int(log.read_text().split()[-1])


def test_placeholders_and_variables(finished, monkeypatch):
    monkeypatch.setenv("ETCDCTL_PASSWORD", "of another cluster")
    copy = finished(
        "sh", "-c", "copy=own; echo {endpoints} {copy} ${copy} {x} $ETCDCTL_ENDPOINTS$ETCDCTL_PASSWORD"
    )
    assert copy.output.path.read_text() == "1.500 first,second 2 own {x} first,second\n"


def test_etcdctl_does_not_get_a_setting_twice(finished):
    copy = finished("sh", "-c", "echo etcdctl --endpoints={endpoints} ${ETCDCTL_ENDPOINTS-unset}")
    assert last_lines(copy.output.path, 1) == ["etcdctl --endpoints=first,second unset"]


def test_a_file_that_is_no_program(finished, tmp_path):
    (tmp_path / "empty").touch(0o700)
    with pytest.raises(ApplicationError, match=r"cannot start .*empty: Exec format error"):
        finished(str(tmp_path / "empty"))


def test_a_daemon_ends_with_the_command(finished):
    copy = finished("sh", "-c", f"{DAEMON} exit 7")
    assert [(each.code, each.failed) for each in copy.exits] == [(7, True)]
    assert process_state(daemon_in(copy.output.path)) is None


def test_pause_kill_and_stop_reach_daemons_that_ignore_sigterm(started):
    async def scenario():
        async with started("sh", "-c", f"{DAEMON} sleep 60") as copy:
            await until(lambda: copy.output.matched)
            first = daemon_in(copy.output.path)
            copy.pause()
            await until(lambda: process_state(first) == "T")
            copy.resume()
            await until(lambda: process_state(first) == "S")
            await copy.kill()
            assert process_state(first) is None
            await copy.start()
            await until(lambda: daemon_in(copy.output.path) != first)
            copy.pause()
        assert process_state(daemon_in(copy.output.path)) is None
        assert [(each.ending, each.code) for each in copy.exits] == [
            (Ending.KILLED, -9),
            (Ending.STOPPED, -9),
        ]

    asyncio.run(scenario())


def test_nothing_outlives_a_killed_harness():
    supervisor = shlex.join([sys.executable, *process.process_tree_reaper.python_arguments()])
    command = ["sh", "-c", f'{supervisor} $$ 60 sh -c "$0"; exit', f"{DAEMON} sleep 60"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as harness:
        daemon = int(harness.stdout.readline().split()[1])
        harness.kill()
    asyncio.run(until(lambda: process_state(daemon) is None))


@pytest.mark.parametrize("flood", ["seq 300000", "head -c 2000000 /dev/zero"])
def test_a_flood_is_bounded_and_keeps_its_end(finished, monkeypatch, flood):
    monkeypatch.setattr(output, "MOST_BYTES", 200_000)
    log = finished("sh", "-c", rf"{flood}; printf '\n\033[31mend\033[2J\377'").output.path
    assert log.stat().st_size < 600_000
    assert b"lines were not saved" in log.read_bytes()
    [last] = last_lines(log, 1)
    assert last.startswith("end")
    assert last.isprintable()
    assert list(read_output(log, 100))[-1] == (1_500_000_000, b"\033[31mend\033[2J\377")


def test_readiness(started):
    async def answer(reader, writer):
        status = 200 if b"/2" in await reader.read(1000) else 503
        writer.write(b"HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n" % status)
        writer.close()

    async def scenario():
        async with started("sleep", "60") as copy, await asyncio.start_server(answer, "127.0.0.1") as server:
            at = "{}:{}".format(*server.sockets[0].getsockname())
            for text in (f"tcp:{at}", f"http://{at}/{{copy}}", "exec:test {copy} = 2"):
                assert await Readiness(text).holds(copy), text
            for text in ("connected", "output:pid", f"http://{at}/other", "exec:false"):
                assert not await Readiness(text).holds(copy), text

    asyncio.run(scenario())


def test_connections_belong_to_the_copy_whose_descendant_holds_them(started):
    async def scenario():
        accepted = asyncio.Queue()
        async with await asyncio.start_server(
            lambda _, each: accepted.put_nowait(each), "127.0.0.1"
        ) as server:
            ours = server.sockets[0].getsockname()
            dial = "(setsid sleep 60 </dev/tcp/{}/{} &); sleep 60".format(*ours)
            async with started("sleep", "60") as idle, started("bash", "-c", dial, name="app2") as dialing:
                with contextlib.closing(await accepted.get()) as connection:
                    for copies, expected in (([idle, dialing], "app2"), ([], r"pid\d+")):
                        with contextlib.closing(Dialers(copies)) as dialers:
                            assert re.fullmatch(
                                expected, await dialers.name(connection.get_extra_info("peername"), ours)
                            )

    asyncio.run(scenario())


def test_the_last_connection_of_a_stopped_writer_is_not_the_only_copys(started):
    async def scenario():
        accepted = asyncio.Queue()
        async with await asyncio.start_server(
            lambda _, each: accepted.put_nowait(each), "127.0.0.1"
        ) as server:
            ours = server.sockets[0].getsockname()
            dial = "sleep 60 </dev/tcp/{}/{}".format(*ours)
            async with started("sleep", "60") as idle, started("bash", "-c", dial, name="writer") as writer:
                with (
                    contextlib.closing(await accepted.get()) as connection,
                    contextlib.closing(Dialers([idle], [writer])) as dialers,
                ):
                    await writer.stop()
                    peer = connection.get_extra_info("peername")
                    assert await dialers.name(peer, ours) == "writer"
                    assert await dialers.name(("127.0.0.2", peer[1]), ours) == idle.name
                    writer.now = lambda: writer.exits[-1].at_ns + 2 * 10**9
                    assert await dialers.name(peer, ours) == idle.name

    asyncio.run(scenario())
