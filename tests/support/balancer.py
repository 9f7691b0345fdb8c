"""A round-robin TCP balancer: `balancer.py PORT HOST...`.

It listens on PORT of all addresses, and prints a line when it does. Each connection goes to the same port of
the next host that accepts it within a second.
"""

import asyncio
import sys
from contextlib import suppress
from itertools import count


async def copy(reader, writer):
    with suppress(OSError):
        while data := await reader.read(65536):
            writer.write(data)
            await writer.drain()
    writer.close()


async def balance(port, hosts):
    turns = count()

    async def forward(from_client, to_client):
        first = next(turns) % len(hosts)
        for host in hosts[first:] + hosts[:first]:
            try:
                from_host, to_host = await asyncio.wait_for(asyncio.open_connection(host, port), 1)
            except OSError:
                continue
            await asyncio.gather(copy(from_client, to_host), copy(from_host, to_client))
            return
        to_client.close()

    server = await asyncio.start_server(forward, "0.0.0.0", port)
    print("ready", flush=True)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(balance(int(sys.argv[1]), sys.argv[2:]))
