"""The auth store: users, roles and whether authentication is on. Source: etcd 3.7, package auth.

Rules:
1. Only log entries change this state, in the same way on every member. Every change except enabling
   authentication raises the auth revision. A request made with an older revision is rejected, because the
   caller's permissions may have changed meanwhile.
2. Authentication can be enabled only while a user `root` with the role `root` exists. While it is on, neither
   can be deleted, and the role cannot be revoked from that user.
3. The role `root` may do everything. It may be granted without having been created.
4. A user has the union of the permissions of all roles. It is computed on first use after a change, and
   cached until the next change.
5. Passwords arrive hashed (bcrypt, base64); the proposer hashes them before it writes the entry. A user
   without a password cannot authenticate by password.

Stored as in etcd: bucket `auth` (authEnabled one byte, authRevision eight bytes big-endian), `authUsers` and
`authRoles` (name -> message).
"""

from __future__ import annotations

import base64
from collections.abc import Iterable

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import authpb
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference import backend as buckets
from gauntlet.reference.auth.permissions import UserRanges, valid_range
from gauntlet.reference.auth.tokens import AuthInfo, TokenProvider
from gauntlet.reference.backend import Backend

ROOT = "root"
_ENABLED = b"authEnabled"
_REVISION = b"authRevision"

# Not among the errors etcd's clients know; it reaches them as it is.
NO_PASSWORD_USER = RpcError(
    errors.Code.UNKNOWN,
    "auth: authentication failed, password was given for no password user",
    definite=True,
)


class AuthStore:
    """A member's users, roles and permissions, stored in its backend.

    While authentication is off, requests read only the attribute `enabled`.
    """

    __slots__ = ("_backend", "_rights", "enabled", "revision", "tokens")

    def __init__(self, backend: Backend, tokens: TokenProvider) -> None:
        self.enabled = False
        self.revision = 0
        self.tokens = tokens
        self._rights: dict[str, tuple[bool, UserRanges]] = {}  # whether it has the role root, and its ranges
        self._backend = backend
        self.recover(backend)

    def recover(self, backend: Backend) -> None:
        """Reloads all auth state from `backend`.

        Unlike etcd, it invalidates the tokens of users who are missing from a snapshot, or have another
        password there.
        """
        earlier = self._all_users()
        self._backend = backend
        for user in earlier:
            present = self.user(user.name.decode())
            if present is None or present.password != user.password:
                self.tokens.invalidate_user(user.name.decode())
        self.enabled = backend.get(buckets.AUTH, _ENABLED) == b"\x01"
        self.revision = int.from_bytes(backend.get(buckets.AUTH, _REVISION) or b"", "big")
        if self.enabled:
            self.tokens.enable()
        if self.revision == 0:
            self._commit()
        self._rights.clear()

    # ---- switched on and off

    def enable(self) -> None:
        """Turns authentication on. Raises ROOT_USER_NOT_EXIST or ROOT_ROLE_NOT_EXIST."""
        if self.enabled:
            return
        user = self.user(ROOT)
        if user is None:
            raise errors.ROOT_USER_NOT_EXIST.fresh()
        if ROOT not in user.roles:
            raise errors.ROOT_ROLE_NOT_EXIST.fresh()
        self._backend.put(buckets.AUTH, _ENABLED, b"\x01")
        self.enabled = True
        self.tokens.enable()

    def disable(self) -> None:
        if not self.enabled:
            return
        self._backend.put(buckets.AUTH, _ENABLED, b"\x00")
        self._commit()
        self.enabled = False
        self.tokens.disable()

    def authenticate(self, username: str, prefix: str, index: int, now: float) -> str:
        """Returns a new token for a user whose password has been checked.

        A simple token is made of `prefix` and the Raft log `index`, as `prefix.index`. Raises
        AUTH_NOT_ENABLED or AUTH_FAILED.
        """
        if not self.enabled:
            raise errors.AUTH_NOT_ENABLED.fresh()
        user = self.user(username)
        if user is None or user.options.no_password:
            raise errors.AUTH_FAILED.fresh()
        return self.tokens.assign(username, self.revision, prefix, index, now)

    def password_hash(self, username: str) -> bytes:
        """Returns the user's stored password hash. Raises AUTH_NOT_ENABLED, AUTH_FAILED or
        NO_PASSWORD_USER.
        """
        if not self.enabled:
            raise errors.AUTH_NOT_ENABLED.fresh()
        user = self.user(username)
        if user is None:
            raise errors.AUTH_FAILED.fresh()
        if user.options.no_password:
            raise NO_PASSWORD_USER.fresh()
        return user.password

    # ---- users

    def user(self, name: str) -> authpb.User | None:
        stored = self._backend.get(buckets.AUTH_USERS, name.encode())
        return None if stored is None else authpb.User.FromString(stored)

    def users(self) -> list[str]:
        return [key.decode() for key, _ in self._backend.range(buckets.AUTH_USERS, b"", b"")]

    def add_user(self, request: pb.AuthUserAddRequest) -> None:
        """Creates a user. Raises USER_EMPTY or USER_ALREADY_EXIST."""
        if not request.name:
            raise errors.USER_EMPTY.fresh()
        if self.user(request.name) is not None:
            raise errors.USER_ALREADY_EXIST.fresh()
        user = authpb.User(name=request.name.encode(), options=request.options)
        if not request.options.no_password:
            user.password = _hash(request.hashedPassword)
        self._put_user(user)
        self._changed()

    def delete_user(self, name: str) -> None:
        """Deletes a user and invalidates the user's tokens. Raises INVALID_AUTH_MGMT or USER_NOT_FOUND."""
        if self.enabled and name == ROOT:
            raise errors.INVALID_AUTH_MGMT.fresh()
        self._existing_user(name)
        self._backend.delete(buckets.AUTH_USERS, name.encode())
        self._changed()
        self.tokens.invalidate_user(name)

    def change_password(self, request: pb.AuthUserChangePasswordRequest) -> None:
        """Sets a user's password and invalidates the user's tokens. Raises USER_NOT_FOUND."""
        user = self._existing_user(request.name)
        user.password = b"" if user.options.no_password else _hash(request.hashedPassword)
        self._put_user(user)
        self._changed()
        self.tokens.invalidate_user(request.name)

    def grant_role(self, name: str, role: str) -> None:
        """Grants `role` to the user `name`, unless already granted. Raises USER_NOT_FOUND or
        ROLE_NOT_FOUND.
        """
        user = self._existing_user(name)
        if role != ROOT and self.role(role) is None:
            raise errors.ROLE_NOT_FOUND.fresh()
        if role in user.roles:
            return
        roles = sorted([*user.roles, role], key=str.encode)
        del user.roles[:]
        user.roles.extend(roles)
        self._put_user(user)
        self._changed()

    def revoke_role(self, name: str, role: str) -> None:
        """Revokes `role` from the user `name`. Raises INVALID_AUTH_MGMT, USER_NOT_FOUND or
        ROLE_NOT_GRANTED.
        """
        if self.enabled and name == ROOT and role == ROOT:
            raise errors.INVALID_AUTH_MGMT.fresh()
        user = self._existing_user(name)
        if role not in user.roles:
            raise errors.ROLE_NOT_GRANTED.fresh()
        self._take_role(user, role)
        self._changed()

    # ---- roles

    def role(self, name: str) -> authpb.Role | None:
        stored = self._backend.get(buckets.AUTH_ROLES, name.encode())
        return None if stored is None else authpb.Role.FromString(stored)

    def roles(self) -> list[str]:
        return [key.decode() for key, _ in self._backend.range(buckets.AUTH_ROLES, b"", b"")]

    def permissions(self, name: str) -> Iterable[authpb.Permission]:
        """Returns the key permissions of the role `name`. Raises ROLE_NOT_FOUND."""
        role = self._existing_role(name)
        if name == ROOT:
            return [authpb.Permission(permType=authpb.Permission.READWRITE, range_end=b"\x00")]
        return role.keyPermission

    def add_role(self, name: str) -> None:
        """Creates a role without permissions. Raises ROLE_EMPTY or ROLE_ALREADY_EXIST."""
        if not name:
            raise errors.ROLE_EMPTY.fresh()
        if self.role(name) is not None:
            raise errors.ROLE_ALREADY_EXIST.fresh()
        self._put_role(authpb.Role(name=name.encode()))
        self._commit()

    def delete_role(self, name: str) -> None:
        """Deletes a role and revokes it from every user. Raises INVALID_AUTH_MGMT or ROLE_NOT_FOUND."""
        if self.enabled and name == ROOT:
            raise errors.INVALID_AUTH_MGMT.fresh()
        self._existing_role(name)
        self._backend.delete(buckets.AUTH_ROLES, name.encode())
        for user in self._all_users():
            if name in user.roles:
                self._take_role(user, name)
        self._changed()

    def grant_permission(self, request: pb.AuthRoleGrantPermissionRequest) -> None:
        """Grants a role a permission on a key range, replacing any that it has on the same range.

        Raises PERMISSION_NOT_GIVEN, INVALID_AUTH_MGMT or ROLE_NOT_FOUND.
        """
        if not request.HasField("perm"):
            raise errors.PERMISSION_NOT_GIVEN.fresh()
        given = request.perm
        if not valid_range(given.key, given.range_end):
            raise errors.INVALID_AUTH_MGMT.fresh()
        role = self._existing_role(request.name)
        permissions = list(role.keyPermission)
        # Of several ranges that start with the same key etcd only looks at the first, and so may leave a role
        # the right that this one takes the place of.
        for permission in permissions:
            if _same_range(permission, given.key, given.range_end):
                permission.permType = given.permType
                break
        else:
            permissions.append(given)
            permissions.sort(key=_start)
        self._put_role(authpb.Role(name=role.name, keyPermission=permissions))
        self._changed()

    def revoke_permission(self, request: pb.AuthRoleRevokePermissionRequest) -> None:
        """Removes a role's permission on a key range. Raises ROLE_NOT_FOUND or PERMISSION_NOT_GRANTED."""
        role = self._existing_role(request.role)
        kept = [p for p in role.keyPermission if not _same_range(p, request.key, request.range_end)]
        if len(kept) == len(role.keyPermission):
            raise errors.PERMISSION_NOT_GRANTED.fresh()
        self._put_role(authpb.Role(name=role.name, keyPermission=kept))
        self._changed()

    # ---- may a caller do it; while authentication is off, everybody may do everything

    def check_read(self, caller: AuthInfo, key: bytes, range_end: bytes = b"") -> None:
        """Raises USER_EMPTY, AUTH_OLD_REVISION or PERMISSION_DENIED unless the caller may read the range."""
        self._check_range(caller, key, range_end, write=False)

    def check_write(self, caller: AuthInfo, key: bytes, range_end: bytes = b"") -> None:
        """Raises USER_EMPTY, AUTH_OLD_REVISION or PERMISSION_DENIED unless the caller may write the range."""
        self._check_range(caller, key, range_end, write=True)

    def check_admin(self, caller: AuthInfo | None) -> None:
        """Checks that the caller has the role `root`, if authentication is on.

        Raises USER_EMPTY, USER_NOT_FOUND or PERMISSION_DENIED.
        """
        if not self.enabled:
            return
        if caller is None or not caller.username:
            raise errors.USER_EMPTY.fresh()
        rights = self._rights_of(caller.username)
        if rights is None:
            raise errors.USER_NOT_FOUND.fresh()
        if not rights[0]:
            raise errors.PERMISSION_DENIED.fresh()

    def is_root(self, caller: AuthInfo) -> bool:
        """Whether the caller has the role `root`."""
        rights = self._rights_of(caller.username)
        return rights is not None and rights[0]

    def has_role(self, username: str, role: str) -> bool:
        user = self.user(username)
        return user is not None and role in user.roles

    # ---- inside

    def _check_range(self, caller: AuthInfo, key: bytes, range_end: bytes, *, write: bool) -> None:
        if not self.enabled:
            return
        if caller.revision == 0:
            raise errors.USER_EMPTY.fresh()
        if caller.revision < self.revision:
            raise errors.AUTH_OLD_REVISION.fresh()
        rights = self._rights_of(caller.username)
        if rights is None:
            raise errors.PERMISSION_DENIED.fresh()
        is_root, ranges = rights
        if not is_root and not (ranges.write if write else ranges.read).covers(key, range_end):
            raise errors.PERMISSION_DENIED.fresh()

    def _existing_user(self, name: str) -> authpb.User:
        user = self.user(name)
        if user is None:
            raise errors.USER_NOT_FOUND.fresh()
        return user

    def _existing_role(self, name: str) -> authpb.Role:
        role = self.role(name)
        if role is None:
            raise errors.ROLE_NOT_FOUND.fresh()
        return role

    def _all_users(self) -> list[authpb.User]:
        pairs = self._backend.range(buckets.AUTH_USERS, b"", b"")
        return [authpb.User.FromString(stored) for _, stored in pairs]

    def _take_role(self, user: authpb.User, role: str) -> None:
        kept = [name for name in user.roles if name != role]
        del user.roles[:]
        user.roles.extend(kept)
        self._put_user(user)

    def _put_user(self, user: authpb.User) -> None:
        self._backend.put(buckets.AUTH_USERS, user.name, user.SerializeToString())

    def _put_role(self, role: authpb.Role) -> None:
        self._backend.put(buckets.AUTH_ROLES, role.name, role.SerializeToString())

    def _changed(self) -> None:
        self._commit()
        self._rights.clear()

    def _commit(self) -> None:
        self.revision += 1
        self._backend.put(buckets.AUTH, _REVISION, self.revision.to_bytes(8, "big"))

    def _rights_of(self, username: str) -> tuple[bool, UserRanges] | None:
        rights = self._rights.get(username)
        if rights is None and (user := self.user(username)) is not None:
            roles = [role for name in user.roles if (role := self.role(name)) is not None]
            permissions = [permission for role in roles for permission in role.keyPermission]
            rights = self._rights[username] = ROOT in user.roles, UserRanges(permissions)
        return rights


def _hash(text: str) -> bytes:
    try:
        return base64.b64decode(text, validate=True)
    except ValueError:  # binascii.Error is one, and text that is not ASCII another
        raise NO_PASSWORD_USER.fresh() from None


def _start(permission: authpb.Permission) -> bytes:
    return permission.key


def _same_range(permission: authpb.Permission, key: bytes, range_end: bytes) -> bool:
    return permission.key == key and permission.range_end == range_end
