"""Nothing that a workload does through its client goes unrecorded, and each line says what is known."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.workloads.client import Avoided, Client, compare, delete, get, put, txn
from support import until

Make = Callable[..., Any]
DEFINITE = RpcError(Code.FAILED_PRECONDITION, "no", definite=True)
INDEFINITE = RpcError(Code.UNAVAILABLE, "gone")
LATE = RpcError(Code.DEADLINE_EXCEEDED, "too late")
WRITE, READ = put("k", "v"), get("k")


@pytest.mark.parametrize(
    ("request_", "rpc", "answer", "outcome"),
    [
        (pb.PutRequest(key=b"k"), "KV/Put", None, "ok"),
        (pb.PutRequest(key=b"k"), "KV/Put", DEFINITE, "failed"),
        (pb.PutRequest(key=b"k"), "KV/Put", INDEFINITE, "unknown"),
        (pb.RangeRequest(key=b"k"), "KV/Range", INDEFINITE, "failed"),
        (pb.TxnRequest(success=[READ]), "KV/Txn", INDEFINITE, "failed"),
        (pb.TxnRequest(failure=[txn((), [WRITE])]), "KV/Txn", INDEFINITE, "unknown"),
        (pb.TxnRequest(success=[delete("k")]), "KV/Txn", INDEFINITE, "unknown"),
    ],
)
def test_outcomes(make_client: Make, request_: Any, rpc: str, answer: Any, outcome: str) -> None:
    etcd, _, history = make_client(answer and (lambda _path, _request: answer))
    if answer is None:
        asyncio.run(etcd.call(rpc, request_))
    else:
        with pytest.raises(RpcError):
            asyncio.run(etcd.call(rpc, request_))
    (line,) = history.lines
    assert (line["outcome"], line["rpc"], line["client"], line["member"]) == (outcome, rpc, 4, "m2")
    assert line["call_ns"] < line["return_ns"]
    assert ("response" in line) == (answer is None)
    if answer is not None:
        assert line["error"] == {"code": answer.code.name, "message": answer.message}


@pytest.mark.parametrize(("rpc", "outcome"), [("KV/Put", "unknown"), ("KV/Range", "failed")])
def test_a_call_that_is_cut_off_is_written_down(make_client: Make, rpc: str, outcome: str) -> None:
    etcd, connection, history = make_client(lambda _path, _request: None)

    async def cut() -> None:
        request = pb.PutRequest(key=b"k") if rpc == "KV/Put" else pb.RangeRequest(key=b"k")
        task = asyncio.create_task(etcd.call(rpc, request))
        await until(lambda: connection.asked)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task

    asyncio.run(cut())
    assert [line["outcome"] for line in history.lines] == [outcome]


@pytest.mark.parametrize(("errors", "calls"), [([LATE], 2), ([LATE] * 9, 4), ([LATE, INDEFINITE], 2)])
def test_who_insists_asks_again_only_after_a_deadline(
    make_client: Make, errors: list[RpcError], calls: int
) -> None:
    answers = iter([*errors, pb.PutResponse()])
    etcd, _, history = make_client(lambda _path, _request: next(answers))
    with suppress(RpcError):
        asyncio.run(etcd.insist("KV/Put", pb.PutRequest(key=b"k")))
    assert len(history.lines) == calls


def test_every_message_of_a_stream_is_a_line(make_client: Make) -> None:
    answers = [pb.WatchResponse(created=True), pb.WatchResponse(watch_id=1), INDEFINITE]
    etcd, _, history = make_client(lambda _path, _request: answers.pop(0))

    async def look() -> None:
        stream = await etcd.open("Watch/Watch", pb.WatchRequest(progress_request=pb.WatchProgressRequest()))
        await stream.receive()
        await stream.send(pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=1)))
        await stream.receive()
        with pytest.raises(RpcError):
            await stream.receive()
        await stream.close()

    asyncio.run(look())
    kinds = ["request", "response", "request", "response", "ended", "closed"]
    assert [next(kind for kind in kinds if kind in line) for line in history.lines] == kinds
    assert len({line["stream"] for line in history.lines}) == 1
    assert len({line["id"] for line in history.lines}) == len(kinds)


def test_a_watch_goes_on_behind_what_it_was_told(make_client: Make) -> None:
    def event(revision: int) -> pb.WatchResponse:
        return pb.WatchResponse(events=[{"kv": {"key": b"k", "mod_revision": revision}}])

    answers: list[Any] = [
        *(pb.WatchResponse(created=True, header={"revision": 7}), event(8), event(9), INDEFINITE),
        *(pb.WatchResponse(canceled=True, compact_revision=20), None),
    ]
    etcd, connection, _ = make_client(lambda _path, _request: answers.pop(0) if answers else INDEFINITE)

    async def look() -> None:
        watching = asyncio.create_task(etcd.watch("k"))
        await until(lambda: len(connection.asked) >= 3)
        watching.cancel()
        await asyncio.gather(watching, return_exceptions=True)

    asyncio.run(look())
    starts = [request.create_request.start_revision for _, request in connection.asked[:3]]
    assert starts == [0, 10, 20]


def failing(connection_answers: list[Any]) -> Callable[[str, Any], Any]:
    return lambda path, _request: connection_answers.pop(0) or services[path].response()


@pytest.mark.parametrize(
    ("answers", "outcome"),
    [([None, None], "ok"), ([None, INDEFINITE], "unknown"), ([DEFINITE], "failed"), ([INDEFINITE], "failed")],
)
def test_what_calls_do_together(make_client: Make, answers: list[Any], outcome: str) -> None:
    """It failed only when nothing of it can have changed anything: here it reads, then writes."""
    etcd, _, history = make_client(failing(answers))

    async def dequeue(etcd: Client) -> None:
        async with etcd.operation("queue", "q", "dequeue") as taken:
            await etcd.range("q/")
            await etcd.delete("q/1")
            taken.answer = 5

    if outcome == "ok":
        asyncio.run(dequeue(etcd))
    else:
        with pytest.raises(RpcError):
            asyncio.run(dequeue(etcd))
    line = history.lines[-1]
    assert (line["object"], line["key"], line["call"], line["outcome"]) == (
        "queue",
        "q",
        ["dequeue"],
        outcome,
    )
    assert line.get("response") == (5 if outcome == "ok" else None)


def test_who_knows_that_nothing_happened_says_so(make_client: Make) -> None:
    etcd, _, history = make_client()

    async def swap() -> None:
        async with etcd.operation("counter", "c", "add", 1) as added:
            done = await etcd.txn([compare("c", "mod", "=", 3)], [put("c", "2")])
            added.happened = done.succeeded

    asyncio.run(swap())
    assert history.lines[-1]["outcome"] == "failed"


def test_a_token_that_ran_out_is_replaced_before_the_next_call(make_client: Make) -> None:
    old = RpcError(Code.UNAUTHENTICATED, "etcdserver: invalid auth token", definite=True)
    answers: list[Any] = [None, old, None, None]
    etcd, _, history = make_client(failing(answers))

    async def work() -> None:
        await etcd.login("ann", "secret")
        with pytest.raises(RpcError):
            await etcd.range("k")
        await etcd.range("k")

    asyncio.run(work())
    assert [line["rpc"] for line in history.lines] == [
        *("Auth/Authenticate", "KV/Range", "Auth/Authenticate", "KV/Range")
    ]
    assert [line.get("user") for line in history.lines] == [None, "ann", None, "ann"]


def test_a_watch_that_is_refused_for_its_token_goes_on_with_a_new_one(make_client: Make) -> None:
    reason = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
    refusal = pb.WatchResponse(created=True, canceled=True, cancel_reason=reason)
    etcd, connection, _ = make_client(
        lambda path, _: refusal if "Watch" in path else pb.AuthenticateResponse()
    )

    async def look() -> None:
        await etcd.login("ann", "secret")
        watching = asyncio.create_task(etcd.watch("k"))
        await until(lambda: len(connection.asked) >= 4)
        watching.cancel()
        await asyncio.gather(watching, return_exceptions=True)

    asyncio.run(look())
    assert [path.rsplit("/", 1)[1] for path, _ in connection.asked[:4]] == ["Authenticate", "Watch"] * 2


def test_any_stream_that_is_refused_for_its_token_is_followed_by_a_login(make_client: Make) -> None:
    refusal = pb.WatchResponse(canceled=True, cancel_reason="etcdserver: invalid auth token")
    etcd, connection, _ = make_client(
        lambda path, _: refusal if "Watch" in path else pb.AuthenticateResponse()
    )

    async def look() -> None:
        await etcd.login("ann", "secret")
        await (await etcd.open("Watch/Watch", pb.WatchRequest())).receive()
        await etcd.open("Watch/Watch", pb.WatchRequest())

    asyncio.run(look())
    assert [path.rsplit("/", 1)[1] for path, _ in connection.asked] == ["Authenticate", "Watch"] * 2


def test_a_login_that_failed_is_tried_again_before_the_next_call(make_client: Make) -> None:
    """Else every later call would be nobody's."""
    gone = RpcError(Code.UNAVAILABLE, "gone")
    etcd, _, history = make_client(failing([gone, None, None]))
    etcd.be("ann", "secret")

    async def work() -> None:
        with pytest.raises(RpcError):
            await etcd.range("k")
        await etcd.range("k")

    asyncio.run(work())
    assert [line["rpc"] for line in history.lines] == ["Auth/Authenticate", "Auth/Authenticate", "KV/Range"]
    assert history.lines[-1]["user"] == "ann"


def test_a_login_outlives_the_call_that_waits_for_it(make_client: Make) -> None:
    answers = iter([pb.AuthenticateResponse(token="t"), pb.RangeResponse()])
    etcd, _, history = make_client(lambda _path, _request: next(answers))
    etcd.be("ann", "secret")

    async def work() -> None:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                await etcd.range("k")
        await etcd.range("k")

    asyncio.run(work())
    assert history.lines[-1]["user"] == "ann"


def test_a_request_to_avoid_is_not_sent(make_client: Make) -> None:
    etcd, connection, history = make_client(avoid=lambda rpc, _request, _user: rpc == "KV/Put")
    with pytest.raises(Avoided):
        asyncio.run(etcd.put("k"))
    assert not connection.asked
    assert not history.lines


@pytest.mark.parametrize(
    "compact",
    [
        lambda etcd: etcd.compact(7),
        lambda etcd: etcd.call("KV/Compact", pb.CompactionRequest(revision=7)),
        lambda etcd: etcd.insist("KV/Compact", pb.CompactionRequest(revision=7)),
    ],
    ids=["compact", "call", "insist"],
)
def test_every_compaction_waits_until_the_run_has_seen_what_it_discards(make_client, compact):
    waits = []

    async def witnessed(revision):
        waits.append((revision, len(connection.asked)))

    etcd, connection, _ = make_client(witnessed=witnessed)
    asyncio.run(compact(etcd))
    assert waits == [(7, 0)]
    assert len(connection.asked) == 1


def test_what_is_received_after_a_failed_send_comes_before_the_end() -> None:
    """Else the judge takes it for an event that nobody asked for."""
    raw, history = AsyncMock(), Mock()
    raw.send.side_effect = RpcError(Code.UNAVAILABLE, "broken")
    raw.receive.return_value = pb.WatchResponse(created=True)

    async def run() -> None:
        client = Client(1, "m1", Mock(stream=AsyncMock(return_value=raw)), history, 1.0)
        stream = await client.open("Watch/Watch")
        with pytest.raises(RpcError):
            await stream.send(pb.WatchRequest())
        await stream.receive()
        await stream.close()

    asyncio.run(run())
    kinds = [list(call.args[0])[-1] for call in history.write.call_args_list]
    assert kinds == ["request", "response", "ended", "closed"]
