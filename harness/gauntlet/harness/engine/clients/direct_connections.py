"""The harness's own connections to the members, which bypass the proxies that inject network faults."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping
from contextlib import AsyncExitStack
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.confinement.guarded_channel import guarded
from gauntlet.harness.confinement.request_allow_list import Guard
from gauntlet.harness.engine.clients.final_reads import READ_ATTEMPTS
from gauntlet.harness.engine.clients.pool import ClientPool
from gauntlet.harness.engine.clients.store_watch import StoreWatch
from gauntlet.harness.engine.planning.prepare import PreparedRun
from gauntlet.harness.faults.observers.status_poller import Witness
from gauntlet.harness.settings.external_limits import probe_key
from gauntlet.harness.targets.authenticated_connection import UserConnection
from gauntlet.harness.targets.capabilities import PROCESS
from gauntlet.workloads.client import ALL, Client

WATCH_SECONDS: Final = 3.0  # until a member lets the store be read, so that it can be watched


class Connections:
    """The harness's own connections to the members, which bypass the proxies that inject network faults.

    It keeps one to each member, in `direct`, and opens further ones on request. The exit stack given to it
    closes them all. The harness watches all keys through the kept connections. The clients that do so log in,
    and so leave an auth token on each.
    """

    def __init__(
        self, run: PreparedRun, clients: ClientPool, guard: Guard | None, stack: AsyncExitStack
    ) -> None:
        self._plan, self._target = run.plan, run.target
        self._clients, self._guard, self._stack = clients, guard, stack
        self.direct: dict[str, EtcdClient] = {}
        self.watchers: dict[str, Client] = {}
        for name in self._target.members:
            self._keep(name)
        self.scope = _scope_of(run)
        """The range of keys that the run may touch."""
        self.store = clients.store = StoreWatch(self.watchers, *self.scope)

    def open(self, endpoint: str) -> EtcdClient:
        """Returns a new connection, whose calls are not recorded."""
        dial = guarded(self._target.wire, self._guard)
        connection = EtcdClient(endpoint, timeout=self._plan.timeout, dial=dial)
        self._stack.push_async_callback(connection.close)
        return connection

    def new_clients(self) -> dict[str, Client]:
        """Returns a recording client of each member, on a new connection."""
        endpoints = self._target.direct_endpoints
        return {name: self._clients.of(self.open(endpoint), name) for name, endpoint in endpoints.items()}

    def witnesses(self) -> Mapping[str, Witness]:
        return {name: self._as_user(name) for name in self.direct}

    async def follow_members(self) -> None:
        """Adds connections and watches for members that have joined the cluster, and drops those of removed
        ones.
        """
        members = self._target.members
        for name in [name for name in self.direct if name not in members]:
            await self.store.remove(name)
            del self.direct[name], self.watchers[name]
        for name in [name for name in members if name not in self.direct]:
            self._keep(name)
            self.store.add(name, self.watchers[name])

    async def log_in(self) -> None:
        """Logs in where necessary, so that the direct connection to each member has a valid token."""
        await asyncio.gather(*map(self._log_in_at, self.watchers))

    async def _log_in_at(self, member: str) -> None:
        if self.watchers[member].user:
            with contextlib.suppress(RpcError):
                await self._as_user(member).refresh_token(probe_key(self._plan.prefix), READ_ATTEMPTS)

    def _as_user(self, member: str) -> UserConnection:
        """Returns the permanent connection to `member`, wrapped to log in and retry if a call lacks a valid
        token.

        It logs in through the client that watches the whole store on this connection. A watch outlives its
        token, so that client would not notice by itself when the token is lost.
        """
        return UserConnection(self.direct[member], self.watchers[member])

    def _keep(self, member: str) -> None:
        """Opens the permanent connection to `member`, and creates the client that watches the store through
        it.

        That client's reads are evidence for the checks, so it has its own timeout, however short the load's
        is.
        """
        self.direct[member] = self.open(self._target.direct_endpoints[member])
        self.watchers[member] = self._clients.of(self.direct[member], member, WATCH_SECONDS)


def _scope_of(run: PreparedRun) -> tuple[bytes, bytes]:
    """Returns the range of keys that the run may touch: all keys, or only those under the run's prefix.

    The prefix applies on an external cluster, and on a store with a partial API, which may refuse a range of
    all keys.
    """
    plan, target = run.plan, run.target
    all_over = plan.relayed or (plan.disposable and not all(kind.mixes for kind in plan.workloads()))
    if (target.can(PROCESS) or all_over) and target.whole:
        return b"\0", ALL
    return f"{plan.prefix}/".encode(), f"{plan.prefix}0".encode()
