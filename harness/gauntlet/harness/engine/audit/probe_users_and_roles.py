"""Sends requests that read and exercise a member's users, roles and permissions, to expose damage that the
workload would not touch. The check `auth` judges the responses.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from copy import copy
from typing import Final

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.engine.liveness.admin_rpc_probes import expect
from gauntlet.harness.engine.liveness.history_summary_for_audit import Observed, Range
from gauntlet.harness.faults.fault import ROOT
from gauntlet.workloads.client import OLD_TOKEN, Client, delete
from gauntlet.workloads.workload import together
from google.protobuf.message import Message

LISTED: Final = 12  # users, and as many roles, that are asked for by name
TRIED_USERS: Final = 4  # those whose rights changed last
TRIED_RANGES: Final = 2  # by each of them


async def list_rights(etcd: Client, numbers: Sequence[int]) -> None:
    """Reads a member's users and roles into the history, so that the checks can verify them.

    It lists them, and then reads each by name. One that was deleted meanwhile is no failure. Each of these
    reads goes through Raft's log, so the reads for one list are sent together to share disk syncs. `numbers`
    are the client IDs under which the history records these concurrent reads, one each; names beyond that are
    not read.
    """

    async def read(number: int, rpc: str, request: Message, refusal: RpcError) -> None:
        twin = copy(etcd)  # with the connection and the token that it has at this moment
        twin.number = number
        await expect(twin, rpc, request, refusal)

    users = (await etcd.call("Auth/UserList", pb.AuthUserListRequest())).users
    await together(
        read(number, "Auth/UserGet", pb.AuthUserGetRequest(name=user), errors.USER_NOT_FOUND)
        for number, user in zip(numbers, users, strict=False)
    )
    roles = (await etcd.call("Auth/RoleList", pb.AuthRoleListRequest())).roles
    await together(
        read(number, "Auth/RoleGet", pb.AuthRoleGetRequest(role=role), errors.ROLE_NOT_FOUND)
        for number, role in zip(numbers, roles, strict=False)
    )


class Guest:
    """Logs in at one member as various users, to test their granted and revoked permissions. It changes no
    key.

    `reveal` returns the real password for its placeholder in the history, or "" if that is not known. `key`
    is tried by a user who never had a permission.
    """

    def __init__(self, etcd: Client, observed: Observed, reveal: Callable[[str], str], key: str) -> None:
        self._etcd, self._observed, self._reveal = etcd, observed, reveal
        self._fallback: Range = key.encode(), b""

    async def try_rights(self) -> None:
        """Sends requests with an old token, without a token, and as each recently changed user.

        Raises RpcError if the member fails a request in another way than by refusing the user.
        """
        etcd = self._etcd
        if not etcd.needs_token and etcd.user:  # with the token of the last audit, which may have ended
            await self._read(self._ranges(etcd.user)[-1])
        etcd.logout()
        await self._read(self._fallback)
        for user in self._observed.users.last(TRIED_USERS):
            if user == ROOT:
                continue
            for password in filter(None, map(self._reveal, self._observed.passwords[user])):
                if await self._log_in(user, password):
                    await self._use(user)

    def _ranges(self, user: str) -> list[Range]:
        ranges = [keys for keys in self._observed.ranges_of(user) if keys[0]]
        return ranges[-TRIED_RANGES:] or [self._fallback]

    async def _log_in(self, user: str, password: str) -> bool:
        try:
            await self._etcd.try_login(user, password)
        except RpcError as error:
            # etcd has other words, and no status, for a user who has no password.
            if error != errors.AUTH_NOT_ENABLED and "authentication failed" not in error.message:
                raise
            return False
        return True

    async def _use(self, user: str) -> None:
        for keys in self._ranges(user):
            await self._read(keys)
            # A txn needs the permissions of both branches, also of the one that it does not take.
            await self._try("KV/Txn", pb.TxnRequest(failure=[delete(*keys)]))

    async def _read(self, keys: Range) -> None:
        await self._try("KV/Range", pb.RangeRequest(key=keys[0], range_end=keys[1], limit=1))

    async def _try(self, rpc: str, request: pb.RangeRequest | pb.TxnRequest) -> None:
        try:
            await expect(self._etcd, rpc, request, errors.PERMISSION_DENIED)
        except RpcError as error:
            if error.message not in OLD_TOKEN:
                raise
