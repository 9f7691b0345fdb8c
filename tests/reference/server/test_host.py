"""What a member asks of its host, and what the host of a process answers."""

from __future__ import annotations

import asyncio
import json
import random
import resource
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import bcrypt
import pytest
from gauntlet.api.errors import CANCELED, RpcError
from gauntlet.api.wire.http1_client import HttpClientConnection, HttpResponse
from gauntlet.api.wire.origin import Origin
from gauntlet.api.wire.types import Context
from gauntlet.reference.server.config import build
from gauntlet.reference.server.flags import parse
from gauntlet.reference.server.host import Clock
from gauntlet.reference.server.life import live_in
from gauntlet.reference.server.log import Logger
from gauntlet.reference.server.passwords import BcryptPasswords
from gauntlet.reference.server.system import Thread, real_host

DEADLINE = 20.0


async def get(url: str, path: str) -> HttpResponse:
    connection = await HttpClientConnection.open(Origin.parse(url), timeout=DEADLINE)
    try:
        return await connection.fetch("GET", path, timeout=DEADLINE)
    finally:
        connection.close()


def test_a_life_in_a_loop_by_another_clock(tmp_path: Path, ports: Callable[[int], list[int]]) -> None:
    """Every listener and the log have the time from the host."""
    client, peer, metrics = (f"http://127.0.0.1:{port}" for port in ports(3))
    flags = [
        *(f"--data-dir={tmp_path / 'data'}", "--unsafe-no-fsync", f"--listen-metrics-urls={metrics}"),
        *(f"--listen-client-urls={client}", f"--advertise-client-urls={client}"),
        *(f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"),
        f"--initial-cluster=default={peer}",
    ]
    lines = tmp_path / "log"
    host = replace(real_host(), clock=Clock(time.monotonic, lambda: 365 * 86_400.0))

    async def go() -> None:
        stop = asyncio.Event()
        members: list[Any] = []
        log = Logger("info", (str(lines),), wall=host.clock.wall)
        life = asyncio.create_task(live_in(build(parse(flags, {})), log, host, stop, members.append))
        await asyncio.sleep(0)  # now its sockets listen, and who comes early waits
        for url, path in ((client, "/version"), (metrics, "/health"), (peer, "/raft/probing")):
            answer = await get(url, path)
            assert answer.headers["date"] == "Fri, 01 Jan 1971 00:00:00 GMT"
        assert json.loads(answer.body)["Now"] == "1971-01-01T00:00:00Z"
        assert len(members) == 1
        stop.set()
        assert await life is None
        log.close()

    asyncio.run(asyncio.wait_for(go(), 2 * DEADLINE))
    assert {json.loads(line)["ts"] for line in lines.read_text().splitlines()} == {
        "1971-01-01T00:00:00.000000Z"
    }


def test_a_thread_works_in_order_until_something_fails() -> None:
    async def go() -> None:
        done: list[int] = []
        failed: asyncio.Future[Exception] = asyncio.get_running_loop().create_future()
        thread = Thread("test", failed.set_result)
        for number in (2, 1, 0, 4):
            thread.submit(lambda number=number: 1 // number, lambda number=number: done.append(number))
        assert isinstance(await failed, ZeroDivisionError)
        await thread.close()
        assert done == [2, 1]

    asyncio.run(asyncio.wait_for(go(), DEADLINE))


def test_a_member_may_open_as_many_files_as_the_system_allows(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each connection is one, and at the limit no snapshot can be saved."""
    asked: list[tuple[int, int]] = []
    monkeypatch.setattr(resource, "getrlimit", lambda _: (1024, 4096))
    monkeypatch.setattr(resource, "setrlimit", lambda _, limits: asked.append(limits))
    real_host()
    assert asked == [(4096, 4096)]


class Inline:
    """Implements host.Worker: at once."""

    def submit(self, work: Callable[[], None], then: Callable[[], None], /) -> None:
        work()
        then()

    async def close(self) -> None: ...


def test_the_password_of_a_cancelled_call_is_not_computed(monkeypatch: pytest.MonkeyPatch) -> None:
    queued: list[Any] = []
    worker = Inline()
    monkeypatch.setattr(worker, "submit", lambda *job: queued.append(job))
    passwords, call, found = BcryptPasswords(4, random.Random(1), lambda: worker), Context(), []
    hashed = bcrypt.hashpw(b"a", bcrypt.gensalt(4))
    passwords.compare("a", hashed, found.append, Context())
    passwords.compare("a", hashed, found.append, call)
    passwords.hash("a", found.append, call)
    call.cancel()
    for job in queued:
        Inline().submit(*job)
    assert found == [True, False, CANCELED]


def test_passwords_follow_from_what_is_drawn() -> None:
    def hashes(seed: int) -> tuple[list[Any], str]:
        passwords = BcryptPasswords(4, random.Random(seed), Inline)
        found: list[bytes | RpcError] = []
        for secret in ("a", "a", "ä" * 36):
            passwords.hash(secret, found.append)
            (hashed,) = found[-1:]
            assert isinstance(hashed, bytes)
            assert hashed.startswith(b"$2a$04$")
            equal: list[bool] = []
            passwords.compare(secret, hashed, equal.append)
            passwords.compare(secret + "?" * (secret == "a"), hashed, equal.append)
            assert equal == [True, secret != "a"]
        passwords.hash("x" * 73, found.append)
        assert isinstance(found.pop(), RpcError)
        return found, passwords.token_prefix()

    assert hashes(1) == hashes(1)
    (first, again, _), prefix = hashes(1)
    assert first != again
    assert first != hashes(2)[0][0]
    assert len(prefix) == 16
    assert prefix.isalpha()


@pytest.mark.parametrize("waiting", [1, 40])
def test_passwords_that_nobody_waits_for(waiting: int) -> None:
    """A member that stops lets what is being hashed end, and no more."""

    async def go() -> None:
        host = real_host()
        passwords = BcryptPasswords(8, host.random, lambda: host.make_worker("bcrypt", lambda _: None))
        for _ in range(waiting):
            passwords.hash("a", lambda _: pytest.fail("the member has stopped"))
        await passwords.close()

    asyncio.run(asyncio.wait_for(go(), DEADLINE))
