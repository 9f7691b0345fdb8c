"""A recorded interval contains the true one, and little of the harness's own delay. The rest is measured."""

import asyncio
import time
from contextlib import suppress

import grpc.aio
import pytest
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.engine.recording.harness_delay import OwnDelay
from gauntlet.harness.transport.channel import GrpcChannel, wire_channel
from gauntlet.workloads.client import Client


class Ticks:
    """A history whose clock counts the looks at it, so that it orders all events."""

    def __init__(self):
        self.ticks, self.lines = 0, []

    def now(self):
        self.ticks += 1
        return self.ticks

    def number(self):
        return len(self.lines)

    def write(self, line):
        self.lines.append(line)


async def recorded_call(dial, fails):
    """Returns the line, and the times at which the server had the request and other ready work was done."""
    history, seen = Ticks(), {}

    async def serve(_request, context):
        seen["served"] = history.now()
        if fails:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "no")
        return pb.PutResponse().SerializeToString()

    handlers = {"Put": grpc.unary_unary_rpc_method_handler(serve)}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("etcdserverpb.KV", handlers)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        async with EtcdClient(f"127.0.0.1:{port}", dial=dial) as connection:
            await connection.ready(30)
            asyncio.get_running_loop().call_soon(lambda: seen.update(other_work=history.now()))
            with suppress(RpcError):
                await Client(0, "m1", connection, history, 30).put("k")
    finally:
        await server.stop(None)
    return history.lines[0], seen


@pytest.mark.parametrize("fails", [False, True])
@pytest.mark.parametrize("dial", [GrpcChannel, wire_channel])
def test_the_recorded_interval_contains_the_true_one(dial, fails):
    line, seen = asyncio.run(recorded_call(dial, fails))
    assert line["call_ns"] < seen["served"] < line["return_ns"]


def test_a_call_by_grpcio_begins_after_the_work_that_it_had_to_wait_for():
    line, seen = asyncio.run(recorded_call(GrpcChannel, False))
    assert seen["other_work"] < line["call_ns"]


@pytest.mark.parametrize("busy_ms", [20, 100])
def test_the_own_delay_is_that_of_a_loop_with_known_work(busy_ms, monkeypatch):
    """An event comes in the middle of a turn on average, and then waits for the next turn's work."""
    clock, own, calls = [time.monotonic()], OwnDelay(), [0]

    async def work():
        monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: clock[0])
        with own.measuring(lambda: calls[0]):
            for _ in range(100):
                clock[0] += busy_ms / 1000
                calls[0] += 1
                await asyncio.sleep(0)

    asyncio.run(work())
    assert busy_ms / 2 <= own.median_ms <= 2 * busy_ms


def test_without_calls_there_is_no_delay_to_report():
    assert OwnDelay().median_ms is None
