"""A hung Toxiproxy of ours is replaced, with its links as they should be. Somebody else's is an error."""

from __future__ import annotations

import asyncio
import os
import signal
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager, closing, contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from gauntlet.harness.application.per_process_links import own_links
from gauntlet.harness.targets.links import CLIENT, PEER, SWALLOW_DOWN, Link, Links, Toxic, links_through
from gauntlet.harness.tools.ports import PortPool
from gauntlet.harness.tools.spawn import Child
from gauntlet.harness.toxiproxy import InvalidToxic, ToxiproxyServer, ToxiproxyUnreachable, start_toxiproxy
from support import DEADLINE
from support.toxiproxy_hang import DELAY, HOST, LIMIT, SLICER, deadlock

pytestmark = [pytest.mark.integration, pytest.mark.needs("toxiproxy")]

Run = Callable[[Coroutine[Any, Any, None]], None]
NOWHERE = f"{HOST}:1"


@asynccontextmanager
async def real_server(folder: Path) -> AsyncIterator[ToxiproxyServer]:
    server = await start_toxiproxy("real", folder / "log")
    try:
        yield server
    finally:
        assert server.child is not None
        server.child.signal(signal.SIGKILL)  # a hung one would use up its grace
        await server.stop()


@asynccontextmanager
async def three_links(server: ToxiproxyServer) -> AsyncIterator[Links]:
    links = links_through(server, None, None, print)
    with closing(PortPool()) as ports:
        try:
            for kind, dialer, target in ((CLIENT, "client", "m1"), (PEER, "m1", "m2"), (PEER, "m2", "m1")):
                await links.create(kind, dialer, target, NOWHERE, f"{HOST}:{ports.take()}")
            yield links
        finally:
            await links.close(delete=server.child is None)


def freeze(server: ToxiproxyServer) -> Child:
    assert server.child is not None
    server.child.signal(signal.SIGSTOP)
    os.waitid(os.P_PID, server.child.pid, os.WSTOPPED)
    return server.child


@contextmanager
def frozen(server: ToxiproxyServer, links: Links) -> Iterator[None]:
    """Stops the server's process, and has the links give it up soon. Its successor gets the usual time."""
    requests, restart = links._api._requests, links._restart
    assert restart is not None
    usual, requests._timeout = requests._timeout, 0.05

    async def restart_patiently() -> None:
        requests._timeout = usual
        await restart()

    links._restart = restart_patiently
    freeze(server)
    yield
    links._restart = restart


async def toxics_of(links: Links, link: Link) -> list[str]:
    return [toxic.type for toxic in (await links.state(link)).toxics]


@pytest.mark.parametrize(
    ("before", "added"),
    [(SLICER, DELAY), (LIMIT, SLICER), (SLICER, None), (LIMIT, None)],
    ids=["add to sliced", "add to throttled", "remove slicer", "remove limit"],
)
def test_a_change_that_deadlocks_is_made(
    tmp_path: Path, run: Run, before: Toxic, added: Toxic | None
) -> None:
    async def main() -> None:
        async with real_server(tmp_path) as server, three_links(server) as links:
            began: list[float] = []

            async def change(link: Link) -> None:
                began.append(time.monotonic())
                await (links.poison("f2", [link], [added]) if added else links.release("f1"))

            link = await deadlock(links, "stub", {"f1": before}, change)
            (replacement,) = links.replacements
            assert f"/proxies/{link.name}/toxics" in replacement.reason
            assert began[0] <= replacement.start < replacement.end <= time.monotonic()
            assert replacement.links == tuple(links.all())
            assert await toxics_of(links, link) == ([before.type, added.type] if added else [])
            await links.release("f1")
            await links.release("f2")
            assert await links.unclean() == []

    run(main())


def test_calls_at_once_and_a_second_deadlock(tmp_path: Path, run: Run) -> None:
    """The removal of the first toxic hangs while it takes off the one that follows, which has to stay."""

    async def main() -> None:
        async with real_server(tmp_path) as server, three_links(server) as links:

            async def at_once(link: Link) -> None:
                await asyncio.gather(links.poison("f2", [link], [SLICER]), links.cut("f3", "m1", "m2"))

            await deadlock(links, "first", {}, at_once)
            await links.release("f2")
            assert await links.unclean() == ["peer-m1-m2 is disabled", "peer-m2-m1 is disabled"]
            link = await deadlock(links, "second", {"f4": LIMIT, "f5": SLICER}, lambda _: links.release("f4"))
            assert await toxics_of(links, link) == ["slicer"]
            assert len(links.replacements) == 2

    run(main())


def test_the_new_server_has_all_that_the_old_one_had(tmp_path: Path, run: Run) -> None:
    async def main() -> None:
        async with real_server(tmp_path) as server, three_links(server) as links:
            with closing(PortPool()) as ports:
                await links.move(links.client("m1"), ports.take())
                await links.redirect(links.client("m1"), f"{HOST}:2", None)
                await links.block("f1", [links.peer("m1", "m2")])
                await links.poison("f2", links.all(), [SWALLOW_DOWN, Toxic("latency", "upstream", {}, 0.5)])
                with pytest.raises(InvalidToxic):
                    await links.poison("f3", links.all(), [Toxic("bandwidth", "upstream", {"rate": -1})])
                asked = time.monotonic()
                before, old = [await links.state(link) for link in links.all()], server.child
                stopped = time.monotonic()
                with frozen(server, links):
                    assert [await links.state(link) for link in links.all()] == before
                assert old is not None
                assert server.child is not None
                assert old.returncode == -signal.SIGKILL
                assert links.processes == [os.getpid(), server.child.pid]
                assert asked < links.replacements[0].start < stopped, "it counts from the last response"

    run(main())


def test_every_kind_of_call_survives_a_hang(tmp_path: Path, run: Run) -> None:
    async def main() -> None:
        async with real_server(tmp_path) as server, three_links(server) as links:
            link = links.client("m1")
            calls: list[tuple[Callable[[], Awaitable[object]], list[str]]] = [
                (lambda: links.block("f1", [link]), ["client-m1 is disabled"]),
                (lambda: links.release("f1"), []),
                (lambda: links.bounce("f2", links.all()), []),
                (lambda: links.redirect(link, f"{HOST}:2", None), []),
                (lambda: links.create(CLIENT, "client", "m2", NOWHERE, f"{HOST}:0"), []),
                (links.unclean, []),
            ]
            for number, (call, unclean) in enumerate(calls, 1):
                with frozen(server, links):
                    await call()
                assert len(links.replacements) == number
                assert await links.unclean() == unclean
            assert (await links.state(link)).upstream == f"{HOST}:2"

    run(main())


def test_the_links_of_a_command_s_copies_survive_a_deadlock(tmp_path: Path, run: Run) -> None:
    async def main() -> None:
        copies: Any = [SimpleNamespace(name="app1")]
        members: Any = {"m1": SimpleNamespace(endpoint=NOWHERE, tls=None)}
        said: list[str] = []
        async with own_links(copies, members, "real", tmp_path / "log", said.append) as links:
            await links.block("f1", links.all())
            await deadlock(links, "stub", {"f2": SLICER}, lambda _: links.release("f2"))
            assert await links.unclean() == ["app1-m1 is disabled"]
            assert len(said) == len(links.replacements) == 1

    run(main())


def test_a_slow_server_is_kept(tmp_path: Path, run: Run) -> None:
    async def main() -> None:
        async with real_server(tmp_path) as server, three_links(server) as links:
            child = freeze(server)
            cut = asyncio.create_task(links.cut("f1", "m1", "m2"))
            with closing(server.client(0.2)) as impatient, pytest.raises(ToxiproxyUnreachable):
                await asyncio.to_thread(impatient.version)
            child.signal(signal.SIGCONT)
            await cut
            assert server.child is child
            assert links.replacements == []

    run(main())


def test_a_replacement_that_fails_is_an_error_from_then_on(tmp_path: Path, run: Run) -> None:
    async def main() -> None:
        async with real_server(tmp_path) as server, three_links(server) as links:
            server._command = ["false"]
            with frozen(server, links):
                for _ in range(2):
                    with pytest.raises(
                        ToxiproxyUnreachable, match=r"could not be replaced: .* ended at once"
                    ):
                        await links.unclean()

    run(main())


def test_somebody_else_s_server_fails_promptly_and_keeps_serving_others(tmp_path: Path, run: Run) -> None:
    async def main() -> None:
        async with real_server(tmp_path) as server:
            with closing(server.client(DEADLINE)) as theirs:
                theirs.create("theirs", NOWHERE, f"{HOST}:0")
                async with three_links(await start_toxiproxy(server.url, tmp_path / "unused")) as links:
                    listening = links.client("m1").listen
                    with pytest.raises(ToxiproxyUnreachable, match="did not start: restart that server"):
                        await deadlock(links, "stub", {"f1": SLICER}, lambda _: links.release("f1"))
                    links._api._requests._timeout = 3600  # nothing may wait for that
                    with pytest.raises(ToxiproxyUnreachable, match="did not start"):
                        await links.release("f1")
                assert theirs.disable("theirs")
                with pytest.raises(ConnectionRefusedError):
                    await asyncio.open_connection(*listening)

    run(main())


def test_somebody_else_s_server_is_used_again_when_it_recovers(tmp_path: Path, run: Run) -> None:
    async def main() -> None:
        async with (
            real_server(tmp_path) as server,
            three_links(await start_toxiproxy(server.url, tmp_path / "unused")) as links,
        ):
            child = freeze(server)
            links._api._requests._timeout = 0.05
            with pytest.raises(ToxiproxyUnreachable, match="did not start"):
                await links.unclean()
            links._api._requests._timeout = DEADLINE
            child.signal(signal.SIGCONT)
            await asyncio.to_thread(links._api.version)
            assert await links.unclean() == []

    run(main())
