"""The recorded writes with which Gauntlet tests that a cluster serves, for failovers and for outages.

Rules:
1. A write is of the workload's kind: a put if the workload has sent any, and otherwise a transaction in the
   form that Kubernetes uses. Its key is below the run's prefix, and users' checks do not see the call.
2. Where a revision must not be added, it is a transaction whose comparison cannot hold. That goes through the
   log and is refused under NOSPACE like any put, but changes nothing. This is the case without a workload,
   with a user's class that may count revisions, while a fault pauses the load, and while the run is ahead of
   its write budget.
3. Nothing is sent that `--calls` or the store's profile rules out.
4. A write that a member has forwarded to the old leader is lost, so a second is sent if the first takes long.
"""

from __future__ import annotations

import asyncio
import itertools
from collections import defaultdict
from collections.abc import Callable, Mapping
from typing import Final

from gauntlet.api.errors import NO_SPACE, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers.service.downtime import is_full_on_purpose
from gauntlet.harness.confinement.claim import Claim
from gauntlet.harness.engine.liveness.trial_runner import Trials
from gauntlet.harness.engine.planning.epochs import has_own_classes
from gauntlet.harness.targets.deadlines import ELECTION_SECONDS
from gauntlet.harness.tools.cancel_safe_asyncio import ended
from gauntlet.workloads.client import Avoided, Client, compare, get, put

_PUT: Final = "KV/Put"
_TXN: Final = "KV/Txn"
_AGAIN: Final = 0.5  # seconds after which a write that is under way may have been lost

Failure = RpcError | Avoided | None


class ServiceWrites:
    """Sends recorded writes, to keys below `area`, that show whether the cluster accepts writes.

    `endpoints` returns each member's current address. `load_runs` is clear while a fault pauses the load.
    """

    def __init__(
        self,
        trials: Trials,
        area: str,
        endpoints: Callable[[], Mapping[str, str]],
        load_runs: asyncio.Event,
        claim: Claim | None,
    ) -> None:
        self._trials, self._run, self._load = trials, trials.run, trials.load
        self._endpoints, self._load_runs, self._claim = endpoints, load_runs, claim
        self._prefix = f"{self._run.prefix}/{area}"
        self._may_add_revisions = bool(self._run.workloads) and (
            self._load.has_probes or not has_own_classes(self._run.plan)
        )
        self._values = itertools.count()
        self._revisions: dict[str, int] = defaultdict(int)  # at which each key was last seen to change
        self._idle: dict[str, list[Client]] = defaultdict(list)  # by address
        self._busy: dict[asyncio.Task[Failure], Client] = {}
        self._latest: dict[str, tuple[float, asyncio.Task[Failure]]] = {}  # by member, with its start

    @property
    def has_load(self) -> bool:
        """Whether the run's clients may send requests now. Otherwise the members are to be left alone."""
        return self._load.goes_on and self._load_runs.is_set()

    def is_refused_on_purpose(self, message: str) -> bool:
        """Returns whether the error is about an alarm that the run has raised, or a quota that it has set."""
        facts = self._trials.facts
        return message == NO_SPACE.message and is_full_on_purpose(
            is_managed=facts.managed,
            quota_bytes=facts.bounds("quota_backend_bytes")[0],
            has_raised_the_alarm="NOSPACE" in self._trials.observed.raised_alarms,
        )

    def awaits_a_login(self, member: str) -> bool:
        return any(client.member == member and client.needs_token for client in self._busy.values())

    def send(self, member: str) -> asyncio.Task[Failure] | None:
        """Starts a write at the member, or reuses a very recent one, and returns its task.

        Returns None if the run may send no write. The task's result is the error, or None after a success.
        Callers share the task, and must not cancel it.
        """
        now, latest = self._trials.clock.seconds(), self._latest.get(member)
        if latest and not latest[1].done() and now < latest[0] + _AGAIN:
            return latest[1]
        address = self._endpoints().get(member)
        if address is None or (request := self._request(f"{self._prefix}/{member}")) is None:
            return None
        idle = self._idle[address]
        client = idle.pop() if idle else self._connect(member, address)
        task = asyncio.create_task(self._write(client, request), name="service write")
        self._latest[member], self._busy[task] = (now, task), client
        task.add_done_callback(lambda done: idle.append(self._busy.pop(done)))
        return task

    async def close(self) -> None:
        await ended(*self._busy)

    def _connect(self, member: str, address: str) -> Client:
        timeout = max(self._run.plan.timeout, ELECTION_SECONDS)
        client = self._trials.clients.of(self._trials.connections.open(address), member, timeout)
        self._load.hidden.append(client.number)
        return client

    def _request(self, key: str) -> pb.PutRequest | pb.TxnRequest | None:
        value = str(next(self._values))
        if self._may_add_revisions and self._load_runs.is_set() and not self._is_ahead_of_the_budget():
            calls = self._load.usage.calls
            if calls[_PUT] and self._allows(_PUT):
                return pb.PutRequest(key=key.encode(), value=value.encode())
            if calls[_TXN] and self._allows(_TXN):
                unchanged = compare(key, "mod", "=", self._revisions[key])
                return pb.TxnRequest(compare=[unchanged], success=[put(key, value)], failure=[get(key)])
        if self._allows(_TXN) and self._run.target.whole and not self._run.plan.profile:
            return pb.TxnRequest(compare=[compare(key, "version", "<", 0)], success=[put(key, value)])
        return None

    def _allows(self, rpc: str) -> bool:
        only = self._run.plan.calls
        return not self._run.profile.leaves_out(rpc) and (not only or rpc in only.split(","))

    def _is_ahead_of_the_budget(self) -> bool:
        view = self._trials.journal.view
        return self._claim is not None and self._claim.is_ahead(view.elapsed / view.plan.duration)

    async def _write(self, client: Client, request: pb.PutRequest | pb.TxnRequest) -> Failure:
        try:
            response = await client.call(_PUT if isinstance(request, pb.PutRequest) else _TXN, request)
        except (RpcError, Avoided) as error:
            return error
        if isinstance(request, pb.TxnRequest) and request.failure:
            found = (kv.mod_revision for each in response.responses for kv in each.response_range.kvs)
            revision = response.header.revision if response.succeeded else next(found, 0)
            self._revisions[request.compare[0].key.decode()] = revision
        return None
