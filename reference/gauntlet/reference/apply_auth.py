"""Applies the auth requests of the log, and checks the permissions of all other requests.

Rules (etcd 3.7, etcdserver/apply/auth.go): an entry names the user who proposed it and the auth revision for
which the user's credentials were valid. While authentication is on, permissions are checked when the entry is
applied, against the state at that point of the log, so the result is the same on every member.
- A txn needs permission for everything it might do: each compare, and each operation of both branches, nested
  ones too.
- Asking for previous pairs needs the permission to read them.
- Only a user who may write every key attached to a lease may revoke it or put a key with it. A lease may have
  a million keys, so for a user who was checked before, only the keys attached since then are checked.
- Users may read their own record and their own roles; all other requests about users and roles need root.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice
from typing import Any

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference.auth.store import AuthStore
from gauntlet.reference.auth.tokens import AuthInfo
from gauntlet.reference.lease import Judged, Lessor
from gauntlet.reference.mvcc.decoded import Delete, Put, Txn

_OPERATIONS = {pb.RangeRequest: "range", Put: "put", Delete: "delete_range", Txn: "txn"}
_FOR_ROOT = frozenset(
    {
        "auth_enable",
        "auth_disable",
        "auth_user_add",
        "auth_user_delete",
        "auth_user_change_password",
        "auth_user_grant_role",
        "auth_user_revoke_role",
        "auth_user_list",
        "auth_role_add",
        "auth_role_delete",
        "auth_role_grant_permission",
        "auth_role_revoke_permission",
        "auth_role_list",
    }
)


class Permissions:
    """Checks whether a caller may make a request, according to the auth store.

    Each check raises the RpcError that rejects the request. While authentication is off, none raises.
    """

    def __init__(self, store: AuthStore, lessor: Lessor) -> None:
        self._store = store
        self._lessor = lessor
        self._checks: dict[str, Callable[[AuthInfo, Any], None]] = {
            **dict.fromkeys(_FOR_ROOT, lambda caller, _: store.check_admin(caller)),
            "range": self.check_range,
            "put": self.check_put,
            "delete_range": self.check_delete_range,
            "txn": self.check_txn,
            "lease_revoke": lambda caller, request: self.check_lease_writes(caller, request.ID),
            "auth_user_get": self._check_user_get,
            "auth_role_get": self._check_role_get,
        }

    def check(self, name: str, caller: AuthInfo, request: Any) -> None:
        """Raises RpcError unless the caller may make the request. `name` is its field in the log entry."""
        check = self._checks.get(name)
        if check is not None:
            check(caller, request)

    def check_range(self, caller: AuthInfo, request: pb.RangeRequest) -> None:
        self._store.check_read(caller, request.key, request.range_end)

    def check_put(self, caller: AuthInfo, request: Put | pb.PutRequest) -> None:
        self._store.check_write(caller, request.key)
        self.check_lease_writes(caller, request.lease)
        if request.prev_kv:
            self._store.check_read(caller, request.key)

    def check_delete_range(self, caller: AuthInfo, request: Delete | pb.DeleteRangeRequest) -> None:
        self._store.check_write(caller, request.key, request.range_end)
        if request.prev_kv:
            self._store.check_read(caller, request.key, request.range_end)

    def check_txn(self, caller: AuthInfo, txn: Txn) -> None:
        for compare in txn.compares:
            self._store.check_read(caller, compare.key, compare.range_end)
        for operation in txn.success + txn.failure:
            if operation is not None:
                self.check(_OPERATIONS[type(operation)], caller, operation)

    def check_lease_writes(self, caller: AuthInfo, lease_id: int) -> None:
        """Raises RpcError unless the caller may write every key of the lease. An unknown lease has no
        keys.
        """
        self._check_lease_keys(caller, lease_id, self._store.check_write, write=True)

    def check_lease_reads(self, caller: AuthInfo, lease_id: int) -> None:
        self._check_lease_keys(caller, lease_id, self._store.check_read, write=False)

    def _check_lease_keys(
        self, caller: AuthInfo, lease_id: int, check: Callable[[AuthInfo, bytes], None], *, write: bool
    ) -> None:
        lease = self._lessor.lookup(lease_id)
        if lease is None or not lease.keys or self._store.is_root(caller):
            return
        check(caller, next(iter(lease.keys)))  # whatever the keys: is it anybody, and known as of now?
        revision, who = self._store.revision, (caller.username, write)
        known = lease.judged.get(who)
        if known is None or known.revision != revision:
            known = Judged(revision, 0, None)
        if known.refused in lease.keys:
            raise errors.PERMISSION_DENIED.fresh()
        if known.refused is not None:
            known = Judged(revision, 0, None)
        for key in islice(reversed(lease.keys), lease.attached - known.attached):
            try:
                check(caller, key)
            except RpcError:
                lease.judged[who] = Judged(revision, 0, key)
                raise
        lease.judged[who] = Judged(revision, lease.attached, None)

    def _check_user_get(self, caller: AuthInfo, request: pb.AuthUserGetRequest) -> None:
        if request.name != caller.username:
            self._store.check_admin(caller)

    def _check_role_get(self, caller: AuthInfo, request: pb.AuthRoleGetRequest) -> None:
        if not self._store.has_role(caller.username, request.role):
            self._store.check_admin(caller)


def auth_requests(store: AuthStore) -> dict[str, Callable[[Any], Any]]:
    """Returns the handlers that apply auth requests, keyed by the request's field name in a log entry.

    A handler returns the response, or None if the response is only a header.
    """

    def user(request: pb.AuthUserGetRequest) -> pb.AuthUserGetResponse:
        found = store.user(request.name)
        if found is None:
            raise errors.USER_NOT_FOUND.fresh()
        return pb.AuthUserGetResponse(roles=found.roles)

    return {
        "auth_enable": lambda _: store.enable(),
        "auth_disable": lambda _: store.disable(),
        "auth_status": lambda _: pb.AuthStatusResponse(enabled=store.enabled, authRevision=store.revision),
        "auth_user_add": store.add_user,
        "auth_user_get": user,
        "auth_user_list": lambda _: pb.AuthUserListResponse(users=store.users()),
        "auth_user_delete": lambda request: store.delete_user(request.name),
        "auth_user_change_password": store.change_password,
        "auth_user_grant_role": lambda request: store.grant_role(request.user, request.role),
        "auth_user_revoke_role": lambda request: store.revoke_role(request.name, request.role),
        "auth_role_add": lambda request: store.add_role(request.name),
        "auth_role_get": lambda request: pb.AuthRoleGetResponse(perm=store.permissions(request.role)),
        "auth_role_list": lambda _: pb.AuthRoleListResponse(roles=store.roles()),
        "auth_role_delete": lambda request: store.delete_role(request.role),
        "auth_role_grant_permission": store.grant_permission,
        "auth_role_revoke_permission": store.revoke_permission,
    }
