"""Injects a fault from the catalog as a background activity during a benchmark."""

from __future__ import annotations

import asyncio
from random import Random
from typing import ClassVar

from gauntlet.harness.bench.background_activities import Activity
from gauntlet.harness.bench.load_generator_pool import BenchError
from gauntlet.harness.bench.null_recorders import NoRecords
from gauntlet.harness.engine.planning.cluster_needs import needs_of_fault
from gauntlet.harness.engine.recorder import RunClock
from gauntlet.harness.faults.fault import ROOT, USERS, Fault, FaultContext
from gauntlet.harness.faults.injection.injector import Injector
from gauntlet.harness.faults.observers.leader import LeaderObserver
from gauntlet.harness.faults.planning.resolve_requested_fault import allowed_kind, request
from gauntlet.harness.faults.registry import BUILT_IN, FaultSpecError
from gauntlet.harness.targets import Target
from gauntlet.harness.targets.capabilities import FAILPOINTS
from gauntlet.harness.targets.deadlines import deadlines_of
from gauntlet.harness.targets.external.unrecorded_client import CALL_SECONDS
from gauntlet.harness.tools.cancel_safe_asyncio import ended
from gauntlet.workloads.client import Client


class FaultActivity(Activity):
    """A background activity that injects a fault for the planned time of a benchmark measurement. It ends
    when every member serves again.
    """

    fault: ClassVar[type[Fault]]
    sizes = ()

    @classmethod
    def name(cls) -> str:
        return cls.fault.name()

    @classmethod
    def refusal(cls, target: Target) -> str | None:
        try:
            allowed_kind(cls.fault, {}, target.member_names, target.capabilities)
        except FaultSpecError as error:
            return str(error)
        return None

    async def prepare(self) -> None:
        target, stack = self.scene.target, self.scene.stack
        self._records = NoRecords()
        self._clients: list[Client] = []
        self._is_root = bool(self.scene.dialer.token) and target.spec.features.managed
        witnesses = {
            name: await stack.enter_async_context(target.connect(member.direct, CALL_SECONDS))
            for name, member in target.members.items()
        }
        for witness in witnesses.values():
            witness.token = self.scene.dialer.token or None
        self._observer = LeaderObserver(target.witnesses(witnesses), RunClock(), self._records)
        await self._observer.sample()
        stack.push_async_callback(ended, asyncio.create_task(self._observer.run()))

    async def run(self) -> None:
        scene = self.scene
        # With the leader first, the seed chooses members with the same roles on every target.
        members = sorted(scene.target.members, key=lambda name: name != scene.leader.name)
        random = Random(f"{scene.sizes.seed}/{self.name()}")
        asked = request(self.fault, {}, members, scene.target.capabilities, random)
        context = FaultContext(scene.target, self._observer.current, self._connect, as_root=self._as_root)
        injector = Injector(context, self._records, deadlines_of(scene.target).recovery)
        async with injector.one_phase(RunClock()) as inject:
            await inject(asked.planned("f1", 0.0, scene.seconds), context)
        record = next(record for record in injector.records if record["id"] == "f1")
        if why := record["evidence"].get("refused"):
            raise BenchError(f"{self.name()} was not injected: {why}")
        if not record["evidence"]["took_effect"]:
            self.remark = f"{self.name()} showed no effect"
        self.label = f"{record['words']} ({scene.leader.name} led)"

    def _connect(self, name: str) -> Client:
        target = self.scene.target
        member = {**target.spares, **target.members}[name]
        connection = target.connect(member.direct, CALL_SECONDS)
        self.scene.stack.push_async_callback(connection.close)
        client = Client(self._records.number(), name, connection, self._records, CALL_SECONDS)
        if self._is_root:
            client.be(ROOT, ROOT)
        self._clients.append(client)
        return client

    def _as_root(self, is_root: bool) -> None:
        self._is_root = is_root
        for client in self._clients:
            if is_root:
                client.be(ROOT, ROOT)
            else:
                client.logout()


def as_activity(kind: type[Fault]) -> type[Activity]:
    """Returns a benchmark activity class that injects this fault."""

    class OfFault(FaultActivity):
        fault = kind
        needs = needs_of_fault(kind)
        needs_failpoints = kind.needs == FAILPOINTS
        switches_auth = kind.changes == USERS
        is_confinable = kind in BUILT_IN  # There the capabilities allow only faults of our own connections.

    return OfFault
