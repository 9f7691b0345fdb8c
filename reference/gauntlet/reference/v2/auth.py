"""/v2/auth: v2's users and roles, and enabling v2's authentication. All are independent of v3's auth.

Rules (etcd 3.4, v2auth): a PUT with `grant` or `revoke` changes an existing user or role, and any other PUT
creates one or sets a password. The user `root` always has the built-in role `root`. Enabling authentication
needs that user, and creates the role `guest` with every permission unless it exists.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from gauntlet.api.errors import RpcError
from gauntlet.api.go_text import go_json
from gauntlet.reference.apply import StateMachine
from gauntlet.reference.server.pacing import in_turns
from gauntlet.reference.steps import Steps
from gauntlet.reference.v2.access import GUEST, ROOT, Access
from gauntlet.reference.v2.errors import HttpError
from gauntlet.reference.v2.exchange import Exchange, field_of
from gauntlet.reference.v2.layout import AUTH, ROLES, USERS, Draft
from gauntlet.reference.v2.passwords import PasswordQueue
from gauntlet.reference.v2.writer import Writer

Record = dict[str, Any]
Outcome = tuple[Record | None, int]
"""The JSON body (or None) and the HTTP status of the response to a change of v2's auth."""
_KINDS = ("read", "write")
_EVERYTHING = {"kv": {"read": ["/*"], "write": ["/*"]}}


class Auth:
    """The handlers of /v2/auth/enable, /v2/auth/users and /v2/auth/roles. They reject by raising
    HttpError.
    """

    def __init__(
        self, machine: StateMachine, writer: Writer, access: Access, passwords: PasswordQueue
    ) -> None:
        self._machine = machine
        self._writer = writer
        self._access = access
        self._passwords = passwords

    async def switch(self, exchange: Exchange, _rest: str) -> None:
        exchange.allow("GET", "PUT", "DELETE")
        caller = await self._access.v3_user(exchange)
        if exchange.writes:
            await self._access.require_root(exchange)
            await self._commit(exchange, caller, partial(_switch, exchange.request.method == "PUT"))
        else:
            exchange.answer({"enabled": bool(Draft(self._machine.store).get(AUTH))})

    async def users(self, exchange: Exchange, rest: str) -> None:
        caller, name = await self._admit(exchange, rest)
        if exchange.request.method == "DELETE":
            await self._commit(exchange, caller, partial(_delete_user, name))
        elif exchange.writes:
            body = _named(exchange, "user", name)
            hashed = await self._hash(field_of(body, "password", str))
            await self._commit(exchange, caller, partial(_put_user, name, body, hashed))
        else:
            await exchange.answer_in_pieces(_show_users(Draft(self._machine.store), name))

    async def roles(self, exchange: Exchange, rest: str) -> None:
        caller, name = await self._admit(exchange, rest)
        if exchange.writes and name == ROOT:
            raise _refusal(403, "Cannot modify role root: is root role.")
        if exchange.request.method == "DELETE":
            await self._commit(exchange, caller, partial(_delete_role, name))
        elif exchange.writes:
            await self._commit(exchange, caller, partial(_put_role, name, _named(exchange, "role", name)))
        elif name:
            exchange.answer(_existing_role(Draft(self._machine.store), name))
        else:
            draft = Draft(self._machine.store)
            names = await in_turns(exchange.turns, _role_names(draft))
            await exchange.answer_in_pieces(_with_roles(draft, b"{", names, b"}\n"))

    async def _admit(self, exchange: Exchange, rest: str) -> tuple[str, str]:
        """Checks a request's path, method and root permission.

        Returns the caller's v3 user name, and the user or role name in the path.
        """
        name = rest.strip("/")
        if "/" in name:
            raise HttpError(400, "Invalid path")
        exchange.allow(*(("GET", "PUT", "DELETE") if name else ("GET",)))
        caller = await self._access.v3_user(exchange)
        await self._access.require_root(exchange)
        return caller, name

    async def _commit(self, exchange: Exchange, caller: str, edit: Callable[[Draft], Outcome]) -> None:
        exchange.answer(*await self._writer.commit(caller, edit))

    async def _hash(self, password: str | None) -> str:
        if not password:
            return ""
        hashed = await self._passwords.hash(password)
        if isinstance(hashed, RpcError):
            raise HttpError(400, hashed.message)
        return hashed.decode()


def _refusal(status: int, text: str) -> HttpError:
    return HttpError(status, f"auth: {text}")


def _named(exchange: Exchange, kind: str, name: str) -> Record:
    body = exchange.json()
    if field_of(body, kind, str) != name:
        raise HttpError(400, f"{kind.title()} JSON name does not match the name in the URL")
    return body


def _switch(on: bool, draft: Draft) -> Outcome:
    if bool(draft.get(AUTH)) == on:
        raise _refusal(409, "already enabled" if on else "already disabled")
    if on and not draft.get(USERS + ROOT.encode()):
        raise _refusal(409, "No root user available, please create one")
    if on and not _role(draft, GUEST):
        draft.put(ROLES + GUEST.encode(), {"role": GUEST, "permissions": _EVERYTHING})
    draft.put(AUTH, on)
    return None, 200


# Users.


def _show_users(draft: Draft, name: str) -> Iterator[bytes]:
    """Yields the JSON of the v2 user `name` in pieces, or that of all users if `name` is empty."""
    if name:
        user = draft.get(USERS + name.encode())
        if user is None:
            raise _refusal(404, f"User {name} does not exist.")
        for role in user["roles"] or ():
            _existing_role(draft, role)
            yield b""
        yield from _with_roles(draft, b'{"user":' + go_json(name), user["roles"], b"}\n")
        return
    before = b'{"users":['
    for user in filter(None, draft.scan(USERS)):
        yield from _with_roles(draft, before + b'{"user":' + go_json(user["user"]), user["roles"], b"}")
        before = b","
    yield b"]}\n" if before == b"," else b'{"users":null}\n'


def _put_user(name: str, body: Record, hashed: str, draft: Draft) -> Outcome:
    roles, grant, revoke = (field_of(body, field, list) for field in ("roles", "grant", "revoke"))
    if roles and (grant or revoke):
        raise HttpError(400, "User JSON contains both roles and grant/revoke")
    old = draft.get(USERS + name.encode())
    status = 200 if old or roles else 201
    if old and not roles:
        roles = _merge_roles(old, grant or [], revoke or [])
        if roles == old["roles"] and not hashed:
            raise _refusal(400, "User not updated. Use grant/revoke/password to update the user.")
    elif grant or revoke:
        raise _refusal(404, f"User {name} does not exist.")
    elif not hashed:
        raise _refusal(400, f"Cannot create user {name} with an empty password")
    elif old:
        raise _refusal(409, f"User {name} already exists.")
    if name == ROOT and ROOT not in (roles or ()):
        roles = [*(roles or ()), ROOT]
    draft.put(USERS + name.encode(), {"user": name, "password": hashed or old["password"], "roles": roles})
    return {"user": name, "roles": roles}, status


def _merge_roles(user: Record, grant: list[str], revoke: list[str]) -> list[str]:
    roles = set(user["roles"] or ())
    for role in grant:
        if role in roles:
            raise _refusal(409, f"Granting duplicate role {role} for user {user['user']}")
        roles.add(role)
    for role in revoke:
        if role not in roles:
            raise _refusal(409, f"Revoking ungranted role {role} for user {user['user']}")
        roles.remove(role)
    return sorted(roles)


def _delete_user(name: str, draft: Draft) -> Outcome:
    if name == ROOT and draft.get(AUTH):
        raise _refusal(403, "Cannot delete root user while auth is enabled.")
    if not draft.get(USERS + name.encode()):
        raise _refusal(404, f"User {name} does not exist")
    draft.delete(USERS + name.encode())
    return None, 200


# Roles.


def _role(draft: Draft, name: str) -> Record | None:
    return {"role": ROOT, "permissions": _EVERYTHING} if name == ROOT else draft.get(ROLES + name.encode())


def _existing_role(draft: Draft, name: str) -> Record:
    if role := _role(draft, name):
        return role
    raise _refusal(404, f"Role {name} does not exist.")


def _role_names(draft: Draft) -> Steps[list[str]]:
    names = [ROOT]
    for role in draft.scan(ROLES):
        if role:
            names.append(role["role"])
        yield
    return sorted(names)


def _with_roles(draft: Draft, head: bytes, names: list[str] | None, tail: bytes) -> Iterator[bytes]:
    """Yields a JSON object in pieces: `head`, a `roles` field with the existing roles among `names`, and
    `tail`.

    The field is omitted if none of the roles exists.
    """
    yield head
    before = b'"roles":[' if head == b"{" else b',"roles":['
    for name in names or ():
        if role := _role(draft, name):
            yield before + go_json(role)
            before = b","
        yield b""
    yield b"]" + tail if before == b"," else tail


def _patterns(body: Record, field: str) -> dict[str, list[str] | None]:
    lists = field_of(field_of(body, field, dict), "kv", dict)
    return {kind: field_of(lists, kind, list) for kind in _KINDS}


def _put_role(name: str, body: Record, draft: Draft) -> Outcome:
    patterns, grant, revoke = (_patterns(body, field) for field in ("permissions", "grant", "revoke"))
    creates = not any([*grant.values(), *revoke.values()])
    if creates and _role(draft, name):
        raise _refusal(409, f"Role {name} already exists.")
    if not creates:
        if any(patterns.values()):
            raise HttpError(400, "Role JSON contains both permissions and grant/revoke")
        old = _existing_role(draft, name)["permissions"]["kv"]
        for kind in _KINDS:
            held = set(old[kind] or ())
            for pattern in grant[kind] or ():
                if pattern in held:
                    raise _refusal(409, f"Granting duplicate {kind} permission {pattern}")
                held.add(pattern)
            patterns[kind] = sorted(held.difference(revoke[kind] or ()))
        if patterns == old:
            raise _refusal(400, "Role not updated. Use grant/revoke to update the role.")
    role = {"role": name, "permissions": {"kv": patterns}}
    draft.put(ROLES + name.encode(), role)
    return role, 201 if creates else 200


def _delete_role(name: str, draft: Draft) -> Outcome:
    if not _role(draft, name):
        raise _refusal(404, f"Role {name} doesn't exist.")
    draft.delete(ROLES + name.encode())
    return None, 200
