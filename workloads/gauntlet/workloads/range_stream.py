"""Sends RangeStream requests, and remembers the members that lack that RPC, as all before etcd 3.7 do."""

from __future__ import annotations

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads.client import Client


class RangeStreams:
    """Lets a workload ask each member for RangeStream only until the member has refused it as unknown."""

    def __init__(self) -> None:
        self._lacking: set[str] = set()

    def may_be_offered(self, etcd: Client) -> bool:
        """Returns False once the client's member has responded that it does not implement RangeStream."""
        return etcd.member not in self._lacking

    async def read(self, etcd: Client, request: pb.RangeRequest) -> None:
        """Reads the whole stream into the history. Raises RpcError, also if the member lacks the RPC."""
        try:
            await etcd.collect("KV/RangeStream", request)
        except RpcError as error:
            if error.code is Code.UNIMPLEMENTED:
                self._lacking.add(etcd.member)
            raise
