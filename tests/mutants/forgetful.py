"""A workload that makes one acknowledged change, and the mutant that makes a member forget it.

The mutant knows nothing of the kind of change. It notes what the change did to m1's database, and takes that
back in the database that m2 loads at a restart, or gets as a snapshot.
"""

import asyncio
from typing import NamedTuple

from gauntlet.api.messages import authpb, services
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers.run import PROCESS
from gauntlet.harness.engine.planning.prepare import SHORT_SIMULATED_LOG
from gauntlet.reference import backend
from gauntlet.reference.server import database, storage
from gauntlet.reference.server.methods import Api
from gauntlet.workloads.client import PATHS, put
from gauntlet.workloads.membership import cluster
from gauntlet.workloads.workload import Workload, step

KEY, LEASE, NAME = b"/gauntlet/forgetful/key", 7, "ann"
LEARNER = 0  # stands for the ID of the member that was added
POSITION = (backend.CONSISTENT_INDEX, backend.TERM)


class Call(NamedTuple):
    rpc: str
    fields: dict


def call(rpc, **fields):
    return Call(rpc, fields)


PUT = call("KV/Put", key=KEY, value=b"1")
GRANT = call("Lease/LeaseGrant", ID=LEASE, TTL=600)
ALARM = call("Maintenance/Alarm", action="ACTIVATE", memberID=1, alarm="NOSPACE")
ADD_MEMBER = call("Cluster/MemberAdd", peerURLs=["http://127.0.0.1:1"], isLearner=True)
JOIN = call("Cluster/MemberAdd")  # a learner that starts
ADD_USER = call("Auth/UserAdd", name=NAME, password="one")
ADD_ROLE = call("Auth/RoleAdd", name=NAME)
GRANT_ROLE = call("Auth/UserGrantRole", user=NAME, role=NAME)
PERMIT = call("Auth/RoleGrantPermission", name=NAME, perm=authpb.Permission(permType="READWRITE", key=KEY))
DISABLE = call("Auth/AuthDisable")

CHANGES = {
    "put": [PUT],
    "txn": [call("KV/Txn", success=[put(KEY, "2")])],
    "delete": [PUT, call("KV/DeleteRange", key=KEY)],
    "compaction": [PUT, PUT, PUT, call("KV/Compact", revision=4, physical=True)],
    "grant of a lease": [GRANT],
    "key of a lease": [GRANT, call("KV/Put", key=KEY, value=b"1", lease=LEASE)],
    "revocation of a lease": [GRANT, call("Lease/LeaseRevoke", ID=LEASE)],
    "alarm": [ALARM],
    "disarming": [ALARM, call("Maintenance/Alarm", action="DEACTIVATE", memberID=1, alarm="NOSPACE")],
    "new member": [ADD_MEMBER],
    "update of a member": [
        ADD_MEMBER,
        call("Cluster/MemberUpdate", ID=LEARNER, peerURLs=["http://127.0.0.1:2"]),
    ],
    "promotion": [JOIN, call("Cluster/MemberPromote", ID=LEARNER)],
    "removal of a member": [ADD_MEMBER, call("Cluster/MemberRemove", ID=LEARNER)],
    "new user": [ADD_USER],
    "new password": [ADD_USER, call("Auth/UserChangePassword", name=NAME, password="two")],
    "deletion of a user": [ADD_USER, call("Auth/UserDelete", name=NAME)],
    "new role": [ADD_ROLE],
    "deletion of a role": [ADD_USER, ADD_ROLE, GRANT_ROLE, PERMIT, call("Auth/RoleDelete", role=NAME)],
    "grant of a role": [ADD_USER, ADD_ROLE, GRANT_ROLE],
    "revocation of a role": [
        ADD_USER,
        ADD_ROLE,
        GRANT_ROLE,
        call("Auth/UserRevokeRole", name=NAME, role=NAME),
    ],
    "grant of a permission": [ADD_ROLE, PERMIT],
    "revocation of a permission": [ADD_ROLE, PERMIT, call("Auth/RoleRevokePermission", role=NAME, key=KEY)],
    "authentication off": [DISABLE],
    "authentication on": [DISABLE, call("Auth/AuthEnable")],
}
"""The last call of each is the change, and the others prepare it."""


class Forgetful(Workload):
    """Makes the calls of `change`, which the test sets, and then only reads another key."""

    checks = ("etcd", "watch", "lease")
    needs = ("KV/Range",)
    mixes = False
    spares = 1
    makes_users = needs_auth = True
    change = "put"
    around_the_change = staticmethod(lambda: None)

    @classmethod
    def flags(cls, swarm):
        return [*super().flags(swarm), "--strict-reconfig-check=false", *SHORT_SIMULATED_LOG]

    async def begin(self):
        await self.etcd.put(self.a_key(), self.fresh())
        *preparation, change = CHANGES[self.change]
        for earlier in preparation:
            await self.make(earlier)
        self.around_the_change()
        await self.make(change)
        self.around_the_change()

    async def add_a_running_learner(self):
        spare = self.place.spares[0]
        added = await self.etcd.call(JOIN.rpc, pb.MemberAddRequest(peerURLs=[spare.peer_url], isLearner=True))
        async with self.etcd.operation(PROCESS, spare.peer_url, "start"):
            await spare.join(cluster(added.members, spare))
        await asyncio.sleep(1.0)  # it is promoted only once it has caught up
        self.learner = added.member.ID

    async def make(self, wanted):
        if wanted == JOIN:
            await self.add_a_running_learner()
            return
        fields = (
            {**wanted.fields, "ID": self.learner} if wanted.fields.get("ID") == LEARNER else wanted.fields
        )
        response = await self.etcd.call(wanted.rpc, services[PATHS[wanted.rpc]].request(**fields))
        if wanted == ADD_MEMBER:
            self.learner = response.member.ID

    @step(1)
    async def read(self):
        await self.etcd.range(self.a_key())
        await asyncio.sleep(0.2)


def forget(monkeypatch):
    """Every database that is loaded after the change lacks it. Returns a list of the records taken back."""
    machines, views, forgotten = {}, [], []
    create, load = Api.__init__, backend.load

    def create_and_note(self, node, leader, passwords, config, *others):
        create(self, node, leader, passwords, config, *others)
        machines[config.name] = node.machine

    def take_a_view():
        buckets = machines["m1"].backend.view().items()
        views.append({(name, key): value for name, bucket in buckets for key, value in bucket.pairs()})

    def load_and_forget(reader):
        loaded = load(reader)
        before, after = views if len(views) == 2 else ({}, {})
        for bucket, key in sorted(before.keys() | after.keys()):
            old, new = before.get((bucket, key)), after.get((bucket, key))
            if old == new or key in POSITION or loaded.get(bucket, key) != new:
                continue
            forgotten.append((bucket, key))
            if old is None:
                loaded.delete(bucket, key)
            else:
                loaded.put(bucket, key, old)
        return loaded

    monkeypatch.setattr(Api, "__init__", create_and_note)
    monkeypatch.setattr(Forgetful, "around_the_change", staticmethod(take_a_view))
    monkeypatch.setattr(database, "load", load_and_forget)
    monkeypatch.setattr(storage, "load", load_and_forget)
    return forgotten
