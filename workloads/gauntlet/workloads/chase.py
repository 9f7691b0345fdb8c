"""Probes look for stale responses: they change something at one member, and ask the others at once.

A response is provably stale only if its call began after the change had been acknowledged or shown. The
clients of a workload seldom do that within a millisecond. When a leader is lost, they also soon all wait
for a write, and so miss the time in which two members believe that they lead.

Rules:
1. A *chase* is one change at the probe's own member, and the requests that then test for it at all others.
2. Chases begin at random times, and do not wait for each other. So a member that is slow or cut off holds
   nothing up, and has reads in flight when the next request arrives.
3. Each follow-up request is sent right after the change's response, or after a short random gap.
4. In a *sharp phase* the workloads pause. The probes then go faster, ask in several ways at once, and
   keep reading at the member that the phase has slowed.
5. A probe judges nothing. Its calls are in the history like any other.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import authpb
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads.client import Avoided, Client, compare, delete, get, put
from gauntlet.workloads.logins import LOGIN_SECONDS
from gauntlet.workloads.range_stream import RangeStreams
from gauntlet.workloads.workload import Workload, beside, step, together

Chase = Callable[[], Awaitable[None]]
Question = Callable[[Client], Awaitable[object]]

PATIENCE: Final = 0.3  # seconds for a call
CALLS_A_SECOND: Final = 75.0  # of all probes together
SHARP_CALLS_A_SECOND: Final = 300.0
SHARP_READS_A_SECOND: Final = 800.0  # on top of those, at the slow member
MOST_READS: Final = 48  # of those in flight
SHARP_QUESTIONS: Final = 2  # for each member, in one chase
MOST_CHASES: Final = 8  # that one probe has under way
LONGEST_GAP: Final = 0.01  # seconds between a response and a question
KEYS: Final = 4  # of each probe
LOOKS: Final = 3  # reads that wait for a write to show
TTL: Final = 30  # seconds
PROBING: Final = "probing"  # the key of the run's `Probing` in `Place.shared`


async def _at_once() -> None:
    return


@dataclass(slots=True)
class Probing:
    """The settings and state that a run shares with its probes, the extra clients that look for stale
    responses.
    """

    calls_a_second: float = CALLS_A_SECOND
    """The combined call rate of all probes, except during sharp phases (when the workloads pause)."""
    charge: Callable[[], Awaitable[None]] = _at_once
    """A callback that is awaited once for each probe call, to count it towards the run's rate limit.

    The default returns at once, for runs in which these calls do not count.
    """
    only_puts_and_reads: bool = False
    """Whether the probes send only puts and reads, because a user's own check may expect no other calls."""
    uses_leases: bool = False
    administers: bool = False
    """Whether the probes also compact and change permissions during sharp phases (when workloads pause)."""
    sharp: asyncio.Event = field(default_factory=asyncio.Event)
    """An event that is set while the workloads pause and the clients that probe for stale responses go faster
    (a "sharp phase").
    """
    slow_member: str = ""
    """The name of the member that was slowed down in the latest sharp phase (a burst of probing)."""
    is_changing_permissions: bool = False
    """Whether a probe is in the middle of a test that changes permissions.

    Only one such test runs at a time, because etcd refuses a request that overlaps any such change.
    """
    plain_writes: list[str] = field(default_factory=list)
    """The write RPCs, such as "KV/Txn", that the simple write-then-read probes for stale responses may use.

    They use the first, and drop it if the store does not implement it.
    """


class Chaser(Workload):
    """A probe for stale responses: it makes a change at one member, and at once tests for it at all
    others.
    """

    mixes = False  # it is there already, once for each member

    @classmethod
    def name(cls) -> str:
        return "probe"

    async def begin(self) -> None:
        self._probing: Probing = self.place.shared.setdefault(PROBING, Probing())
        self._idle: dict[str, list[Client]] = defaultdict(list)  # by member
        self._users: dict[str, Client] = {}  # by member: has the token of the user whose permissions change
        self.__range_streams = RangeStreams()
        self._allowed: Sequence[Chase] = ()
        self._deck: list[Chase] = []  # those of them that are still to come
        self._under_way = 0
        self._unpaid = len(self.place.members)  # calls that the next chase has to wait for
        self._has_paused = False

    async def live(self, turn: Callable[[], Awaitable[bool]]) -> None:
        async with asyncio.TaskGroup() as self._tasks:
            await super().live(turn)

    @step(1)
    async def begin_a_chase(self) -> None:
        """Starts a background task that makes a change and tests for it at the other members, then pauses.

        The first step only pauses, so that a run with a low rate does not begin with a burst.
        """
        if self._has_paused and self._under_way < MOST_CHASES:
            self._under_way += 1
            self._tasks.create_task(self._chase(self._next_chase()))
        await self._pause()
        self._has_paused = True

    @beside
    async def keep_reading(self, _etcd: Client) -> None:
        """Sends reads at random times to this client's member while it is slowed down to provoke stale
        responses.

        A race window may open only just after an event that no client sees, such as the end of another read.
        """
        probing, reads = self._probing, set[asyncio.Task[None]]()

        async def read() -> None:
            with self._client(self.etcd.member) as etcd:
                await _ignoring_errors(partial(etcd.range, self._a_key()))

        while await probing.sharp.wait():
            if probing.slow_member == self.etcd.member and len(reads) < MOST_READS:
                reads.add(task := self._tasks.create_task(read()))
                task.add_done_callback(reads.discard)
            await asyncio.sleep(self.random.uniform(0, 2 / SHARP_READS_A_SECOND))

    def _next_chase(self) -> Chase:
        """Returns the next kind of staleness test to run, such as a put followed by reads at the other
        members.

        Kinds are drawn without replacement, so that even a short phase has every kind that is allowed in it.
        """
        probing = self._probing
        if probing.only_puts_and_reads:
            return self.pick(self._put, self._put, self._read)
        allowed = [*[self._put] * 3, *[self._transact] * 2, self._delete, self._read, self._watch]
        if probing.uses_leases:
            allowed += [self._grant_and_revoke] * 2
        if probing.administers and probing.sharp.is_set():
            allowed += [self._compact, self._compact, self._permit_and_forbid]
        if not self._deck or allowed != self._allowed:
            self._deck, self._allowed = self.random.sample(allowed, len(allowed)), allowed
        return self._deck.pop()

    async def _chase(self, chase: Chase) -> None:
        try:
            await _ignoring_errors(chase)
        finally:
            self._under_way -= 1

    async def _pause(self) -> None:
        """Sleeps long enough, on average, to keep the calls made since the last pause within the probes'
        rate.
        """
        probing = self._probing
        calls, self._unpaid = max(1, self._unpaid), 0
        share = calls * len(self.place.members) * self.random.uniform(0.5, 1.5)
        if probing.sharp.is_set():
            await asyncio.sleep(share / SHARP_CALLS_A_SECOND)
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(share / probing.calls_a_second):
                await probing.sharp.wait()
        for _ in range(calls):
            await probing.charge()

    # ---- calls ----

    @property
    def _home(self) -> str:
        """The member at which this probe makes its changes: its own, or another if its own has left the
        cluster.
        """
        members = self.place.members
        return self.etcd.member if self.etcd.member in members else members[0]

    def _other_than(self, member: str) -> list[str]:
        """Returns all members except `member`, or `member` itself if the cluster has no other."""
        return [other for other in self.place.members if other != member] or [member]

    @contextmanager
    def _client(self, member: str) -> Iterator[Client]:
        """Yields an idle client of `member` from a pool, since each client makes only one call at a time."""
        idle = self._idle[member]
        etcd = idle.pop() if idle else self.place.connect(member)
        etcd.only = self.etcd.only
        try:
            yield etcd
        finally:
            idle.append(etcd)

    async def _at[T](self, member: str, call: Callable[[Client], Awaitable[T]]) -> T:
        self._unpaid += 1
        with self._client(member) as etcd:
            return await call(etcd)

    def _in_the_background(self, member: str, call: Question) -> None:
        self._tasks.create_task(_ignoring_errors(partial(self._at, member, call)))

    async def _change[T](self, call: Callable[[Client], Awaitable[T]]) -> T:
        """Makes the write `call` at this probe's member.

        Half of the time, the other members get a read just before.
        """
        if self.one_in(2):
            for member in self._other_than(self._home):
                self._in_the_background(member, lambda etcd: etcd.range(self._a_key()))
        return await self._at(self._home, call)

    async def _ask(self, questions: Sequence[Question], source: str = "") -> None:
        """Sends a random sample of the requests in `questions` to every member except `source`.

        `source` is the member that acknowledged or showed the change, by default this probe's own.
        """

        async def ask(member: str, question: Question, gap: float) -> None:
            if gap:
                await asyncio.sleep(gap)
            await _ignoring_errors(partial(self._at, member, question))

        count = min(SHARP_QUESTIONS, len(questions)) if self._probing.sharp.is_set() else 1
        await together(
            ask(member, question, self.random.uniform(0, LONGEST_GAP) if place or self.one_in(4) else 0.0)
            for member in self._other_than(source or self._home)
            for place, question in enumerate(self.random.sample(questions, count))
        )

    # ---- keys ----

    def _a_key(self) -> str:
        return f"{self.prefix}/{self.etcd.member}/{self.random.randrange(KEYS)}"

    def _about(self, key: str, revision: int) -> list[Question]:
        """Returns requests whose responses must reflect the change of `key` at `revision`."""
        begin, end = f"{self.prefix}/", f"{self.prefix}0"
        unchanged = compare(key, "mod", "=", revision)
        option: dict[str, Any] = self.pick({"keys_only": True}, {"count_only": True}, {"limit": 1})
        reads: list[Question] = [lambda etcd: etcd.range(key), lambda etcd: etcd.range(begin, end)]
        if self._probing.only_puts_and_reads:
            return reads
        return [
            *reads,
            lambda etcd: etcd.range(key, revision=revision),
            lambda etcd: etcd.range(begin, end, **option),
            lambda etcd: self._stream(etcd, key),
            lambda etcd: etcd.txn([unchanged], [get(key)], [get(key)]),
            self.pick(
                lambda etcd: etcd.txn([unchanged], [put(key, self.fresh())], [get(key)]),
                lambda etcd: etcd.delete(key, prev_kv=True),
            ),
        ]

    async def _stream(self, etcd: Client, key: str) -> None:
        """Reads by RangeStream, or by Range at a member that lacks that, as all before 3.7 do."""
        if self.__range_streams.may_be_offered(etcd):
            await self.__range_streams.read(etcd, pb.RangeRequest(key=key.encode()))
        else:
            await etcd.range(key)

    async def _put(self) -> None:
        key = self._a_key()
        written = await self._change(lambda etcd: etcd.put(key, self.fresh()))
        await self._ask(self._about(key, written.header.revision))

    async def _delete(self) -> None:
        key = self._a_key()
        deleted = await self._change(lambda etcd: etcd.delete(key))
        await self._ask(self._about(key, deleted.header.revision))

    async def _transact(self) -> None:
        key = self._a_key()
        exists = compare(key, "version", ">", 0)
        change = delete(key) if self.one_in(3) else put(key, self.fresh())
        done = await self._change(lambda etcd: etcd.txn([exists], [change], [put(key, self.fresh())]))
        await self._ask(self._about(key, done.header.revision))

    async def _read(self) -> None:
        """Writes a key, polls another member until a read shows the write, then tests for it at the other
        members.

        The read may show the write before the probe's own member has acknowledged it.
        """
        key, value, witness = self._a_key(), self.fresh(), self.pick(*self._other_than(self._home))
        self._in_the_background(self._home, lambda etcd: etcd.put(key, value))
        for _ in range(LOOKS):
            read = await self._at(witness, lambda etcd: etcd.range(key))
            if read.kvs and read.kvs[0].value == value.encode():
                break
            await asyncio.sleep(self.random.uniform(0, LONGEST_GAP))
        else:
            return
        await self._ask(self._about(key, read.kvs[0].mod_revision), witness)

    async def _watch(self) -> None:
        """Writes a key, waits until a watch delivers the event, then tests for the write at the other
        members.
        """
        key, witness = self._a_key(), self.pick(*self.place.members)
        create = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key.encode()))
        self._unpaid += 1
        with self._client(witness) as watcher:
            async with asyncio.timeout(watcher.timeout):
                stream = await watcher.open("Watch/Watch", create)
            try:
                await stream.receive(watcher.timeout)
                self._in_the_background(self._home, lambda etcd: etcd.put(key, self.fresh()))
                response = await stream.receive(watcher.timeout)
                if response is not None and response.events:
                    await self._ask(self._about(key, response.events[-1].kv.mod_revision), witness)
            finally:
                await stream.close()

    # ---- leases, compactions and permissions ----

    async def _grant_and_revoke(self) -> None:
        key = f"{self.prefix}/{self.etcd.member}/leased"
        lease = await self._change(lambda etcd: etcd.grant(TTL))

        def attach(etcd: Client) -> Awaitable[object]:
            return etcd.put(key, self.fresh(), lease=lease)

        questions: list[Question] = [
            attach,
            lambda etcd: etcd.renew(lease),
            lambda etcd: etcd.time_to_live(lease, keys=True),
        ]
        await self._ask(questions)
        await _ignoring_errors(partial(self._at, self._home, attach))
        await self._change(lambda etcd: etcd.revoke(lease))
        await self._ask([*questions, lambda etcd: etcd.range(key), lambda etcd: etcd.revoke(lease)])

    async def _compact(self) -> None:
        key = self._a_key()
        revision = (await self._at(self._home, lambda etcd: etcd.put(key, self.fresh()))).header.revision
        await self._change(lambda etcd: etcd.compact(revision))
        await self._ask(
            [
                lambda etcd: etcd.range(key, revision=revision - 1),
                lambda etcd: etcd.txn([], [get(key, revision=revision - 1)]),
                lambda etcd: etcd.compact(revision),
            ]
        )

    async def _permit_and_forbid(self) -> None:
        """Grants a new role a permission and revokes it, testing for each change at the other members.

        With authentication on, a new user also tries to use the permission.
        """
        if self._probing.is_changing_permissions:
            return
        name, key = f"gauntlet-probe-{self.fresh()}", self._a_key().encode()
        permission = authpb.Permission(permType=authpb.Permission.READWRITE, key=key)
        grant = pb.AuthRoleGrantPermissionRequest(name=name, perm=permission)
        revoke = pb.AuthRoleRevokePermissionRequest(role=name, key=key)
        questions: list[Question] = [lambda etcd: etcd.call("Auth/RoleGet", pb.AuthRoleGetRequest(role=name))]
        async with AsyncExitStack() as undo:
            self._probing.is_changing_permissions = True
            undo.callback(setattr, self._probing, "is_changing_permissions", False)
            undo.push_async_callback(self._administer, "RoleDelete", pb.AuthRoleDeleteRequest(role=name))
            await self._administer("RoleAdd", pb.AuthRoleAddRequest(name=name))
            if self.etcd.user:
                undo.push_async_callback(self._administer, "UserDelete", pb.AuthUserDeleteRequest(name=name))
                await self._administer("UserAdd", pb.AuthUserAddRequest(name=name, password=name))
                await self._administer("UserGrantRole", pb.AuthUserGrantRoleRequest(user=name, role=name))
                questions += await self._as_user(name, key)
            await self._administer("RoleGrantPermission", grant)
            await self._ask(questions)
            await self._administer("RoleRevokePermission", revoke)
            await self._ask(questions)

    async def _administer(self, call: str, request: Any) -> None:
        """Calls `Auth/<call>` at this probe's member.

        UserAdd gets the timeout of a login, because hashing its password takes as long.
        """
        timeout = LOGIN_SECONDS if call == "UserAdd" else None
        await self._at(self._home, lambda etcd: etcd.call(f"Auth/{call}", request, timeout=timeout))

    async def _as_user(self, name: str, key: bytes) -> list[Question]:
        """Logs in as `name` at the other members, and returns that user's requests that need access to
        `key`.
        """
        others = self._other_than(self._home)
        for member in others:
            if member not in self._users:
                self._users[member] = self.place.connect(member)
        await together(self._users[member].try_login(name, name) for member in others)

        async def ask(question: Question, etcd: Client) -> None:
            etcd.use_token_of(self._users.get(etcd.member, self.etcd))
            try:
                await question(etcd)
            finally:
                etcd.use_token_of(self.etcd)

        return [
            partial(ask, lambda etcd: etcd.range(key)),
            partial(ask, lambda etcd: etcd.txn([], [get(key)])),
            partial(ask, lambda etcd: etcd.put(key, self.fresh())),
        ]


async def _ignoring_errors(work: Callable[[], Awaitable[object]]) -> None:
    """Awaits `work()` and ignores RpcError, TimeoutError and Avoided.

    The history already records failed calls.
    """
    with suppress(RpcError, TimeoutError, Avoided):
        await work()
