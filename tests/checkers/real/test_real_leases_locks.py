"""Leases, locks and elections of a real cluster are judged valid; with one answer altered they are not."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

import pytest
from gauntlet.api.messages import v3electionpb, v3lockpb
from gauntlet.checkers.election.check import check_elections
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.calls import Other
from gauntlet.checkers.history import Run
from gauntlet.checkers.lease.check import check_leases
from gauntlet.checkers.lock.check import check_locks
from gauntlet.checkers.verdict import CheckResult
from gauntlet.workloads.client import Client, compare, put
from porcupine.history import Operation
from porcupine.search import Verdict

pytestmark = pytest.mark.integration

TTL = 2  # seconds: the shortest that a cluster with the default election time-out grants
LONG = 600
PAUSE = 0.25


def broken(result: CheckResult) -> list[str]:
    return [name for name, each in result.details["guarantees"].items() if each["state"] == "invalid"]


def bent(run: Run, chosen: Operation, response: Any) -> Run:
    """The run with one answer altered."""
    history = [replace(each, response=response) if each is chosen else each for each in run.history]
    return replace(run, history=history)


def calls(run: Run, rpc: str) -> Sequence[Operation]:
    return [each for each in run.history if isinstance(each.call, Other) and each.call.rpc == rpc]


async def until_gone(client: Client, lease: int) -> None:
    """The caller bounds the time."""
    while True:
        if not (await client.time_to_live(lease, keys=True)).grantedTTL:
            return
        await asyncio.sleep(PAUSE)


async def kept_and_left(client: Client) -> None:
    """A lease that is kept for three times its TTL, and then left alone until it and its key are gone."""
    lease = await client.grant(TTL)
    key = f"key {client.number}"
    await client.put(key, "v", lease=lease)
    begin = time.monotonic()
    while time.monotonic() - begin < 3 * TTL:
        await client.renew(lease)
        await client.time_to_live(lease, keys=True)
        await client.range(key)
        await asyncio.sleep(PAUSE)
    await until_gone(client, lease)
    await client.range(key)
    await client.renew(lease)


async def revoked(client: Client) -> None:
    lease = await client.grant(LONG)
    await client.put("revoked", "v", lease=lease)
    await client.put("freed", "v", lease=lease)
    await client.put("freed", "w")
    await client.time_to_live(lease, keys=True)
    await client.revoke(lease)
    await client.range("revoked")
    await client.range("freed")
    await client.time_to_live(lease, keys=True)


def test_real_leases_are_valid_and_an_early_end_is_seen(recorded: Callable[..., Run]) -> None:
    async def play(cluster: Any) -> None:
        clients = [await cluster.connect() for _ in range(3)]
        await asyncio.gather(*map(kept_and_left, clients[:2]), revoked(clients[2]))

    run = recorded(play)
    result = check_leases(run)
    assert result.verdict is Verdict.VALID, result.summary + str(result.details["findings"])

    answers = [each for each in run.history if isinstance(each.response, c.TimeToLiveAnswer)]
    one: Any = next(each for each in answers if getattr(each.response, "granted_ttl", 0) == LONG)
    gone = c.TimeToLiveAnswer(1, one.call.id, -1, 0, ())
    assert "lives" in broken(check_leases(bent(run, one, gone)))
    after = [each for each in answers if getattr(each.call, "id", 0) == one.call.id][-1]
    back = c.TimeToLiveAnswer(1, one.call.id, 1, LONG, ())
    assert "final" in broken(check_leases(bent(run, after, back)))


async def lock(client: Client, lease: int) -> tuple[bytes, int]:
    """(the key, its token)."""
    answer = await client.call("Lock/Lock", v3lockpb.LockRequest(name=b"l", lease=lease))
    shown = await client.range(answer.key)
    return answer.key, shown.kvs[0].create_revision


async def write(client: Client, key: bytes, token: int, value: str) -> bool:
    """If the lock is still held."""
    return (await client.txn([compare(key, "create", "=", token)], [put("resource", value)])).succeeded


async def contender(client: Client, turns: int) -> None:
    lease = await client.grant(LONG)
    for turn in range(turns):
        key, token = await lock(client, lease)
        assert await write(client, key, token, f"{client.number}.{turn}")
        await client.call("Lock/Unlock", v3lockpb.UnlockRequest(key=key))


async def forgetful(client: Client) -> None:
    """Goes on after its lease has run out: the fence holds it off."""
    lease = await client.grant(3 * TTL)  # it has to outlast the wait behind the others
    key, token = await lock(client, lease)
    await until_gone(client, lease)
    assert not await write(client, key, token, "late")


def test_real_locks_are_valid_and_two_holders_are_seen(recorded: Callable[..., Run]) -> None:
    async def play(cluster: Any) -> None:
        clients = [await cluster.connect() for _ in range(5)]
        await asyncio.gather(forgetful(clients[0]), *(contender(each, 6) for each in clients[1:]))

    run = recorded(play)
    result = check_locks(run)
    assert result.verdict is Verdict.VALID, result.summary + str(result.details["findings"])
    assert result.details["guarded_writes"] == 24
    assert result.details["guarded_writes_refused"] == 1
    # A write of the first holder, moved behind all others, is one of a former holder.
    writes: list[Any] = [
        each for each in run.history if isinstance(each.response, c.TxnAnswer) and each.response.succeeded
    ]
    late = writes[0].response._replace(revision=writes[-1].response.revision + 1)
    assert "fencing" in broken(check_locks(bent(run, writes[0], late)))
    # The first to let go keeps what it holds: the next one overlaps, and its lease lives.
    released = calls(run, "Lock/Unlock")[0]
    without = replace(run, history=[each for each in run.history if each is not released])
    assert check_locks(without).verdict is Verdict.INVALID


async def campaign(client: Client, value: str) -> Any:
    lease = await client.grant(LONG)
    request = v3electionpb.CampaignRequest(name=b"e", lease=lease, value=value.encode())
    return (await client.call("Election/Campaign", request)).leader


async def proclaim(client: Client, leader: Any, value: str) -> None:
    request = v3electionpb.ProclaimRequest(leader=leader, value=value.encode())
    await client.call("Election/Proclaim", request)


async def candidate(client: Client, turns: int) -> None:
    for turn in range(turns):
        leader = await campaign(client, f"{client.number}.{turn}")
        for value in ("again", "and again"):
            await client.call("Election/Leader", v3electionpb.LeaderRequest(name=b"e"))
            await proclaim(client, leader, f"{client.number}.{turn} {value}")
        await client.call("Election/Resign", v3electionpb.ResignRequest(leader=leader))


async def observe(client: Client) -> None:
    """Until the last leader has said its last word."""
    stream = await client.open("Election/Observe", v3electionpb.LeaderRequest(name=b"e"))
    while (await stream.receive()).kv.value != b"the end":
        pass
    await stream.close()


def test_real_elections_are_valid_and_an_older_leader_is_seen(recorded: Callable[..., Run]) -> None:
    async def play(cluster: Any) -> None:
        observers = [asyncio.create_task(observe(await cluster.connect())) for _ in range(2)]
        clients = [await cluster.connect() for _ in range(4)]
        await asyncio.gather(*(candidate(each, 4) for each in clients))
        await proclaim(clients[0], await campaign(clients[0], "the last"), "the end")
        await asyncio.gather(*observers)

    run = recorded(play)
    result = check_elections(run)
    assert result.verdict is Verdict.VALID, result.summary + str(result.details["findings"])
    states = {name: each["state"] for name, each in result.details["guarantees"].items()}
    exercised = {"granted", "one_leader", "order", "observe", "proclaim", "resign", "exclusion"}
    assert all(states[name] == "valid" for name in exercised), states
    shown: Any = calls(run, "Election/Leader")
    swapped = {**shown[-1].response, "kv": shown[0].response["kv"]}
    assert check_elections(bent(run, shown[-1], swapped)).verdict is Verdict.INVALID
