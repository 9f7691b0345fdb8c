"""A stream through a JSON gateway ends at its deadline, like one of gRPC."""

import asyncio
from contextlib import closing

import pytest
from gauntlet.api.errors import Code, RpcError
from gauntlet.harness.transport.gateway import GatewayChannel
from wsproto import ConnectionType, WSConnection
from wsproto.events import AcceptConnection

pytestmark = pytest.mark.integration


async def accept_and_say_nothing(reader, writer):
    protocol = WSConnection(ConnectionType.SERVER)
    protocol.receive_data(await reader.readuntil(b"\r\n\r\n"))
    list(protocol.events())
    writer.write(protocol.send(AcceptConnection()))
    with closing(writer):
        await reader.read()


def test_a_store_that_never_responds_does_not_hang_the_caller():
    async def ask():
        async with await asyncio.start_server(accept_and_say_nothing, "127.0.0.1", 0) as server:
            channel = GatewayChannel(f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
            stream = await channel.stream("/etcdserverpb.KV/RangeStream", 1.0, ())
            try:
                await asyncio.wait_for(stream.receive(), 30)
            finally:
                await channel.close()

    with pytest.raises(RpcError) as refused:
        asyncio.run(ask())
    assert refused.value.code is Code.DEADLINE_EXCEEDED


def test_a_handshake_that_times_out_closes_its_connection():
    async def ask():
        closed = asyncio.Event()

        async def never_accept(reader, writer):
            with closing(writer):
                await reader.read()
                closed.set()

        async with await asyncio.start_server(never_accept, "127.0.0.1", 0) as server:
            channel = GatewayChannel(f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
            with pytest.raises(RpcError, match="no stream") as _keeps_the_stream_alive:
                await channel.stream("/etcdserverpb.KV/RangeStream", 1.0, ())
            await asyncio.wait_for(closed.wait(), 30)

    asyncio.run(ask())
