"""A client of `lock` or `election` leaves no key with a long lease in the queue, whichever call fails."""

import asyncio
from contextlib import suppress
from itertools import count

import pytest
from gauntlet.api.errors import LEASE_NOT_FOUND, Code, RpcError
from gauntlet.api.messages import services
from gauntlet.workloads.elections import Election
from gauntlet.workloads.locks import Lock
from gauntlet.workloads.recipes import LONG_TTL
from gauntlet.workloads.workload import Place, Settings

LOST = RpcError(Code.UNAVAILABLE, "Socket closed")
STEPS = [Election.stand, Lock.work]


class Store:
    """Loses the responses with these numbers, and refuses every revocation if given a `refusal`."""

    def __init__(self, lost=(), refusal=None):
        self.lost, self.refusal = lost, refusal
        self.calls, self.granted = count(), []
        self.queued = set()  # leases that were granted, and are not known to have left the queue

    def __call__(self, path, request):
        if next(self.calls) in self.lost:
            return LOST
        name, response = path.rpartition("/")[2], services[path].response()
        if name == "LeaseGrant":
            assert not self.queued or self.refusal, "it would wait behind its own key"
            self.granted.append(request.TTL)
            response.ID = len(self.granted)
            self.queued.add(response.ID)
        elif name == "LeaseRevoke":
            if self.refusal:
                return self.refusal
            self.queued.discard(request.ID)
        elif name == "Range" and not request.range_end:
            response.kvs.add(create_revision=1)
        elif name == "Txn":
            response.responses.add()
        if name in ("Unlock", "Resign", "DeleteRange") or (
            name == "Txn" and request.success[0].HasField("request_delete_range")
        ):
            self.queued.clear()
        return response


def take(make_client, step, by_recipe, store, times):
    etcd, connection, _ = make_client(store)
    client = (Lock if step is Lock.work else Election)(etcd, Settings(1, 1), Place(0, ["m1"], lambda _: etcd))
    client.pick = lambda *among: LONG_TTL if LONG_TTL in among else among[0]
    client.often = lambda what: by_recipe and what == "by the recipe"
    client.one_in = lambda _: False

    async def main():
        for _ in range(times):
            with suppress(RpcError):
                await step(client)

    asyncio.run(main())
    return [path.rpartition("/")[2] for path, _ in connection.asked]


@pytest.mark.parametrize("by_recipe", [False, True])
@pytest.mark.parametrize("step", STEPS)
def test_a_failed_step_is_cleaned_up_before_the_next(make_client, step, by_recipe):
    whole = take(make_client, step, by_recipe, Store(), 2)
    assert "LeaseRevoke" not in whole
    for first in range(len(whole)):
        for outage in (1, 2, 3):
            store = Store(lost=range(first, first + outage))
            take(make_client, step, by_recipe, store, 6)
            assert len(store.granted) >= 3
            assert not store.queued


@pytest.mark.parametrize("refusal", [LEASE_NOT_FOUND, RpcError(Code.UNIMPLEMENTED, "no")], ids=str)
@pytest.mark.parametrize("step", STEPS)
def test_a_refused_revocation_does_not_stop_the_client(make_client, step, refusal):
    calls = take(make_client, step, False, Store(lost=[1], refusal=refusal), 3)
    assert (calls.count("LeaseRevoke"), calls.count("LeaseGrant")) == (1, 3)
