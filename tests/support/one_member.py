"""A whole member of the reference node in the test's own process."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

from gauntlet.reference.server.config import build
from gauntlet.reference.server.flags import parse
from gauntlet.reference.server.log import Logger
from gauntlet.reference.server.member import Member
from gauntlet.reference.server.system import real_host

from support import DEADLINE


def alone(folder: Path, client: int, peer: int, *more: str) -> list[str]:
    clients, peers = f"http://127.0.0.1:{client}", f"http://127.0.0.1:{peer}"
    return [
        *("--name", "m", "--data-dir", str(folder / "data"), "--initial-cluster", f"m={peers}"),
        *("--listen-client-urls", clients, "--advertise-client-urls", clients),
        *("--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers, "--unsafe-no-fsync", *more),
    ]


def run_member(flags: list[str], work: Callable[[Member], Any]) -> None:
    """Runs `work` with a member in this process."""

    async def go() -> None:
        ended: list[str | None] = []
        log = Logger("fatal", ("stderr",), "json", None)
        member = Member(build(parse(flags, {})), log, real_host(), ended.append)
        try:
            await member.start()
            await work(member)
        finally:
            await member.stop()
        assert ended == []

    asyncio.run(asyncio.wait_for(go(), DEADLINE))
