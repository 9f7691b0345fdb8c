"""The `auth` workload, which changes users, roles and permissions while clients use them."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Sequence
from contextlib import suppress
from itertools import product
from pathlib import Path
from typing import Any, Final

from gauntlet.api.errors import INVALID_AUTH_TOKEN, RpcError
from gauntlet.api.messages import authpb
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads import client
from gauntlet.workloads.client import Client
from gauntlet.workloads.workload import REST, Swarm, Workload, beside, step
from porcupine.subclasses import as_meant

USERS: Final = ("ann", "ben", "cleo")
FORGETFUL: Final = "dora"  # does nothing but get new passwords
RETRYING: Final = "erin"  # has only the role of this name, and tries each right again once it is revoked
TEMPORARY: Final = "finn"  # has only the role of this name; both are deleted while they are in use
ROLES: Final = ("keeper", "reader", "writer")  # where they are kept apart, one for each of the users
ONLY: Final = {"reader": authpb.Permission.READ, "writer": authpb.Permission.WRITE}
# Any file does as the secret. This one is the same on every Linux machine, and in every container.
_LINUX_KEY: Final = Path("/proc/sys/kernel/ostype")
# Other machines use a file with the same content, so that a seed gives the same tokens everywhere.
_PACKAGED_KEY: Final = Path(__file__).with_name("signing_key.txt")
SIGNED_TOKENS: Final = f"--auth-token=jwt,sign-method=HS256,priv-key={_LINUX_KEY}"


def signed_tokens_flag() -> str:
    """Returns the --auth-token flag that selects JWTs, with a signing key file that exists on this
    machine.
    """
    if sys.platform == "linux" and _LINUX_KEY.exists():
        return SIGNED_TOKENS
    return SIGNED_TOKENS.replace(str(_LINUX_KEY), str(_PACKAGED_KEY))


def signed(swarm: Swarm) -> bool:
    return bool(swarm.share("signed tokens", (0.0, 0.0, 1.0)))


async def _try_a_forbidden_lease(root: Client, user: Client, key: str, value: str) -> None:
    """Makes a user without permissions try to list a lease's keys and to revoke it. Both must be denied.

    The random steps of a short run seldom combine a lease, a forbidden key and such a request.
    """
    lease = await root.grant(600)
    await root.put(key, value, lease=lease)
    user.be(RETRYING, RETRYING)
    with suppress(RpcError):
        await user.time_to_live(lease, keys=True)
    with suppress(RpcError):
        await user.revoke(lease)
    await root.revoke(lease)


class Auth(Workload):
    """Users, roles and permissions change while those users read, write, watch, use leases and make
    administrative calls, with simple tokens or JWTs."""

    checks = ("auth", "etcd", "watch")
    needs = ("Auth/RoleGrantPermission", "KV/Put")
    watched_since = 0  # a watch from there has events at once, so that a wrong one shows
    mixes = False  # on this cluster everybody has to log in
    makes_users = needs_auth = True
    retrying: Client  # of the users RETRYING and TEMPORARY; only root has it

    @classmethod
    def flags(cls, swarm: Swarm) -> Sequence[str]:
        flags = list(super().flags(swarm))
        if signed(swarm):
            flags.append(signed_tokens_flag())
        return flags

    async def begin(self) -> None:
        """Sets up this client.

        The first client acts as root and creates the users and roles; the others log in.
        """
        self.is_root = self.place.shared.setdefault("root", self.place.number) == self.place.number
        self.leases: list[int] = self.place.shared.setdefault("leases", [])
        if self.is_root:
            retrying = as_meant(self).retrying = self.place.connect(self.etcd.member)
            retrying.only = self.etcd.only
            for role in (*ROLES, RETRYING):
                await self.make("RoleAdd", pb.AuthRoleAddRequest(name=role))
            for user in (*USERS, FORGETFUL, RETRYING):
                await self.make("UserAdd", pb.AuthUserAddRequest(name=user, password=user))
            self.place.shared["ready"] = True
            with suppress(RpcError):
                await _try_a_forbidden_lease(self.etcd, retrying, f"{self.prefix}-secret", self.fresh())
        else:
            self.pick(*(USERS if self.place.shared.get("ready") else ()))
            name = USERS[self.place.number % len(USERS)]
            await self.etcd.login(name, name)

    async def make(self, call: str, request: Any) -> None:
        """Makes an Auth call as root, and ignores an "already exists" error.

        An earlier setup that a fault interrupted may have created the user or role already.
        """
        try:
            await self.administer(call, request)
        except RpcError as error:
            if "already exists" not in error.message:
                raise

    async def administer(self, call: str, request: Any) -> None:
        """Sends `request` to the RPC `Auth/<call>` as root.

        Every change invalidates all JWTs, root's included. So with JWTs it logs in again first, and sometimes
        pauses so that the changes come in bursts.
        """
        if signed(self.swarm):
            if self.place.shared.get("ready") and self.one_in(8):
                await asyncio.sleep(1.0)
            await self.etcd.log_in_again()
        await self.etcd.call(f"Auth/{call}", request)

    def some_keys(self) -> dict[str, Any]:
        """Returns a random `key` and `range_end` that select one key, a few, or up to all of the workload's
        keys.
        """
        key = self.a_key()
        return {"key": key.encode(), "range_end": self.pick("", f"{key}0", f"{self.prefix}0").encode()}

    @property
    def kept_apart(self) -> bool:
        """Whether this run gives each user one fixed role, so that some users never read and others never
        write.

        Otherwise every user has soon held every permission, and any response of a lagging member is legal.
        """
        return bool(self.swarm.share("roles kept apart", (0.0, 1.0, 1.0)))

    # ---- root ----

    def only(self, root: bool) -> None:
        """Skips the current step, by raising NothingToDo, unless this client's `is_root` equals `root`."""
        self.pick(*([True] if self.is_root == root else []))

    @step(2)
    async def permit(self) -> None:
        self.only(root=True)
        role, kind = self.pick(*ROLES), self.pick(*authpb.Permission.Type.values())
        if self.kept_apart:
            kind = ONLY.get(role, kind)
        permission = authpb.Permission(permType=kind, **self.some_keys())
        if self.often("any end"):
            # It may lie before the key: then there is no such range.
            permission.range_end = self.a_key().encode()
        request = pb.AuthRoleGrantPermissionRequest(name=role, perm=permission)
        self.place.shared.setdefault("permitted", []).append((request.name, permission))
        await self.administer("RoleGrantPermission", request)

    @step(1)
    async def forbid(self) -> None:
        self.only(root=True)
        permitted = self.place.shared.get("permitted", [])
        role, permission = self.pick(*permitted)
        permitted.remove((role, permission))
        keys = {"key": permission.key, "range_end": permission.range_end}
        await self.administer("RoleRevokePermission", pb.AuthRoleRevokePermissionRequest(role=role, **keys))

    @step(1.5)
    async def revoke_and_retry(self) -> None:
        """Grants a user a permission, uses it, revokes it and immediately tries it again.

        A member may have cached the permission, and the next change of any other permission may clear that
        cache.
        """
        self.only(root=True)
        key, retrying = self.a_key().encode(), as_meant(self).retrying

        async def use() -> None:
            retrying.be(RETRYING, RETRYING)
            with suppress(RpcError):  # this one may only show that a signed token is outdated
                await retrying.range(key)
            with suppress(RpcError):
                await retrying.put(key, self.fresh())

        permission = authpb.Permission(permType=authpb.Permission.READWRITE, key=key)
        await self.administer("UserGrantRole", pb.AuthUserGrantRoleRequest(user=RETRYING, role=RETRYING))
        await self.administer(
            "RoleGrantPermission", pb.AuthRoleGrantPermissionRequest(name=RETRYING, perm=permission)
        )
        await use()
        if self.one_in(3):
            await self.administer(
                "UserRevokeRole", pb.AuthUserRevokeRoleRequest(name=RETRYING, role=RETRYING)
            )
            await use()
        await self.administer(
            "RoleRevokePermission", pb.AuthRoleRevokePermissionRequest(role=RETRYING, key=key)
        )
        await use()

    @step(0.5)
    async def delete_in_use(self) -> None:
        """Deletes a logged-in user or its role, then sends more requests as that user.

        Often the user or role is recreated under the same name. It must inherit no token, role, holder or
        permission.
        """
        self.only(root=True)
        key, user = self.a_key().encode(), as_meant(self).retrying
        permission = authpb.Permission(permType=authpb.Permission.READWRITE, key=key)
        add_user = "UserAdd", pb.AuthUserAddRequest(name=TEMPORARY, password=TEMPORARY)
        add_role = "RoleAdd", pb.AuthRoleAddRequest(name=TEMPORARY)
        permit = "RoleGrantPermission", pb.AuthRoleGrantPermissionRequest(name=TEMPORARY, perm=permission)
        give_role = "UserGrantRole", pb.AuthUserGrantRoleRequest(user=TEMPORARY, role=TEMPORARY)

        async def change_and_use(*changes: tuple[str, Any]) -> None:
            for change in changes:
                await self.make(*change)
            with suppress(RpcError):  # this one may only show that a token has ended
                await user.range(key)
            with suppress(RpcError):
                await user.put(key, self.fresh())

        user.be(TEMPORARY, TEMPORARY)
        await change_and_use(add_user, add_role, permit, give_role)
        if self.one_in(2):
            await change_and_use(("UserDelete", pb.AuthUserDeleteRequest(name=TEMPORARY)))
            successor: list[tuple[str, Any]] = [add_user]
        else:
            await change_and_use(("RoleDelete", pb.AuthRoleDeleteRequest(role=TEMPORARY)))
            successor = [add_role, self.pick(permit, give_role)]
        if self.one_in(2):
            await change_and_use(*successor)

    @step(2)
    async def give_role(self) -> None:
        self.only(root=True)
        user = self.pick(*USERS)
        role = ROLES[USERS.index(user)] if self.kept_apart else self.pick(*ROLES)
        await self.administer("UserGrantRole", pb.AuthUserGrantRoleRequest(user=user, role=role))

    @step(0.5)
    async def take_role(self) -> None:
        self.only(root=True)
        request = pb.AuthUserRevokeRoleRequest(name=self.pick(*USERS), role=self.pick(*ROLES))
        await self.administer("UserRevokeRole", request)

    @step(0.3)
    async def replace_a_password(self) -> None:
        """Sets a user's password again, which invalidates all of the user's tokens.

        The password stays the same, so that clients can log in again.
        """
        self.only(root=True)
        user = self.pick(*USERS)
        await self.administer(
            "UserChangePassword", pb.AuthUserChangePasswordRequest(name=user, password=user)
        )

    @step(1)
    async def change_a_password(self) -> None:
        """Changes a user's password, then immediately tries the last working one and the new one at another
        member.

        It then tries both at the member that made the change, because the other may be down.
        """
        self.only(root=True)
        old = self.place.shared.get("password", FORGETFUL)
        new = self.pick(*(each for each in ("one", "two") if each != old))
        change = pb.AuthUserChangePasswordRequest(name=FORGETFUL, password=new)
        await self.administer("UserChangePassword", change)
        for etcd, tried in product((self.elsewhere, self.etcd), self.random.sample((old, new), 2)):
            with suppress(RpcError):
                await etcd.call("Auth/Authenticate", pb.AuthenticateRequest(name=FORGETFUL, password=tried))
                self.place.shared["password"] = tried

    @step(0.5)
    async def come_and_go(self) -> None:
        """Adds or deletes a user or role that no client depends on, or grants such a role to such a user."""
        self.only(root=True)
        name = self.pick("guest", "visitor")
        await self.administer(
            *self.pick(
                ("UserAdd", pb.AuthUserAddRequest(name=name, password=self.pick("one", "two"))),
                (
                    "UserAdd",
                    pb.AuthUserAddRequest(name=name, options=authpb.UserAddOptions(no_password=True)),
                ),
                ("UserDelete", pb.AuthUserDeleteRequest(name=name)),
                ("RoleAdd", pb.AuthRoleAddRequest(name=name)),
                ("RoleDelete", pb.AuthRoleDeleteRequest(role=name)),
                ("UserGrantRole", pb.AuthUserGrantRoleRequest(user=name, role=name)),
            )
        )

    @step(1)
    async def keep_a_secret(self) -> None:
        """Writes a key that no role may ever access, attached to a lease whose ID all clients know."""
        self.only(root=True)
        if not self.swarm.share("secrets", (0.0, 1.0, 1.0)):
            self.pick()
        await self.etcd.put(f"{self.prefix}-secret", self.fresh(), lease=self.pick(*self.leases))

    @step(0.1)
    async def switch_off_and_on(self) -> None:
        """Disables authentication briefly and enables it again.

        While it is off, every request is allowed. Afterwards all earlier tokens are invalid, and all
        permissions apply again.
        """
        self.only(root=True)
        if not (self.place.ours and self.swarm.share("switch authentication", (0.0, 0.0, 1.0))):
            self.pick()
        with suppress(RpcError):  # it may be off even so
            await self.administer("AuthDisable", pb.AuthDisableRequest())
        await asyncio.sleep(self.pick(0.0, 0.05, 0.5))
        while True:
            with suppress(RpcError):
                await self.administer("AuthEnable", pb.AuthEnableRequest())
                return
            await asyncio.sleep(REST)

    @step(1)
    async def ask(self) -> None:
        """Lists the users or roles, or gets one user's roles or one role's permissions, as root."""
        self.only(root=True)
        await self.administer(
            *self.pick(
                ("UserList", pb.AuthUserListRequest()),
                ("RoleList", pb.AuthRoleListRequest()),
                ("UserGet", pb.AuthUserGetRequest(name=self.pick(*USERS))),
                ("RoleGet", pb.AuthRoleGetRequest(role=self.pick(*ROLES))),
            )
        )

    # ---- users ----

    @step(0.2)
    async def try_passwords(self) -> None:
        """Tries to authenticate as a random user with a guessed password."""
        self.only(root=False)
        name = self.pick("guest", "visitor", FORGETFUL, *USERS)
        request = pb.AuthenticateRequest(name=name, password=self.pick("one", "two"))
        await self.etcd.call("Auth/Authenticate", request)

    @step(6)
    async def read(self) -> None:
        self.only(root=False)
        keys = self.some_keys()
        await self.etcd.range(**keys, serializable=self.often("serializable"))

    @step(1)
    async def read_elsewhere(self) -> None:
        """Reads at another member with a token that this client's member issued, possibly a moment ago.

        If the token is rejected as invalid, the read is retried once with the same token.
        """
        self.only(root=False)
        if self.often("a new token"):
            await self.etcd.log_in_again()
        for _ in range(2):
            self.elsewhere.use_token_of(self.etcd)
            try:
                await self.elsewhere.range(**self.some_keys())
                return
            except RpcError as error:
                if error != INVALID_AUTH_TOKEN:
                    raise

    @step(6)
    async def write(self) -> None:
        self.only(root=False)
        lease = self.pick(0, *self.leases) if self.often("with a lease") else 0
        await self.etcd.put(self.a_key(), self.fresh(), lease=lease, prev_kv=self.often("prev_kv"))

    @step(2)
    async def use_a_lease(self) -> None:
        """Grants a lease, or revokes, inspects or renews any user's lease, whose keys this user may have no
        right to.
        """
        self.only(root=False)
        if len(self.leases) < 3:
            self.leases.append(await self.etcd.grant(600))
        elif self.one_in(4):
            lease = self.leases.pop(0)
            await self.etcd.revoke(lease)
        else:
            lease = self.pick(*self.leases)
            with suppress(RpcError):
                await self.etcd.time_to_live(lease, keys=True)
            if self.swarm.share("list leases", (0.0, 1.0)):
                await self.etcd.call("Lease/LeaseLeases", pb.LeaseLeasesRequest())
                return
            try:
                await self.etcd.renew(lease)
            finally:
                await self.etcd.close()  # a stream keeps the login that opened it

    @step(1)
    async def delete(self) -> None:
        self.only(root=False)
        await self.etcd.delete(**self.some_keys(), prev_kv=self.often("prev_kv"))

    @step(4)
    async def transact(self) -> None:
        """Sends a txn that may access a forbidden key in a branch, a comparison or a nested txn."""
        self.only(root=False)
        operations = [
            client.get(**self.some_keys()),
            client.put(self.a_key(), self.fresh(), prev_kv=self.often("prev_kv")),
            client.txn((), [client.get(**self.some_keys())]),
            client.txn((), [client.put(self.a_key(), self.fresh())]),
        ]
        compares = [client.compare(self.a_key(), "version", ">", 0)] if self.one_in(2) else []
        await self.etcd.txn(
            compares, [self.pick(*operations)], [self.pick(*operations)] if self.one_in(2) else []
        )

    @step(0.5)
    async def overstep(self) -> None:
        """Makes a call that only root may make, as an ordinary user."""
        self.only(root=False)
        rpc, request = self.pick(
            ("Auth/UserList", pb.AuthUserListRequest()),
            ("Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user=FORGETFUL, role="root")),
            ("Auth/RoleAdd", pb.AuthRoleAddRequest(name="mine")),
            ("Maintenance/HashKV", pb.HashKVRequest()),
            ("Maintenance/Defragment", pb.DefragmentRequest()),
        )
        await self.etcd.call(rpc, request)

    @beside
    async def watch(self, etcd: Client) -> None:
        if not etcd.user or self.one_in(4):
            name = self.pick(*(USERS if self.place.shared.get("ready") else ()))
            await etcd.login(name, name)
        wanted = pb.WatchCreateRequest(**self.some_keys(), start_revision=self.pick(0, self.watched_since))
        if self.often("watch to the end"):
            wanted.range_end = client.ALL
        stream = await etcd.open("Watch/Watch", pb.WatchRequest(create_request=wanted))
        try:
            if created := await stream.receive(1.0):
                self.watched_since = created.header.revision
            for _ in range(20):
                await stream.receive(1.0)
        finally:
            await stream.close()
