"""The v2 commands that manage users and roles, and enable or disable authentication."""

from __future__ import annotations

from typing import Any
from urllib.parse import quote

from gauntlet.ctl.failure import require
from gauntlet.ctl.grammar import Flag
from gauntlet.ctl.v2.keys import clean_path
from gauntlet.ctl.v2.root import BAD_ARGUMENTS, ROOT
from gauntlet.ctl.v2.session import Session

AUTH = ROOT.group("auth", "Switch v2's authentication on or off.")
USER = ROOT.group("user", "Manage v2's users.")
ROLE = ROOT.group("role", "Manage v2's roles.")
_ROLES = Flag("roles", (), "The roles.", "LIST")
_PERMISSION = (
    Flag("path", "", "A key, or a prefix that ends in *.", "PATH"),
    Flag("read", False, "The permission to read."),
    Flag("write", False, "The permission to write."),
    Flag("readwrite", False, "Both."),
    Flag("rw", False, "Short for --readwrite."),
)


def _user(ctl: Session) -> str:
    return ctl.arguments(1, "Please provide a username")[0]


def _role(ctl: Session) -> str:
    return ctl.arguments(1, "Please provide a role name")[0]


def _path(kind: str, name: str) -> str:
    return f"auth/{kind}s/{quote(name, safe='')}"


async def _put(ctl: Session, kind: str, name: str, **fields: Any) -> None:
    await ctl.call("PUT", _path(kind, name), {kind: name, **fields})


async def _list(ctl: Session, kind: str) -> None:
    ctl.arguments(0)
    ctl.console.print(*(each[kind] for each in (await ctl.call("GET", f"auth/{kind}s"))[f"{kind}s"] or ()))


@AUTH.command("enable")
async def enable(ctl: Session) -> None:
    """Switch authentication on. The user root must exist."""
    ctl.arguments(0)
    await ctl.call("PUT", "auth/enable")
    ctl.console.print("Authentication Enabled")


@AUTH.command("disable")
async def disable(ctl: Session) -> None:
    """Switch authentication off."""
    ctl.arguments(0)
    await ctl.call("DELETE", "auth/enable")
    ctl.console.print("Authentication Disabled")


@USER.command("add NAME[:PASSWORD]")
async def user_add(ctl: Session) -> None:
    """Create a user."""
    name, password = ctl.credentials(_user(ctl), "New password: ")
    await _put(ctl, "user", name, password=password)
    ctl.console.print(f"User {name} created")


@USER.command("get NAME")
async def user_get(ctl: Session) -> None:
    """Print a user's roles."""
    user = await ctl.call("GET", _path("user", _user(ctl)))
    names = [role["role"] for role in user.get("roles", ())]
    roles = " " * len(names) + " ".join(names)  # etcdctl begins with a blank for each
    ctl.console.print(f"User: {user['user']}", f"Roles: {roles}")


@USER.command("list")
async def user_list(ctl: Session) -> None:
    """Print the names of the users."""
    await _list(ctl, "user")


@USER.command("remove NAME")
async def user_remove(ctl: Session) -> None:
    """Delete a user."""
    await ctl.call("DELETE", _path("user", _user(ctl)))
    ctl.console.print(f"User {_user(ctl)} removed")


@USER.command("passwd NAME")
async def user_passwd(ctl: Session) -> None:
    """Ask for a user's new password, and set it."""
    await _put(ctl, "user", _user(ctl), password=ctl.console.ask_password("New password: "))
    ctl.console.print("Password updated")


async def _change_roles(ctl: Session, verb: str) -> None:
    require(ctl.line["roles"], "No roles specified; please use `--roles`", BAD_ARGUMENTS)
    await _put(ctl, "user", _user(ctl), **{verb: ctl.line["roles"]})
    ctl.console.print(f"User {_user(ctl)} updated")


@USER.command("grant NAME", _ROLES)
async def user_grant(ctl: Session) -> None:
    """Give a user roles."""
    await _change_roles(ctl, "grant")


@USER.command("revoke NAME", _ROLES)
async def user_revoke(ctl: Session) -> None:
    """Take roles from a user."""
    await _change_roles(ctl, "revoke")


@ROLE.command("add NAME")
async def role_add(ctl: Session) -> None:
    """Create a role without permissions."""
    name = _role(ctl)
    found = await ctl.request("GET", _path("role", name))
    require(found.status != 200, f"Role {name} already exists", BAD_ARGUMENTS)
    await _put(ctl, "role", name)
    ctl.console.print(f"Role {name} created")


@ROLE.command("get NAME")
async def role_get(ctl: Session) -> None:
    """Print a role's permissions."""
    role = await ctl.call("GET", _path("role", _role(ctl)))
    ctl.console.print(f"Role: {role['role']}")
    for kind in ("read", "write"):
        ctl.console.print(
            f"KV {kind.title()}:", *(f"\t{key}" for key in role["permissions"]["kv"][kind] or ())
        )


@ROLE.command("list")
async def role_list(ctl: Session) -> None:
    """Print the names of the roles."""
    await _list(ctl, "role")


@ROLE.command("remove NAME")
async def role_remove(ctl: Session) -> None:
    """Delete a role."""
    await ctl.call("DELETE", _path("role", _role(ctl)))
    ctl.console.print(f"Role {_role(ctl)} removed")


async def _change_permission(ctl: Session, verb: str) -> None:
    line = ctl.line
    path, both = line["path"], line["readwrite"] or line["rw"]
    require(path, "No path specified; please use `--path`", BAD_ARGUMENTS)
    require(
        path == clean_path(path), f"Not canonical path; please use `--path={clean_path(path)}`", BAD_ARGUMENTS
    )
    one = line["read"] + line["write"] + both == 1
    require(one, "Please specify exactly one of --read, --write or --readwrite", BAD_ARGUMENTS)
    kinds = {kind: [path] for kind in ("read", "write") if both or line[kind]}
    await _put(ctl, "role", _role(ctl), **{verb: {"kv": kinds}})
    ctl.console.print(f"Role {_role(ctl)} updated")


@ROLE.command("grant NAME", *_PERMISSION)
async def role_grant(ctl: Session) -> None:
    """Give a role a permission."""
    await _change_permission(ctl, "grant")


@ROLE.command("revoke NAME", *_PERMISSION)
async def role_revoke(ctl: Session) -> None:
    """Take a permission from a role."""
    await _change_permission(ctl, "revoke")
