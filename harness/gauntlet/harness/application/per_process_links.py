"""Identifies the process that opened a connection, and creates the links through which it reaches a member.

    copy -> relay -> the copy's own link -> the member's client link -> member

A copy is one process of the service under test. A fault on a member's client link affects all copies, and a
fault on a copy's own link affects only that copy. Own links cost a second hop, and exist only in runs with
such a fault.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing
from pathlib import Path
from typing import Final

from gauntlet.harness.application.process import Copy
from gauntlet.harness.application.process_tree_reaper import descendants
from gauntlet.harness.targets.base import Member
from gauntlet.harness.targets.links import CLIENT, Links, links_through
from gauntlet.harness.targets.network.socket_owner import Address, DialerLookup
from gauntlet.harness.tools.ports import PortPool
from gauntlet.harness.tools.process_info import sessions
from gauntlet.harness.toxiproxy.launch import OURS, start_toxiproxy

HOST: Final = "127.0.0.1"


def process_name(pid: int) -> str:
    return f"pid{pid}"


class Dialers:
    """Finds the name of the process that opened a connection: that of a copy of the service under test, or
    `pid1234` for any other process.

    A descendant of a client gets that client's name, as under `etcdctl lock`, unless the client is the test
    process that owns the cluster.
    """

    def __init__(self, copies: Sequence[Copy], helpers: Sequence[Copy] = ()) -> None:
        """Sets up the lookup of which process opened a connection. `copies` are the processes of the service
        under test, and `helpers` are the run's other commands.
        """
        self._copies, self._helpers = copies, helpers
        self._lookup = DialerLookup()
        self._names: dict[int, str] = {}

    def close(self) -> None:
        self._lookup.close()

    async def name(self, dialer: Address, ours: Address) -> str:
        only = self._copies[0].name if len(self._copies) == 1 else ""  # it may be in a container
        helpers = [helper.name for helper in self._helpers if helper.running or helper.leaving]
        if only and not helpers:
            return only
        found = await asyncio.to_thread(self._owner, dialer, ours)
        if not found and dialer[0] == ours[0]:  # from this machine, and closed already
            found = next((helper.name for helper in self._helpers if helper.leaving), "")
        return found if found in helpers else only or found or f"port{dialer[1]}"

    def _owner(self, dialer: Address, ours: Address) -> str:
        names = self._names
        if pid := self._lookup.holder(dialer, ours, names):
            return names[pid]
        living = sessions()
        names = {pid: name for pid, name in names.items() if pid in living}
        names |= {pid: copy.name for copy in (*self._copies, *self._helpers) for pid in copy.pids()}
        if pid := self._lookup.holder(dialer, ours, names) or self._lookup.holder(dialer, ours, living):
            parents = (each for each in names if each != os.getpid() and pid in descendants(each))
            if pid not in names:
                names[pid] = names.get(next(parents, 0), process_name(pid))
        self._names = names
        return names.get(pid, "")


@asynccontextmanager
async def own_links(
    copies: Sequence[Copy],
    members: Mapping[str, Member],
    toxiproxy: str,
    log: Path,
    say: Callable[[str], None],
) -> AsyncIterator[Links]:
    """Creates a proxied link from each copy of the service under test to each member, and yields the links.

    They run in a separate Toxiproxy, because the target's may be in a container or on another machine.
    """
    async with AsyncExitStack() as stack:
        ports = stack.enter_context(closing(PortPool(HOST)))
        server = await start_toxiproxy(toxiproxy if toxiproxy in OURS else "auto", log)
        stack.push_async_callback(server.stop)
        links = links_through(server, None, next(iter(members.values())).tls, say)
        stack.push_async_callback(links.close)
        for copy in copies:
            for name, member in members.items():
                await links.create(CLIENT, copy.name, name, member.endpoint, f"{HOST}:{ports.take()}")
        yield links
