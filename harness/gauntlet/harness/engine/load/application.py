"""Runs the user's application: a relay in front of each member, and the processes of its command, if any."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from dataclasses import replace
from functools import partial
from random import Random

from gauntlet.checkers.application.guards import Guard
from gauntlet.checkers.application.traffic import VERIFIER, WRITER
from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd.watches import order
from gauntlet.harness.application.cluster_access import access, address
from gauntlet.harness.application.connection_faults import Gate
from gauntlet.harness.application.learned_activities import LONGEST_TTL, Habits
from gauntlet.harness.application.output import Output, last_lines, log_of
from gauntlet.harness.application.per_process_links import HOST as LOOPBACK
from gauntlet.harness.application.per_process_links import Dialers, own_links, process_name
from gauntlet.harness.application.process import (
    ADDRESSES,
    COPY,
    ENDPOINTS,
    HOST,
    PORT,
    ApplicationError,
    Copy,
)
from gauntlet.harness.application.readiness import Readiness
from gauntlet.harness.application.recovery import Recovery
from gauntlet.harness.application.recovery_rules import Debts
from gauntlet.harness.application.relay.server import Relay, Route
from gauntlet.harness.application.traffic_trigger_state import Moments
from gauntlet.harness.engine.clients.store_watch import StoreWatch
from gauntlet.harness.engine.load.request_kinds_sent import Usage
from gauntlet.harness.engine.planning.fault_choice import possible
from gauntlet.harness.engine.planning.prepare import PreparedRun
from gauntlet.harness.engine.recorder import Recorder
from gauntlet.harness.faults.declaration import declaration_of
from gauntlet.harness.faults.fault import ROOT, FaultContext
from gauntlet.harness.faults.kinds.traffic_triggered import PATIENCE
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import Lapse, Members, Recovered
from gauntlet.harness.targets.base import TargetError
from gauntlet.harness.targets.links import Links
from gauntlet.harness.targets.network.socket_owner import Address
from gauntlet.harness.tools.cancel_safe_asyncio import ended, shielded
from gauntlet.harness.transport.load_credentials import Credentials
from gauntlet.workloads.client import ALL, Client

_LOOK_AGAIN = 0.05


class Application:
    """Manages the user's application during a run: its processes, and the relay that records their traffic.

    Inside the `addresses` block, call `listen`, `start` and `stop`, and in any case `close`. `over` is set
    when every process (copy) has exited by itself, or when a standing cluster is to stop.
    """

    def __init__(
        self, run: PreparedRun, directory: RunDirectory, record: Members, say: Callable[[str], None]
    ) -> None:
        self.over, self._say = asyncio.Event(), say
        self._run, self._plan, self._directory, self._record = run, run.plan, directory, record
        self._ready = Readiness(run.plan.ready)
        self._copies: list[Copy] = []
        self._helpers: dict[str, Copy] = {}
        self._given_names: dict[str, str] = {}  # by process
        self._moments: Moments | None = None
        self.recovery: Recovery | None = None
        self._verified: list[Recovered] = []
        self._links: Links | None = None
        self._limit = 0.0  # the default limit that the command has reached, in seconds
        self._stack = AsyncExitStack()

    @asynccontextmanager
    async def addresses(self) -> AsyncIterator[None]:
        """Sets up the addresses at which the application reaches the members, for the duration of the block.

        This changes the members' endpoints, so enter it before the run's own clients connect.
        """
        plan, target = self._plan, self._run.target
        login = Credentials(None, ROOT, ROOT) if plan.auth else Credentials()
        async with access(
            target, login if target.spec.features.managed else Credentials.read(plan.credentials)
        ) as self._access:
            self._members, self.variables = target.members | target.spares, self._access.variables
            yield

    async def listen(
        self, recorder: Recorder, numbers: Iterator[int], usage: Usage, store: StoreWatch
    ) -> None:
        """Starts the proxy in front of each member that records the application's traffic, and prepares the
        application's processes without starting them.

        `numbers` yields unused client numbers.
        """

        def new_client() -> int:
            usage.clients.add(number := next(numbers))
            return number

        plan, stack = self._plan, self._stack
        addresses = [self.address_of(name) for name in self._run.target.members]
        host, _, port = addresses[0].rpartition(":")
        shared = self.variables | {ADDRESSES: ",".join(addresses), HOST: host, PORT: port}
        shared |= {"GAUNTLET_SEED": str(plan.seed), "GAUNTLET_RUN": str(self._directory.path.absolute())}

        def process(name: str, number: int, command: Sequence[str]) -> Copy:
            output = Output(log_of(self._directory.path, name), recorder.now, self._ready.pattern)
            return Copy(name, command, shared | {COPY: str(number)}, output, recorder.now)

        self._copies += (process(name, n, plan.application) for n, name in enumerate(plan.copy_names, 1))
        for name, command in ((WRITER, plan.writer), (VERIFIER, plan.verify)):
            self._helpers |= {name: process(name, 0, ("sh", "-c", command))} if command else {}
        if any(declaration_of(kind).copy_links for kind in possible(plan, self._run.faults)):
            log = log_of(self._directory.path, "toxiproxy")
            self._links = await stack.enter_async_context(
                own_links(self._copies, self._members, plan.toxiproxy, log, self._say)
            )
        self._dialers = stack.enter_context(closing(Dialers(self._copies, [*self._helpers.values()])))
        relay = self._relay = Relay(recorder, new_client, store.told)
        stack.push_async_callback(relay.close)
        fixed = [(next(iter(self._members)), (LOOPBACK, plan.port))] if plan.port else []
        for name, where in (*self._access.addresses.items(), *fixed):
            route = partial(self._route, name, where)
            await relay.listen(name, where, route, self._access.tls, self._members[name].tls)
        stack.push_async_callback(self._stop_copies)
        if self._copies and (self._run.faults.faults or plan.awaited_seconds):
            self._follow_habits(recorder, store)

    def _follow_habits(self, recorder: Recorder, store: StoreWatch) -> None:
        plan = self._plan
        guards = [Guard(*map(order, lock.partition("=")[::2])) for lock in dict.fromkeys(plan.locks)]

        def lives() -> dict[str, int]:
            return {copy.name: copy.life for copy in self._copies if not copy.exited}

        habits = Habits(guards, lives, recorder.now, recorder.pending.values())
        recorder.taps.append(habits.take)
        store.listener, debts = habits.changed, Debts(habits)
        longest_ttl = LONGEST_TTL if plan.unlimited else max(plan.duration, PATIENCE * 2)
        self._moments = Moments(
            habits, debts, self._relay.gates, self.over, longest_ttl, plan.fault_scale, Random(plan.seed)
        )
        self.recovery = Recovery(plan, self._run.target, debts, self._copies, self._ready, self._say)

    async def listen_for(self, client: str, addresses: Mapping[str, Address], gate: Gate) -> None:
        """Opens the recording proxy at `addresses`, one per member, whose traffic is all attributed to
        `client`.

        Faults can cut those connections off through `gate`.
        """
        self._relay.gates[client] = gate
        for member, where in addresses.items():
            route = partial(self._route_as, client, member, where)
            await self._relay.listen(member, where, route, self._access.tls, self._members[member].tls)

    async def _route_as(self, client: str, member: str, ours: Address, peer: Address) -> Route:
        """Returns where the recording proxy forwards a new connection to `member`, and attributes it to
        `client`.

        The connection goes from `peer` to `ours`. If it comes from a process other than the test's, that
        process also gets the name `client` when it connects to the addresses that members advertise.
        """
        if (process := await self._dialers.name(peer, ours)) != process_name(os.getpid()):
            self._given_names[process] = client
        return Route(client, 0, address(self._members[member].endpoint), member)

    def address_of(self, member: str) -> str:
        """Returns the `HOST:PORT` of the relay in front of a member or a spare."""
        return "{}:{}".format(*self._access.addresses[member])

    def environment(self) -> dict[str, str]:
        """Returns the application's environment variables, with the endpoints of the current members."""
        scheme = "https" if self._access.tls else "http"
        urls = (f"{scheme}://{self.address_of(name)}" for name in self._run.target.members)
        return self.variables | {ENDPOINTS: ",".join(urls)}

    async def _route(self, member: str, ours: Address, peer: Address) -> Route:
        """Identifies the process behind a new relay connection, and returns where to forward the connection.

        The helper commands (the writer and the verifier) bypass the links that faults break.
        """
        name = await self._dialers.name(peer, ours)
        name = self._given_names.get(name, name)
        member, life = self._relay.gates[name].member or member, 0
        direct = self._run.target.direct_endpoints if name in self._helpers else {}
        upstream = address(direct.get(member, self._members[member].endpoint))
        if copy := next((each for each in self._copies if each.name == name), None):
            copy.connected, life = True, copy.life
            upstream = self._links.client(member, name).listen if self._links else upstream
        return Route(name, life, upstream, member)

    async def start(self) -> None:
        """Starts the application's processes, and waits until each is ready, or has connected and exited.

        Raises ApplicationError otherwise.
        """
        for copy in (*filter(None, [self._helpers.get(WRITER)]), *self._copies):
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
        return replace(context, copies=list(self._copies), copy_links=self._links, moments=self._moments)

    def extend(self, reached: float) -> float:
        """Decides whether the user's command gets more time, once it has run for its limit of `reached`
        seconds.

        Returns the new total, or `reached` to stop it. Only the default limit is extended, and only for a
        command that does not act as a long-running service, by holding a watch, lease or lock.
        """
        longest = self._plan.awaited_seconds
        if not longest:
            return reached
        assert self._moments is not None
        assert self.recovery is not None
        service = self._moments.habits.acts_as_service() or self.recovery.has_failed
        if service or reached >= longest:
            self._limit = reached
            return reached
        self._say(
            f"the command holds no watch, lease or lock, so it may run for {longest:g} s; see --duration"
        )
        return longest

    async def after_faults(self) -> None:
        """Checks and prints whether the user's application has recovered, once the last fault is over.

        It does so only if the application has no time limit and is still running.
        """
        if not (self.recovery and self._plan.unlimited) or self._plan.until or self.over.is_set():
            return
        result = await self.recovery.after_plan()
        if not self.over.is_set():
            self._say(f"the faults are over: {result}")
            self._say(
                "waiting for the command to end; a service never does, so press Ctrl-C or give --duration"
            )

    async def finish_checks(self) -> None:
        """Checks the application's recovery and then runs the --verify command, while its processes still
        run.
        """
        if self.recovery:
            with suppress(TargetError):  # the checks of the members say so
                await self.recovery.finish()
        if verifier := self._helpers.get(VERIFIER):
            self._verified = [Recovered([], 0, None, await self._verify(verifier))]

    async def _verify(self, verifier: Copy) -> list[Lapse]:
        await verifier.start()
        with suppress(TimeoutError):
            await asyncio.wait_for(verifier.wait(), self._plan.ready_timeout)
        await verifier.stop()
        end, said = verifier.exits[-1], " | ".join(last_lines(verifier.output.path, 8))
        brief = f"--verify did not end within {self._plan.ready_timeout:g} s (--ready-timeout)"
        if verifier.exited:
            brief = str(end).replace(VERIFIER, "--verify", 1)
        story = f"{brief}. It said: {said}" if said else f"{brief}."
        if end.failed or not verifier.exited:
            return [Lapse(Code.VERIFY_FAILED.id, brief, story, end.at_ns)]
        return []

    async def stop(self) -> None:
        """Stops the application. Raises ApplicationError if a process was ready but never used the
        cluster.
        """
        await self.close()
        for copy in self._copies:
            _require_connection(copy)

    async def close(self) -> None:
        await shielded(self._stack.aclose())

    async def _stop_copies(self) -> None:
        processes = (*self._copies, *self._helpers.values())
        await asyncio.gather(*(each.stop() for each in processes))
        self._record.recovered = [*(self.recovery.records if self.recovery else ()), *self._verified]
        self._record.exits = [end for each in processes if each.name != VERIFIER for end in each.exits]
        if not all(copy.exited for copy in self._copies):
            self._record.stopped_after = self._limit

    async def finish(self, etcd: Client) -> None:
        """Makes the final read, of the whole store, because the application's keys may be anywhere."""
        await etcd.range(b"\0", ALL)


def _require_connection(copy: Copy) -> None:
    if not copy.connected:
        raise _error(copy, f"{copy.exits[-1]}, and never connected to the cluster")


def _error(copy: Copy, what: str) -> ApplicationError:
    if not copy.connected and not any(each.failed for each in copy.exits):
        what += (
            f"; it has to use ${ENDPOINTS}, or in its arguments {{endpoints}} (URLs), {{etcd-addresses}}"
            " (HOST:PORT,...) or {etcd-host} and {etcd-port}; for a fixed address give --port"
        )
    if said := last_lines(copy.output.path, 8):
        what += f"; it said: {' | '.join(said)} (output in {copy.output.path})"
    return ApplicationError(what)
