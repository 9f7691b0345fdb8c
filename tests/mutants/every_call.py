"""A workload that makes a valid call of every RPC at m2, and the mutant that makes m2 refuse one of them."""

import asyncio
from collections import Counter
from contextlib import suppress
from dataclasses import replace

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import authpb
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import v3electionpb as election
from gauntlet.api.messages import v3lockpb as lock
from gauntlet.reference.server.methods import Api
from gauntlet.workloads.client import PATHS, put
from gauntlet.workloads.workload import Workload, step

CULPRIT = "m2"


def keep_refusing(monkeypatch, rpc, error):
    """From its restart on, m2 responds to this RPC with this error. Returns a list that gets each refusal."""
    starts, refused = Counter(), []
    create, methods = Api.__init__, Api.methods

    def create_and_count(self, node, leader, passwords, config, *others):
        create(self, node, leader, passwords, config, *others)
        starts[config.name] += 1
        self.is_mutant = config.name == CULPRIT and starts[CULPRIT] > 1

    def refuse_call(_context, _request, reply):
        refused.append(rpc)
        reply(error.fresh())

    def refuse_stream(_stream):
        refused.append(rpc)
        raise error.fresh()

    def with_the_refusal(self):
        table = dict(methods(self))
        if self.is_mutant:
            method = table[PATHS[rpc]]
            instead = {"unary": refuse_call} if method.unary else {"stream": refuse_stream}
            table[PATHS[rpc]] = replace(method, **instead)
        return table

    monkeypatch.setattr(Api, "__init__", create_and_count)
    monkeypatch.setattr(Api, "methods", with_the_refusal)
    return refused


class EveryCall(Workload):
    """Goes through the life of what one service keeps, again and again. `service` is set by the test."""

    checks = ("etcd", "watch", "lease")
    needs = ("KV/Put",)
    mixes = False
    makes_users = needs_auth = True
    service = "KV"

    @classmethod
    def flags(cls, swarm):
        return [*super().flags(swarm), "--strict-reconfig-check=false"]

    async def begin(self):
        self.suspect, self.healthy = self.place.connect(CULPRIT), self.place.connect("m1")

    async def ask(self, rpc, request):
        """What m2 does not serve, m1 does, so that the next call is valid too."""
        with suppress(RpcError):
            return await self.suspect.call(rpc, request)
        return await self.healthy.call(rpc, request)

    async def first_response(self, rpc, request):
        with suppress(RpcError, TimeoutError):
            stream = await self.suspect.open(rpc, request)
            try:
                await stream.receive(1.0)
            finally:
                await stream.close()

    @step(1)
    async def live_once(self):
        await self.healthy.put(self.a_key(), self.fresh())
        await getattr(self, f"use_{self.service.lower()}")(f"{self.prefix}/{self.fresh()}".encode())
        await asyncio.sleep(0.5)

    async def use_kv(self, key):
        written = await self.ask("KV/Put", pb.PutRequest(key=key, value=key))
        await self.ask("KV/Range", pb.RangeRequest(key=key))
        await self.first_response("KV/RangeStream", pb.RangeRequest(key=key))
        await self.ask("KV/Txn", pb.TxnRequest(success=[put(key, self.fresh())]))
        await self.ask("KV/DeleteRange", pb.DeleteRangeRequest(key=key))
        await asyncio.sleep(0.1)  # for the run's watches
        await self.ask("KV/Compact", pb.CompactionRequest(revision=written.header.revision))

    async def use_watch(self, key):
        await self.first_response("Watch/Watch", pb.WatchRequest(create_request={"key": key}))

    async def use_lease(self, _key):
        lease = (await self.ask("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=60))).ID
        await self.first_response("Lease/LeaseKeepAlive", pb.LeaseKeepAliveRequest(ID=lease))
        await self.ask("Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=lease))
        await self.ask("Lease/LeaseLeases", pb.LeaseLeasesRequest())
        await self.ask("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=lease))

    async def use_lock(self, name):
        held = await self.ask("Lock/Lock", lock.LockRequest(name=name, lease=await self.healthy.grant(60)))
        await self.ask("Lock/Unlock", lock.UnlockRequest(key=held.key))

    async def use_election(self, name):
        campaign = election.CampaignRequest(name=name, lease=await self.healthy.grant(60), value=b"1")
        leader = (await self.ask("Election/Campaign", campaign)).leader
        await self.ask("Election/Proclaim", election.ProclaimRequest(leader=leader, value=b"2"))
        await self.ask("Election/Leader", election.LeaderRequest(name=name))
        await self.first_response("Election/Observe", election.LeaderRequest(name=name))
        await self.ask("Election/Resign", election.ResignRequest(leader=leader))

    async def use_cluster(self, _key):
        """A learner that never starts, so its promotion is refused."""
        for member in (await self.ask("Cluster/MemberList", pb.MemberListRequest(linearizable=True))).members:
            if member.isLearner:
                await self.healthy.call("Cluster/MemberRemove", pb.MemberRemoveRequest(ID=member.ID))
        addition = pb.MemberAddRequest(peerURLs=["http://127.0.0.1:1"], isLearner=True)
        learner = (await self.ask("Cluster/MemberAdd", addition)).member.ID
        await self.ask(
            "Cluster/MemberUpdate", pb.MemberUpdateRequest(ID=learner, peerURLs=["http://127.0.0.1:2"])
        )
        with suppress(RpcError):
            await self.suspect.call("Cluster/MemberPromote", pb.MemberPromoteRequest(ID=learner))
        await self.ask("Cluster/MemberRemove", pb.MemberRemoveRequest(ID=learner))

    async def use_maintenance(self, _key):
        await self.ask("Maintenance/Alarm", pb.AlarmRequest())
        await self.ask("Maintenance/Hash", pb.HashRequest())
        await self.ask("Maintenance/HashKV", pb.HashKVRequest())
        await self.ask("Maintenance/Defragment", pb.DefragmentRequest())
        await self.ask("Maintenance/Downgrade", pb.DowngradeRequest(version="3.6"))
        with suppress(RpcError):
            await self.suspect.collect("Maintenance/Snapshot", pb.SnapshotRequest())
        status = await self.ask("Maintenance/Status", pb.StatusRequest())
        with suppress(RpcError):
            await self.suspect.call("Maintenance/MoveLeader", pb.MoveLeaderRequest(targetID=status.leader))

    async def use_auth(self, key):
        name = key.decode()
        permission = authpb.Permission(key=key)
        for call, request in (
            ("AuthStatus", pb.AuthStatusRequest()),
            ("UserAdd", pb.AuthUserAddRequest(name=name, password="one")),
            ("UserChangePassword", pb.AuthUserChangePasswordRequest(name=name, password="two")),
            ("Authenticate", pb.AuthenticateRequest(name=name, password="two")),
            ("RoleAdd", pb.AuthRoleAddRequest(name=name)),
            ("RoleGrantPermission", pb.AuthRoleGrantPermissionRequest(name=name, perm=permission)),
            ("UserGrantRole", pb.AuthUserGrantRoleRequest(user=name, role=name)),
            ("UserList", pb.AuthUserListRequest()),
            ("UserGet", pb.AuthUserGetRequest(name=name)),
            ("RoleList", pb.AuthRoleListRequest()),
            ("RoleGet", pb.AuthRoleGetRequest(role=name)),
            ("UserRevokeRole", pb.AuthUserRevokeRoleRequest(name=name, role=name)),
            ("RoleRevokePermission", pb.AuthRoleRevokePermissionRequest(role=name, key=key)),
            ("RoleDelete", pb.AuthRoleDeleteRequest(role=name)),
            ("UserDelete", pb.AuthUserDeleteRequest(name=name)),
            ("AuthEnable", pb.AuthEnableRequest()),
        ):
            with suppress(RpcError):  # the one before may have taken effect at m2 although it failed
                await self.ask(f"Auth/{call}", request)
