"""Reads what a member must not forget beside its keys. The checks compare it with the rest of the history."""

from __future__ import annotations

from contextlib import suppress

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads.client import Avoided, Client


async def read_state(etcd: Client, key: str, leases: bool, rights: bool) -> None:
    """Members, alarms, and if asked leases and rights. The write of `key` shows that the member has replayed
    its log, so that its list of leases must be exact. A member that does not serve is left alone."""
    with suppress(RpcError, Avoided):
        await etcd.call("Cluster/MemberList", pb.MemberListRequest(linearizable=True))
        await etcd.call("Maintenance/Alarm", pb.AlarmRequest())
        if rights:
            await etcd.log_in_again()
            for user in (await etcd.call("Auth/UserList", pb.AuthUserListRequest())).users:
                with suppress(RpcError):  # it may be gone by now
                    await etcd.call("Auth/UserGet", pb.AuthUserGetRequest(name=user))
            for role in (await etcd.call("Auth/RoleList", pb.AuthRoleListRequest())).roles:
                with suppress(RpcError):
                    await etcd.call("Auth/RoleGet", pb.AuthRoleGetRequest(role=role))
        if leases:
            await etcd.put(key, etcd.member)
            await etcd.call("Lease/LeaseLeases", pb.LeaseLeasesRequest())
