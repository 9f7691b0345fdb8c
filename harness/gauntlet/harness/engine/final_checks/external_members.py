"""Gets a connection to every member that can be reached through the endpoints of an external cluster."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.records.examination import Examination

TRIES: Final = 24  # connections through a load balancer, until each of its members has had one


async def one_for_each_member(
    clients: Mapping[str, EtcdClient],
    examination: Examination,
    connect: Callable[[str], Awaitable[EtcdClient]],
    key: bytes,
) -> dict[str, EtcdClient]:
    """Returns `clients`, with each endpoint that leads to several members replaced by those.

    They get names such as `cp2 behind m1`. `connect` opens another connection to the endpoint of a name, and
    `key` is one that may be read.
    """
    found: dict[str, EtcdClient] = {}
    reached = {endpoint.member_id for endpoint in examination.endpoints}
    for name, client in clients.items():
        endpoint = examination.endpoint(name)
        if not endpoint.leads_to_several:
            found[name] = client
            continue
        wanted = {responder.id for responder in endpoint.responders}
        wanted |= {voter.id for voter in examination.voters}
        for _ in range(TRIES):
            if wanted <= reached:
                break
            another = await connect(name)
            another.token = client.token
            try:
                member_id = (await another.get(key)).header.member_id
            except RpcError:
                continue
            if member_id not in reached:
                reached.add(member_id)
                found[f"{examination.name_of(member_id)} behind {name}"] = another
    return found or dict(clients)
