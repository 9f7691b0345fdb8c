"""The Auth service: users, roles, permissions, and exchanging a password for a token.

Rules (etcd 3.7):
- Every request goes through the Raft log, even a query. Permission is checked when the entry is applied.
- A password is hashed before it is proposed, and verified before a token is requested. Both happen outside
  the event loop. The password appears in no Raft entry and in no log line.
- Each connection has one password hashed or verified at a time, and none after its client has left.
- If the auth store changes while a password is being verified, the password is verified again.

Unlike etcd, the service rejects a name that is too long for a database key. Such a name would crash every
etcd member in the cluster, and etcd's tools could not copy the database file.
"""

from __future__ import annotations

import base64
from collections.abc import Callable
from typing import Any, Protocol

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.types import Context, Reply, UnaryHandler
from gauntlet.reference.apply import Applied
from gauntlet.reference.node import Node
from gauntlet.reference.services.base import Service
from gauntlet.reference.services.guard import Guard

LONGEST_NAME = 32768  # bytes

Hashed = Callable[[bytes | RpcError], None]
Compared = Callable[[bool], None]

# Requests that are proposed just as they came, and the field of the entry they go into.
_PLAIN = {
    "AuthEnable": "auth_enable",
    "AuthDisable": "auth_disable",
    "AuthStatus": "auth_status",
    "UserGet": "auth_user_get",
    "UserList": "auth_user_list",
    "UserDelete": "auth_user_delete",
    "UserGrantRole": "auth_user_grant_role",
    "UserRevokeRole": "auth_user_revoke_role",
    "RoleGet": "auth_role_get",
    "RoleList": "auth_role_list",
    "RoleDelete": "auth_role_delete",
    "RoleGrantPermission": "auth_role_grant_permission",
    "RoleRevokePermission": "auth_role_revoke_permission",
}


def _check_name(name: str) -> None:
    if len(name.encode()) > LONGEST_NAME:
        raise errors.REQUEST_TOO_LARGE.fresh()


class Passwords(Protocol):
    """Hashes and verifies passwords with bcrypt in another thread. Callbacks run on the event loop.

    Both operations take 50 ms or more. If `call` is cancelled before the work starts, nothing is computed,
    and the result is an error (`hash`) or False (`compare`).
    """

    def hash(self, password: str, then: Hashed, call: Context | None = None) -> None: ...

    def compare(self, password: str, hashed: bytes, then: Compared, call: Context | None = None) -> None: ...

    def token_prefix(self) -> str:
        """Returns sixteen unguessable random letters, with which a simple auth token begins."""


class AuthService(Service):
    def __init__(self, node: Node, guard: Guard, passwords: Passwords) -> None:
        super().__init__(node, guard)
        self._passwords = passwords

    def handlers(self) -> dict[str, UnaryHandler]:
        """Returns the handlers of the Auth service, keyed by RPC method name."""
        found: dict[str, UnaryHandler] = {name: self._plain(field) for name, field in _PLAIN.items()}
        found["Authenticate"] = self.authenticate
        found["RoleAdd"] = self.role_add
        found["UserAdd"] = self.user_add
        found["UserChangePassword"] = self.user_change_password
        return found

    def _plain(self, field: str) -> UnaryHandler:
        def handler(context: Context, request: Any, reply: Reply) -> None:
            self.propose(context, field, request, reply)

        return handler

    def role_add(self, context: Context, request: pb.AuthRoleAddRequest, reply: Reply) -> None:
        _check_name(request.name)
        self.propose(context, "auth_role_add", request, reply)

    def user_add(self, context: Context, request: pb.AuthUserAddRequest, reply: Reply) -> None:
        _check_name(request.name)

        def proceed() -> None:
            self.propose(context, "auth_user_add", request, reply)

        if request.options.no_password:
            proceed()
        else:
            context.in_line(lambda: self._hash(context, request, proceed, reply))

    def user_change_password(
        self, context: Context, request: pb.AuthUserChangePasswordRequest, reply: Reply
    ) -> None:
        def proceed() -> None:
            self.propose(context, "auth_user_change_password", request, reply)

        if request.password:
            context.in_line(lambda: self._hash(context, request, proceed, reply))
        else:
            proceed()

    def _hash(
        self,
        context: Context,
        request: pb.AuthUserAddRequest | pb.AuthUserChangePasswordRequest,
        proceed: Callable[[], None],
        reply: Reply,
    ) -> None:
        def hashed(result: bytes | RpcError) -> None:
            if isinstance(result, RpcError):
                reply(result)
                return
            request.hashedPassword = base64.b64encode(result).decode()
            request.password = ""
            proceed()

        self._passwords.hash(request.password, hashed, context)

    def authenticate(self, context: Context, request: pb.AuthenticateRequest, reply: Reply) -> None:
        name, password = request.name, request.password
        request.password = ""
        context.in_line(
            lambda: self.when_linearizable(
                context, lambda: self._check_password(context, name, password, reply), reply
            )
        )

    def _check_password(self, context: Context, name: str, password: str, reply: Reply) -> None:
        store = self.guard.store
        checked = store.revision
        try:
            expected = store.password_hash(name)
        except RpcError as error:
            reply(error)
            return

        def answer(result: Applied) -> None:
            if result.error is not None:
                reply(result.error)
            elif store.revision != checked:
                self._check_password(context, name, password, reply)
            else:
                self.fill(result.response.header)
                reply(result.response)

        def compared(equal: bool) -> None:
            if context.cancelled or not equal:
                reply(errors.CANCELED if context.cancelled else errors.AUTH_FAILED)
                return
            token = pb.InternalAuthenticateRequest(name=name)
            if store.tokens.prefixed:
                token.simple_token = self._passwords.token_prefix()
            self.node.propose("authenticate", token, answer)

        self._passwords.compare(password, expected, compared, context)
