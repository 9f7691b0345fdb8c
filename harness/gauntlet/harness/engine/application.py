"""The application of a run: a relay before each member, and the copies of the command, if there is one."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, closing
from dataclasses import replace
from functools import partial

from gauntlet.harness.application.access import access, address
from gauntlet.harness.application.output import Output, last_lines, log_of
from gauntlet.harness.application.process import COPY, ENDPOINTS, ApplicationError, Copy
from gauntlet.harness.application.readiness import Readiness
from gauntlet.harness.application.routes import Dialers, own_links
from gauntlet.harness.engine.fault_choice import possible
from gauntlet.harness.engine.prepare import PreparedRun
from gauntlet.harness.engine.recorder import Recorder
from gauntlet.harness.engine.store_watch import StoreWatch
from gauntlet.harness.engine.usage import Usage
from gauntlet.harness.faults.application import AppCut
from gauntlet.harness.faults.fault import ROOT, FaultContext
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import Members
from gauntlet.harness.relay.server import Relay, Route
from gauntlet.harness.targets.dialer import Address
from gauntlet.harness.targets.links import Links
from gauntlet.harness.tasks import ended, shielded
from gauntlet.harness.transport.credentials import Credentials
from gauntlet.workloads.client import ALL, Client

_LOOK_AGAIN = 0.05


class Application:
    """Within `addresses`: `listen`, `start`, `stop`, and in any case `close`.

    `over` is set when every copy has ended by itself, or when a standing cluster is to stop.
    """

    def __init__(self, run: PreparedRun, directory: RunDirectory, record: Members) -> None:
        self.over = asyncio.Event()
        self._run, self._plan, self._directory, self._record = run, run.plan, directory, record
        self._ready = Readiness(run.plan.ready)
        self._copies: list[Copy] = []
        self._links: Links | None = None
        self._stack = AsyncExitStack()

    @asynccontextmanager
    async def addresses(self) -> AsyncIterator[None]:
        """Changes the members' endpoints, so it comes before the run's own clients connect."""
        plan, target = self._plan, self._run.target
        login = Credentials(None, ROOT, ROOT) if plan.auth else Credentials()
        async with access(
            target, Credentials.read(plan.credentials) if plan.foreign else login
        ) as self._access:
            self._members, self.variables = target.members | target.spares, self._access.variables
            yield

    async def listen(
        self, recorder: Recorder, numbers: Iterator[int], usage: Usage, store: StoreWatch
    ) -> None:
        """numbers: of clients, unused."""

        def new_client() -> int:
            usage.clients.add(number := next(numbers))
            return number

        plan, stack = self._plan, self._stack
        for number, name in enumerate(plan.copy_names, 1):
            output = Output(log_of(self._directory.path, name), recorder.now, self._ready.pattern)
            variables = self.variables | {COPY: str(number), "GAUNTLET_SEED": str(plan.seed)}
            self._copies.append(Copy(name, plan.application, variables, output, recorder.now))
        if any(issubclass(kind, AppCut) for kind in possible(plan, self._run.faults)):
            log = log_of(self._directory.path, "toxiproxy")
            self._links = await stack.enter_async_context(
                own_links(self._copies, self._members, plan.toxiproxy, log)
            )
        self._dialers = stack.enter_context(closing(Dialers(self._copies)))
        relay = Relay(recorder, new_client, store.told)
        stack.push_async_callback(relay.close)
        for name, where in self._access.addresses.items():
            await relay.listen(
                name, where, partial(self._route, name), self._access.tls, self._members[name].tls
            )
        stack.push_async_callback(self._stop_copies)

    async def _route(self, member: str, peer: Address) -> Route:
        name = await self._dialers.name(peer, self._access.addresses[member])
        upstream, life = address(self._members[member].endpoint), 0
        if copy := next((each for each in self._copies if each.name == name), None):
            copy.connected, life = True, copy.life
            upstream = self._links.client(member, name).listen if self._links else upstream
        return Route(name, life, upstream)

    async def start(self) -> None:
        """Returns when each copy is ready, or has connected and ended. Else ApplicationError."""
        for copy in self._copies:
            await copy.start()
        self._stack.push_async_callback(ended, asyncio.create_task(self._until_all_exit(), name="command"))
        waiting = self._copies
        try:
            async with asyncio.timeout(self._plan.ready_timeout):
                while waiting := [each for each in waiting if not await self._settled(each)]:  # noqa: ASYNC110
                    await asyncio.sleep(self._ready.interval)
        except TimeoutError:
            copy, limit = waiting[0], f"within {self._plan.ready_timeout:g} s (--ready-timeout)"
            what = (
                f"was not ready ({self._plan.ready})" if copy.connected else "did not connect to the cluster"
            )
            raise _error(copy, f"{copy.name} {what} {limit}") from None

    async def _settled(self, copy: Copy) -> bool:
        if not copy.exited:
            return await self._ready.holds(copy)
        await copy.wait()
        _require_connection(copy)
        return True

    async def _until_all_exit(self) -> None:
        while not all(copy.exited for copy in self._copies):  # noqa: ASYNC110
            await asyncio.sleep(_LOOK_AGAIN)
        self.over.set()

    def added_to(self, context: FaultContext) -> FaultContext:
        return replace(context, copies=list(self._copies), copy_links=self._links)

    async def stop(self) -> None:
        """ApplicationError for a copy that was ready, but never used the cluster."""
        await self.close()
        for copy in self._copies:
            _require_connection(copy)

    async def close(self) -> None:
        await shielded(self._stack.aclose())

    async def _stop_copies(self) -> None:
        await asyncio.gather(*(copy.stop() for copy in self._copies))
        self._record.exits = [each for copy in self._copies for each in copy.exits]

    async def finish(self, etcd: Client) -> None:
        """The final read: its keys may be anywhere."""
        await etcd.range(b"\0", ALL)


def _require_connection(copy: Copy) -> None:
    if not copy.connected:
        raise _error(copy, f"{copy.exits[-1]}, and never connected to the cluster")


def _error(copy: Copy, what: str) -> ApplicationError:
    if not copy.connected and not any(each.failed for each in copy.exits):
        what += f"; it has to use ${ENDPOINTS}, or {{endpoints}} in its arguments"
    if said := last_lines(copy.output.path, 8):
        what += f"; it said: {' | '.join(said)} (output in {copy.output.path})"
    return ApplicationError(what)
