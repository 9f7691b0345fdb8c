"""Reads the replicated state of one member, apart from its keys, and changes none of it.

Each kind of state is a table of items. It may hold the names of users, so it stays in memory.

`AuthStatus` and the reads of users and roles are entries of the Raft log, as a login is. Some releases
mishandle entries that change nothing. They leave the consistent index behind, so that a member which takes a
snapshot at such an entry does not start again.

Rules:

1. Alarms are read from `Status`. The call `Alarm` is such an entry in etcd 3.5.3 and 3.5.4.
2. `AuthStatus` is such an entry too in those releases, and most of 3.4 panics as it applies it.
   examine_cluster.py decides whether it may be sent.
3. In 3.5.3 every denied request is such an entry, at every member. So users and roles are read only after
   each member has shown, outside the log, that it would not deny them.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Collection, Hashable
from typing import Any, Final, Self

from gauntlet.api import errors
from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.records.external_cluster_status import State
from gauntlet.harness.targets.external.examination.query_member import Call, is_denial
from gauntlet.harness.targets.grpc_only_member import not_offered
from gauntlet.workloads.workload import together
from google.protobuf.message import Message

Items = dict[Any, Hashable]

MOST_DETAILED: Final = (
    100  # users, and as many roles, whose rights are read; each is an entry of the Raft log
)
DENIED: Final = "the user needs the role root"
ONLY_NAMES: Final = f"beyond the first {MOST_DETAILED}, only by their names"
RIGHTS: Final = "rights"  # with a name, the item that has the roles of a user or the permissions of a role
ENABLED, ADMITS = "enabled", "admits"  # the items of authentication
ALARM: Final = re.compile(r"(?:memberID:\s*(\d+)\s+)?alarm:\s*(\w+)")  # as `Status` reports one
_SECONDS: Final = 5.0
_ATTEMPTS: Final = 3
_AT_ONCE: Final = 20  # requests
_GONE: Final = (errors.USER_NOT_FOUND, errors.ROLE_NOT_FOUND)
_NO_RESPONSE: Final = (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED)
_HASH: Final = "Maintenance/HashKV"


class Unreadable(Exception):
    """A part of a member's state could not be read, for the reason in the message.

    `is_failure` is false if the member merely lacks the call, or denies it.
    """

    def __init__(self, reason: str, is_failure: bool = False) -> None:
        super().__init__(reason)
        self.is_failure = is_failure

    @classmethod
    def of(cls, member: str, error: RpcError) -> Self:
        if not_offered(error):
            return cls("the store does not offer that")
        if is_denial(error):
            return cls(DENIED)
        return cls(f"{member} failed: {error.message}", is_failure=True)


class StateReader:
    """Reads one member's replicated state: its revision, leases, alarms, member list, users and roles.

    `key` is a key that the user may read. `why_no_auth_status` is the reason not to send AuthStatus, or empty
    if it may be sent.
    """

    def __init__(self, name: str, member_id: int, call: Call, key: bytes, why_no_auth_status: str) -> None:
        self.name, self.member_id = name, member_id
        self._call, self._key, self._why_no_auth_status = call, key, why_no_auth_status
        self._turns = asyncio.Semaphore(_AT_ONCE)

    async def require_root(self) -> None:
        """Raises Unreadable if the member denies Gauntlet's user the calls that need the role root.

        It asks for the hash of a future revision, which the member refuses at once, after it has checked the
        user. That takes no entry of the log and no scan.
        """
        await self._ask(_HASH, pb.HashKVRequest(revision=1 << 62))

    async def read(self, state: State, suspects: Collection[Any] | None = None) -> Items:
        """Returns the member's items of one kind of state, such as its leases, current as of this call.

        If `suspects` names some items, the others may be left out.
        """
        match state:
            case State.USERS | State.ROLES:
                return await self._rights(state, suspects)
            case State.AUTH_REVISION:
                return {state: (await self._auth_status()).authRevision}
            case State.AUTHENTICATION:
                return await self._authentication()
        revision = await self._catch_up()  # the rest does not go through the log
        match state:
            case State.REVISION:
                return {state: revision or (await self._status()).header.revision}
            case State.LEASES:
                leases = (await self._ask("Lease/LeaseLeases", pb.LeaseLeasesRequest())).leases
                return dict.fromkeys((lease.ID for lease in leases), True)
            case State.ALARMS:
                return dict.fromkeys(ALARM.findall(" ".join((await self._status()).errors)), True)
        members = (await self._ask("Cluster/MemberList", pb.MemberListRequest())).members
        return {member.ID: _describe(member) for member in members}

    async def can_read_at(self, revision: int) -> bool:
        try:
            await self._ask("KV/Range", pb.RangeRequest(key=self._key, revision=revision))
        except Unreadable:
            return False
        return True

    async def _catch_up(self) -> int:
        """Makes the member catch up by a linearizable read, and returns the revision, or 0 if the read is
        denied.

        etcd denies the read only after the member has caught up.
        """
        try:
            return int((await self._ask("KV/Range", pb.RangeRequest(key=self._key))).header.revision)
        except Unreadable as error:
            if str(error) != DENIED:
                raise
            return 0

    async def _status(self) -> Any:
        return await self._ask("Maintenance/Status", pb.StatusRequest())

    async def _auth_status(self) -> Any:
        if self._why_no_auth_status:
            raise Unreadable(self._why_no_auth_status)
        return await self._ask("Auth/AuthStatus", pb.AuthStatusRequest())

    async def _authentication(self) -> Items:
        """Returns whether the member has authentication on, and whether it lets Gauntlet's user read.

        A denied AuthStatus counts as on, because only a member with authentication on denies it.
        """
        items: Items = {ADMITS: bool(await self._catch_up())}
        try:
            items[ENABLED] = (await self._auth_status()).enabled
        except Unreadable as error:
            if error.is_failure:
                raise
            items[ENABLED] = str(error) == DENIED
        return items

    async def _rights(self, state: State, suspects: Collection[Any] | None) -> Items:
        if state is State.USERS:
            names = (await self._ask("Auth/UserList", pb.AuthUserListRequest())).users
        else:
            names = (await self._ask("Auth/RoleList", pb.AuthRoleListRequest())).roles
        items: Items = dict.fromkeys(names, True)

        async def add_rights(name: str) -> None:
            if state is State.USERS:
                if user := await self._ask("Auth/UserGet", pb.AuthUserGetRequest(name=name)):
                    items[RIGHTS, name] = frozenset(user.roles)
            elif role := await self._ask("Auth/RoleGet", pb.AuthRoleGetRequest(role=name)):
                items[RIGHTS, name] = frozenset(
                    (perm.permType, perm.key, perm.range_end) for perm in role.perm
                )

        wanted = sorted(name for name in names if suspects is None or (RIGHTS, name) in suspects)
        await together(map(add_rights, wanted[:MOST_DETAILED]))
        return items

    async def _ask(self, rpc: str, request: Message, attempts: int = _ATTEMPTS) -> Any:
        """Sends the member a request and returns the response. Raises Unreadable if that fails despite
        retries.

        Returns None if the requested user or role no longer exists, or if HashKV refuses the revision.
        """
        try:
            async with self._turns:
                response = await self._call(rpc, request, _SECONDS)
        except RpcError as error:
            if error in _GONE and rpc.endswith("Get"):
                return None
            if rpc == _HASH and not (is_denial(error) or error.code in _NO_RESPONSE):
                return None
            reason = Unreadable.of(self.name, error)
            if reason.is_failure and attempts > 1:
                return await self._ask(rpc, request, attempts - 1)
            raise reason from error
        if self.member_id and response.header.member_id not in (0, self.member_id):
            raise Unreadable("a load balancer sends each call to another member")
        return response


def _describe(member: pb.Member) -> str:
    role = "learner" if member.isLearner else "voter"
    urls = sorted(member.peerURLs) + sorted(member.clientURLs)
    return f"the {role} {member.name or 'without a name'} at {' '.join(urls)}"[:300]
