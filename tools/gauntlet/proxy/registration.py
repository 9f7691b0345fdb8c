"""Makes MemberList report proxies, so that clients that sync their endpoints keep using the proxies.

With --resolver-prefix each proxy keeps the key PREFIX/ADDRESS under a lease. Its value is the JSON of the
endpoint manager in etcd's Go client, so etcd's proxies and ours list each other.
"""

from __future__ import annotations

import asyncio
import json
import socket
from contextlib import closing, suppress

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.client_connection import Metadata
from gauntlet.proxy.cluster import RANGE
from gauntlet.proxy.forward import Forwarder
from gauntlet.proxy.leases import Renewer
from gauntlet.reference.server.flags import UsageError
from gauntlet.reference.server.log import Logger
from gauntlet.reference.server.settings import FlagValues

RETRY_SECONDS = 1.0


class Registration:
    def __init__(self, forwarder: Forwarder, flags: FlagValues, log: Logger) -> None:
        """Reads the --advertise-client-url and --resolver-* flags.

        Raises UsageError if they are inconsistent.
        """
        self.address = flags.text("advertise-client-url")
        self.prefix = flags.text("resolver-prefix")
        self._ttl = int(flags.text("resolver-ttl"))
        self._call = forwarder.unary
        self._log = log
        if bool(self.prefix) != bool(self._ttl):
            raise UsageError("--resolver-prefix and --resolver-ttl must be given together")
        if self.prefix and not self.address:
            raise UsageError("--resolver-prefix needs --advertise-client-url")

    async def member_list(self, _request: pb.MemberListRequest, metadata: Metadata) -> pb.MemberListResponse:
        """Answers MemberList with the registered proxies, or with this proxy alone if none is registered."""
        response = pb.MemberListResponse(header=pb.ResponseHeader())
        if self.prefix:
            request = pb.RangeRequest(key=f"{self.prefix}/".encode(), range_end=f"{self.prefix}0".encode())
            for pair in (await self._call(RANGE, request, metadata)).kvs:
                with suppress(ValueError, LookupError, TypeError, RecursionError):  # somebody else's key
                    entry = json.loads(pair.value)
                    name = json.loads(entry["Metadata"])["name"]
                    response.members.append(pb.Member(name=name, clientURLs=[entry["Addr"]]))
        if not response.members:
            response.members.append(pb.Member(name=socket.gethostname(), clientURLs=[self.address]))
        return response

    async def keep(self, renewer: Renewer) -> None:
        """Registers this proxy's address under a lease and renews it.

        Registers again whenever the lease is lost.
        """
        key = f"{self.prefix}/{self.address}".encode()
        name = json.dumps({"name": socket.gethostname()})
        value = json.dumps({"Op": 0, "Addr": self.address, "Metadata": name}).encode()
        with closing(renewer):
            while True:
                try:
                    lease = await self._call(
                        "/etcdserverpb.Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=self._ttl)
                    )
                    await self._call(
                        "/etcdserverpb.KV/Put", pb.PutRequest(key=key, value=value, lease=lease.ID)
                    )
                    self._log.info("registered", address=self.address, lease_ttl=lease.TTL)
                    while lease.TTL > 0:
                        await asyncio.sleep(lease.TTL / 3)
                        lease = pb.LeaseKeepAliveResponse.FromString(await renewer.renew(lease.ID))
                except RpcError as error:
                    self._log.warn("cannot register", error=str(error))
                    await asyncio.sleep(RETRY_SECONDS)
