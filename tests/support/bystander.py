"""A cluster that an application uses: its keys, leases and users, a writer, a watcher, a compactor."""

import asyncio
import base64
import threading
from contextlib import AsyncExitStack, suppress

from gauntlet.api.errors import RpcError
from gauntlet.api.keys import prefix_end
from gauntlet.api.messages import authpb, services
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.targets import TargetOptions, create_target
from gauntlet.harness.targets.links import PEER, Toxic
from gauntlet.harness.tools.cancel_safe_asyncio import ended
from gauntlet.harness.toxiproxy.toxic_schema import DOWNSTREAM, UPSTREAM
from gauntlet.workloads.client import PATHS

import support
from support.needs import need

SECRET = b"the-applications-secret"
TICK = b"/app/tick/" + SECRET
KEYS = (
    *(b"\0", b"\xff\xff", b"a", b"x", b"health", b"ready", b"compact_rev_key", b"/bench/00000001"),
    *(b"/gauntlet", b"/gauntlet.", b"/gauntlet/", b"/gauntlet0", b"/gauntlet/run-0123456789ab"),
    *(
        each + SECRET
        for each in (b"\0", b"/registry/", b"/gauntlet/", b"/gauntlet/run-0123456789ab/", b"\xff")
    ),
)
LEASES = (1, 2, 5, 4242, 999_999_999, 2**63 - 1)
PASSWORD = "pw"


def real_etcd():
    """The target of a real etcd of any release. Skips the test without one."""
    return f"etcd:{need('any etcd')}"


def leaks(folder):
    """The files with a key or a value of the application, as text or in Base64."""
    marks = [SECRET, *(base64.b64encode(SECRET[skip : skip + 18]) for skip in range(3))]
    files = [path for path in folder.rglob("*") if path.is_file()]
    return [path for path in files if any(mark in path.read_bytes() for mark in marks)]


class Bystander:
    """A context manager; the application has a thread of its own. With `auth`, the user `limited` may use
    only the keys below /gauntlet/."""

    def __init__(self, spec, folder, *, nodes=1, flags=(), auth=False, compacts=False, **options):
        options.setdefault("proxied", False)
        flags = ("--bcrypt-cost=4", *flags)
        self.cluster = create_target(spec, TargetOptions(folder, nodes, flags=flags, **options))
        self.written, self.watched = [], []
        self._auth, self._compacts = auth, compacts
        self._stack = AsyncExitStack()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)

    @property
    def endpoints(self):
        return list(self.cluster.direct_endpoints.values())

    @property
    def target(self):
        return "endpoints:" + ",".join(self.endpoints)

    def do(self, work):
        return asyncio.run_coroutine_threadsafe(work, self._loop).result(2 * support.DEADLINE)

    def call(self, rpc, **fields):
        return self.do(self._call(rpc, **fields))

    def keys(self):
        kvs = self.call("KV/Range", key=b"\0", range_end=b"\0").kvs
        return {kv.key: (kv.value, kv.mod_revision, kv.lease) for kv in kvs if kv.key != TICK}

    def leases(self):
        return {each.ID for each in self.call("Lease/LeaseLeases").leases}

    def state(self):
        return {
            "keys": self.keys(),
            "leases": self.leases(),
            "users": {
                name: list(self.call("Auth/UserGet", name=name).roles)
                for name in self.call("Auth/UserList").users
            },
            "roles": list(self.call("Auth/RoleList").roles),
            "members": list(self.call("Cluster/MemberList").members),
            "alarms": list(self.call("Maintenance/Alarm").alarms),
            "defragmented": [self.do(each.defragmentations()) for each in self.cluster.members.values()],
        }

    def assert_unharmed(self, compacted=False):
        assert self.state() == self._before
        if not (compacted or self._compacts):
            assert self.call("KV/Range", key=KEYS[0], revision=2).kvs[0].value == SECRET
        count = len(self.written) + 1
        support.wait_until(
            lambda: min(len(self.written), len(self.watched)) >= count, "a write and its event"
        )
        assert self.watched[:count] == self.written[:count]

    def delay_peers(self):
        """From now on followers learn of a commit 50 ms after the leader. Needs `proxied`."""
        slow = [Toxic("latency", way, {"latency": 50}) for way in (UPSTREAM, DOWNSTREAM)]
        self.do(self.cluster.links.poison("lag", self.cluster.links.all(PEER), slow))

    def __enter__(self):
        self._thread.start()
        try:
            self.do(self._start())
            self._before = self.state()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.do(self._stack.aclose())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    async def _call(self, rpc, **fields):
        return await self._client.call(PATHS[rpc], services[PATHS[rpc]].request(**fields))

    async def _start(self):
        await self._stack.enter_async_context(self.cluster)
        client = self._client = self.cluster.connect(self.endpoints[0], support.DEADLINE)
        self._stack.push_async_callback(client.close)
        for lease in LEASES:
            await client.lease_grant(3600, lease)
        for number, key in enumerate(KEYS):
            await client.put(key, SECRET, lease=(0, *LEASES)[number % (len(LEASES) + 1)])
        for name in ("root", "limited"):
            await self._call("Auth/UserAdd", name=name, password=PASSWORD)
            await self._call("Auth/RoleAdd", name=name)
            await self._call("Auth/UserGrantRole", user=name, role=name)
        own = authpb.Permission(permType="READWRITE", key=b"/gauntlet/", range_end=prefix_end(b"/gauntlet/"))
        await self._call("Auth/RoleGrantPermission", name="limited", perm=own)
        if self._auth:
            await self._call("Auth/AuthEnable")
            await client.authenticate("root", PASSWORD)
        watch = await client.watch(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=TICK)))
        assert (await watch.receive()).created
        self._stack.push_async_callback(ended, *map(asyncio.create_task, (self._write(), self._watch(watch))))

    async def _write(self):
        while True:
            self.written.append((await self._client.put(TICK, SECRET)).header.revision)
            if self._compacts and len(self.written) % 10 == 0:
                with suppress(RpcError):
                    await self._client.compact(self.written[-1])
            await asyncio.sleep(0.03)

    async def _watch(self, stream):
        async for response in stream:
            self.watched += [event.kv.mod_revision for event in response.events]
