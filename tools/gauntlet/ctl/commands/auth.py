"""The auth, user and role commands."""

from __future__ import annotations

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.keys import prefix_end
from gauntlet.api.messages import authpb
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.ctl.commands import kv
from gauntlet.ctl.console import text
from gauntlet.ctl.failure import require
from gauntlet.ctl.grammar import Flag, Line
from gauntlet.ctl.invocation import Invocation
from gauntlet.ctl.root import ROOT
from google.protobuf.message import Message

AUTH = ROOT.group("auth", "Turn authentication on and off.")
USER = ROOT.group("user", "Manage users and the roles that they have.")
ROLE = ROOT.group("role", "Manage roles and the keys that they may use.")

_INTERACTIVE = Flag("interactive", True, "Prompt for the password twice. If false, read one word from stdin.")
_KINDS = {
    "read": authpb.Permission.READ,
    "write": authpb.Permission.WRITE,
    "readwrite": authpb.Permission.READWRITE,
}


async def _change(ctl: Invocation, method: str, request: Message, done: str) -> None:
    ctl.printer.show(await ctl.client.call(method, request), done)


@AUTH.command("enable")
async def enable(ctl: Invocation) -> None:
    """Require clients to log in.

    The user root must exist. The role root is created for it if necessary.
    """
    ctl.arguments(0, "auth enable command does not accept any arguments")
    try:
        await ctl.client.call("AuthEnable", pb.AuthEnableRequest())
    except RpcError as error:
        if error.message != errors.ROOT_ROLE_NOT_EXIST.message:
            raise
        await ctl.client.call("RoleAdd", pb.AuthRoleAddRequest(name="root"))
        await ctl.client.call("UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root"))
        await ctl.client.call("AuthEnable", pb.AuthEnableRequest())
    ctl.console.print("Authentication Enabled")


@AUTH.command("disable")
async def disable(ctl: Invocation) -> None:
    """Let every client do everything."""
    ctl.arguments(0, "auth disable command does not accept any arguments")
    await ctl.client.call("AuthDisable", pb.AuthDisableRequest())
    ctl.console.print("Authentication Disabled")


@AUTH.command("status")
async def status(ctl: Invocation) -> None:
    """Print whether clients have to log in."""
    ctl.arguments(0, "auth status command does not accept any arguments")
    response = await ctl.client.call("AuthStatus", pb.AuthStatusRequest())
    enabled = str(response.enabled).lower()
    ctl.printer.show(
        response, [f"Authentication Status: {enabled}", f"AuthRevision: {response.authRevision}"]
    )


def _name(ctl: Invocation, kind: str, verb: str) -> str:
    return ctl.arguments(1, f"{kind} {verb} command requires {kind} name as its argument")[0]


def _new_password(ctl: Invocation, user: str) -> str:
    if not ctl.line["interactive"]:
        return "".join(text(ctl.console.stdin.readline()).split()[:1])
    password = ctl.console.ask_password(f"Password of {user}: ")
    require(password, "empty password")
    again = ctl.console.ask_password(f"Type password of {user} again for confirmation: ")
    require(password == again, "given passwords are different")
    return password


@USER.command(
    "add NAME[:PASSWORD]",
    _INTERACTIVE,
    Flag("new-user-password", "", "The password; NAME may then contain colons.", "PASSWORD"),
    Flag("no-password", False, "The user is recognized by a certificate's common name only."),
)
async def add_user(ctl: Invocation) -> None:
    """Create a user."""
    name, without = _name(ctl, "user", "add"), ctl.line["no-password"]
    password = "" if without else ctl.line["new-user-password"]
    if not (without or password):
        name, colon, password = name.partition(":")
        if colon:
            require(name, "empty user name is not allowed")
        else:
            password = _new_password(ctl, name)
    options = authpb.UserAddOptions(no_password=without)
    request = pb.AuthUserAddRequest(name=name, password=password, options=options)
    await _change(ctl, "UserAdd", request, f"User {name} created")


@USER.command("delete NAME")
async def delete_user(ctl: Invocation) -> None:
    """Remove a user."""
    name = _name(ctl, "user", "delete")
    await _change(ctl, "UserDelete", pb.AuthUserDeleteRequest(name=name), f"User {name} deleted")


@USER.command("get NAME", Flag("detail", False, "Also print what each role allows."))
async def get_user(ctl: Invocation) -> None:
    """Print a user's roles."""
    name = _name(ctl, "user", "get")
    response = await ctl.client.call("UserGet", pb.AuthUserGetRequest(name=name))
    if not ctl.line["detail"]:
        ctl.printer.show(response, [f"User: {name}", " ".join(["Roles:", *response.roles])])
        return
    ctl.console.print(f"User: {name}")
    for role in response.roles:
        ctl.console.print("")
        await _show_role(ctl, role)


@USER.command("list")
async def list_users(ctl: Invocation) -> None:
    """Print the names of the users."""
    ctl.arguments(0, "user list command requires no arguments")
    response = await ctl.client.call("UserList", pb.AuthUserListRequest())
    ctl.printer.show(response, response.users)


@USER.command("passwd NAME", _INTERACTIVE)
async def change_password(ctl: Invocation) -> None:
    """Set a new password."""
    name = _name(ctl, "user", "passwd")
    request = pb.AuthUserChangePasswordRequest(name=name, password=_new_password(ctl, name))
    await _change(ctl, "UserChangePassword", request, "Password updated")


@USER.command("grant-role NAME ROLE")
async def grant_role(ctl: Invocation) -> None:
    """Give a user a role."""
    user, role = ctl.arguments(2, "user grant command requires user name and role name as its argument")
    request = pb.AuthUserGrantRoleRequest(user=user, role=role)
    await _change(ctl, "UserGrantRole", request, f"Role {role} is granted to user {user}")


@USER.command("revoke-role NAME ROLE")
async def revoke_role(ctl: Invocation) -> None:
    """Take a role away from a user."""
    user, role = ctl.arguments(2, "user revoke-role requires user name and role name as its argument")
    request = pb.AuthUserRevokeRoleRequest(name=user, role=role)
    await _change(ctl, "UserRevokeRole", request, f"Role {role} is revoked from user {user}")


@ROLE.command("add ROLE")
async def add_role(ctl: Invocation) -> None:
    """Create a role without permissions."""
    role = _name(ctl, "role", "add")
    await _change(ctl, "RoleAdd", pb.AuthRoleAddRequest(name=role), f"Role {role} created")


@ROLE.command("delete ROLE")
async def delete_role(ctl: Invocation) -> None:
    """Remove a role, also from its users."""
    role = _name(ctl, "role", "delete")
    await _change(ctl, "RoleDelete", pb.AuthRoleDeleteRequest(role=role), f"Role {role} deleted")


@ROLE.command("get ROLE")
async def get_role(ctl: Invocation) -> None:
    """Print what a role allows."""
    await _show_role(ctl, _name(ctl, "role", "get"))


async def _show_role(ctl: Invocation, role: str) -> None:
    response = await ctl.client.call("RoleGet", pb.AuthRoleGetRequest(role=role))
    permissions = response.perm
    if role == "root" and not permissions:
        permissions = [authpb.Permission(permType=authpb.Permission.READWRITE, range_end=b"\0")]
    lines = [f"Role {role}"]
    for kind in ("read", "write"):
        lines.append(f"KV {kind.title()}:")
        for each in permissions:
            if each.permType in (_KINDS[kind], authpb.Permission.READWRITE):
                key, is_prefix = text(each.key), each.key and each.range_end == prefix_end(each.key)
                lines.append(f"\t{_interval(key, each.range_end)}{f' (prefix {key})' if is_prefix else ''}")
    ctl.printer.show(response, lines)


def _interval(key: str, end: bytes) -> str:
    if not end:
        return key
    return f"[{key}, <open ended>" if end == b"\0" else f"[{key}, {text(end)})"


@ROLE.command("list")
async def list_roles(ctl: Invocation) -> None:
    """Print the names of the roles."""
    ctl.arguments(0, "role list command requires no arguments")
    response = await ctl.client.call("RoleList", pb.AuthRoleListRequest())
    ctl.printer.show(response, response.roles)


def _permitted_range(line: Line, words: list[str]) -> tuple[bytes, bytes]:
    if not words[0]:
        words = words[:1]  # etcdctl ignores an end after the empty key
    for flag in ("prefix", "from-key"):
        require(not (words[1:] and line[flag]), f"unexpected endkey argument with --{flag} flag")
    require(not (line["prefix"] and line["from-key"]), "--from-key and --prefix flags are mutually exclusive")
    key, end = kv.key_range(words, prefix=line["prefix"], from_key=line["from-key"])
    return key or b"\0", end


@ROLE.command("grant-permission ROLE read|write|readwrite KEY [RANGE_END]", kv.PREFIX, kv.FROM_KEY)
async def grant_permission(ctl: Invocation) -> None:
    """Let a role use a key or a range of keys."""
    complaint = "role grant command requires role name, permission type, and key [endkey] as its argument"
    require(len(ctl.line.words) >= 3, complaint)
    role, kind, *keys = ctl.line.words
    require(kind.lower() in _KINDS, f"invalid permission type: {kind}")
    key, end = _permitted_range(ctl.line, keys)
    permission = authpb.Permission(permType=_KINDS[kind.lower()], key=key, range_end=end)
    request = pb.AuthRoleGrantPermissionRequest(name=role, perm=permission)
    await _change(ctl, "RoleGrantPermission", request, f"Role {role} updated")


@ROLE.command("revoke-permission ROLE KEY [RANGE_END]", kv.PREFIX, kv.FROM_KEY)
async def revoke_permission(ctl: Invocation) -> None:
    """Withdraw a permission, named as it was granted."""
    complaint = "role revoke-permission command requires role name and key [endkey] as its argument"
    require(len(ctl.line.words) >= 2, complaint)
    role, *keys = ctl.line.words
    key, end = _permitted_range(ctl.line, keys)
    request = pb.AuthRoleRevokePermissionRequest(role=role, key=key, range_end=end)
    done = f"Permission of {'range' if end else 'key'} {_interval(keys[0], end)} is revoked from role {role}"
    await _change(ctl, "RoleRevokePermission", request, done)
