"""Reserves a key prefix on an external cluster for one run, and removes the run's keys and leases at the end.

    async with Claim(target, prefix, budget, "30 clients for 20 s", print) as claim:
        client = claim.connect(endpoint, 5.0)

The cluster's free space is measured again during the run, because other clients and runs use it too.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, aclosing, asynccontextmanager, suppress
from typing import Final, Self

from gauntlet.api.errors import NO_SPACE, PERMISSION_DENIED, USER_EMPTY, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.confinement import delete_keys_and_leases
from gauntlet.harness.confinement.existing_keys import look_at_prefix
from gauntlet.harness.confinement.guarded_channel import guarded
from gauntlet.harness.confinement.request_allow_list import Guard
from gauntlet.harness.confinement.run_marker_key import LOOK_SECONDS, Marker
from gauntlet.harness.confinement.storage_quota_budget import Room
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.schema import Account
from gauntlet.harness.settings.external_limits import (
    MIB,
    Terms,
    chosen_prefix,
    disposable_warning,
    in_mib,
    probe_key,
)
from gauntlet.harness.targets.base import Target, TargetError
from gauntlet.harness.targets.external.examination.examine_cluster import NO_SPACE_REMEDY
from gauntlet.harness.targets.external.unrecorded_client import Session
from gauntlet.harness.tools.cancel_safe_asyncio import ended, shielded

MEASURED_EVERY: Final = 1.0  # seconds
_LOST: Final = "the run's marker vanished: the store lost it, or another client deleted keys of the run"


def announcement(load: str, prefix: str, budget: float, cleanup_command: str) -> str:
    """Returns the notice that tells the user what a run will do to an external cluster. `budget` is in
    bytes.
    """
    return (
        f"external cluster: {load}\n"
        f"  uses only keys below {prefix}/ and leases of its own, and writes at most {in_mib(budget)}\n"
        f"  removes them at the end; after a kill, run: {cleanup_command}"
    )


class Claim:
    """An async context manager that holds a key prefix on an external cluster, and cleans it up on exit.

    Entering raises TargetError if the prefix cannot be used. A failed cleanup is described in `trouble` and
    not raised: it must not go unnoticed, but the run's findings are still worth reporting.
    """

    def __init__(
        self,
        target: Target,
        prefix: str,
        budget: float,
        load: str,
        say: Callable[[str], None],
        allow_used_prefix: bool = False,
    ) -> None:
        """Prepares a claim on `prefix`, which comes from `new_run_prefix`.

        `budget` is the write budget in MiB. `load` describes the load and its rate, for the notice to the
        user.
        """
        self.guard = Guard(prefix, int(budget * MIB))
        self.trouble = self.warning = ""
        self._allow_used_prefix = allow_used_prefix
        self._marked = self._slowed = False
        self._target = target
        self._load = load
        self._say = say

    def connect(self, endpoint: str, timeout: float) -> EtcdClient:
        """Returns a client for the endpoint whose requests the guard confines to the run's prefix and
        budget.
        """
        return EtcdClient(endpoint, timeout=timeout, dial=guarded(self._target.dial, self.guard))

    def is_ahead(self, progress: float) -> bool:
        """Returns whether the run has written more than its budget allows at `progress`, a share of its
        duration.

        A load that pauses while this is true lasts to the end of the run, and leaves some budget for the
        requests in flight.
        """
        ahead = self.guard.spent > self.guard.budget * min(0.1 + 0.6 * progress, 0.8)
        self._slowed |= ahead
        return ahead

    @property
    def account(self) -> Account:
        guard = self.guard
        return Account(
            guard.prefix,
            guard.spent,
            guard.budget,
            self._slowed,
            {**guard.refusals},
            self.trouble,
            self.warning,
        )

    async def clear(self) -> None:
        """Removes the keys and leases that the run has created so far. May raise RpcError."""
        await delete_keys_and_leases.clear(self._session, self.guard.prefix, tuple(self.guard.granted))
        self.guard.granted.clear()

    async def __aenter__(self) -> Self:
        guard = self.guard
        async with AsyncExitStack() as stack:
            self._session = await stack.enter_async_context(aclosing(Session(self._target)))
            self._marker = Marker(self._session, guard.prefix, guard.leases)
            room = Room(self._target, self._session)
            try:
                await self._session.call("KV/Range", pb.RangeRequest(key=probe_key(guard.prefix)))
                self.warning = await look_at_prefix(self._session, guard.prefix, self._allow_used_prefix)
                guard.keep_within(await room.require())
                self._say(announcement(self._load, guard.prefix, guard.budget, self._command))
                if self.warning:
                    self._say(f"warning: {self.warning}")
                stack.push_async_callback(lambda: shielded(self._give_back()))
                await shielded(self._marker.restore())
            except RpcError as error:
                raise TargetError(self._why_not(error)) from error
            self._marked = True
            stack.push_async_callback(
                ended, *map(asyncio.create_task, (self._keep_measuring(room), self._keep_marker()))
            )
            self._held = stack.pop_all()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._held.aclose()

    @property
    def _command(self) -> str:
        return delete_keys_and_leases.command(
            self._target.name, self.guard.prefix, self._target.options.credentials
        )

    def _why_not(self, error: RpcError) -> str:
        advice = ""
        if error == PERMISSION_DENIED:
            advice = "; grant the user readwrite on that prefix, or choose another with --prefix"
        elif error == USER_EMPTY:
            advice = "; set ETCDCTL_USER and ETCDCTL_PASSWORD"
        elif error == NO_SPACE:
            advice = f"; the alarm NOSPACE is raised: {NO_SPACE_REMEDY}"
        return f"cannot use the keys below {chosen_prefix(self.guard.prefix)}/: {error.message}{advice}"

    async def _keep_measuring(self, room: Room) -> None:
        while True:
            await asyncio.sleep(MEASURED_EVERY)
            self.guard.keep_within(await room.measure())

    async def _keep_marker(self) -> None:
        while True:
            await asyncio.sleep(LOOK_SECONDS)
            with suppress(RpcError):
                if not await self._marker.restore():
                    self.trouble = _LOST

    async def _give_back(self) -> None:
        guard, session = self.guard, self._session
        try:
            marked = await self._marker.exists()
            if marked or self._marked:
                leases = (
                    await delete_keys_and_leases.existing(session, guard.leases)
                    if guard.is_split
                    else guard.granted
                )
                await delete_keys_and_leases.remove(session, guard.prefix, tuple(leases))
        except delete_keys_and_leases.KeysRemain as error:
            self.trouble = f"{error}; run: {self._command}"
        except RpcError as error:
            self.trouble = f"keys and leases may be left ({error.message}); run: {self._command}"
        else:
            if self._marked and not marked:
                self.trouble = _LOST
        if self.trouble:
            logging.getLogger(__name__).warning(self.trouble)  # also after an interrupt, when nothing reports


@asynccontextmanager
async def claim_cluster(
    target: Target, terms: Terms, load: str, say: Callable[[str], None]
) -> AsyncIterator[Claim | None]:
    """Tells the user what load an external cluster will get, and reserves a key prefix there for the run,
    unless the user has declared the cluster's data disposable.

    Yields the reservation, or None if the run is not limited to a prefix. `terms` has the prefix, which comes
    from `new_run_prefix`, and the write budget. `load` describes the load and its rate.
    """
    if terms.confine(target.name):
        async with Claim(
            target, terms.prefix, terms.write_budget, load, say, terms.allow_used_prefix
        ) as claim:
            yield claim
        return
    if not target.spec.features.managed:
        say(disposable_warning(target.name, load))
    yield None


def claimed(
    plan: Plan, target: Target, say: Callable[[str], None]
) -> AbstractAsyncContextManager[Claim | None]:
    """Returns a context manager that announces the planned load through `say` and reserves a key prefix for
    the run, if the target is an external cluster that must be kept intact.

    It yields that reservation, or None if the run needs none. See `claim_cluster`.
    """
    load = f"{plan.clients} clients run {plan.workload} for {plan.duration:g} s"
    load += f", at up to {plan.rate:g} steps a second"
    if plan.scripted:
        load = "a test's scenario runs"
        if plan.workloads():
            load += (
                f" beside {plan.clients} clients of {plan.workload}, at up to {plan.rate:g} steps a second"
            )
    elif plan.relayed:
        load = f"the load is {plan.load}"
    return claim_cluster(target, plan.terms, load, say)
