"""Reconstructs users, roles, permissions and passwords over time, and whether authentication is on.

Each is a `Fact`. A new or deleted user has no roles; a new or deleted role has no permissions, and no user
has it. If the history begins on a cluster that was already in use, a fact is unknown until it is set or
listed.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterable
from typing import Final, cast

from gauntlet.checkers.auth.permissions import (
    READ,
    WRITE,
    Needed,
    Range,
    is_covered,
    kinds_of,
    may_be_overlooked,
    range_of,
    span_of,
)
from gauntlet.checkers.environment.windows import Span, Windows
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.run import Fields, Run, began_new, once
from gauntlet.checkers.timeline.presence import UNKNOWN, Fact, Moment, Setting, Truth, Window, moment

ROOT: Final = "root"
USER, ROLE = "user", "role"
LOGIN: Final = "Auth/Authenticate"
BCRYPT_READS: Final = 72  # characters of a password, at the most
ANY_TYPE: Final = "a permission"  # beside READ and WRITE: the role has one for that range
UNNAMED_RANGE: Final[Range] = (b"", b"\0\0")  # stands for those that the history does not name

# A fact is one item of a group. A group is what one list shows, such as (_ROLES, "ann").
_NAMES, _ROLES, _PERMISSIONS, _LOGINS, _SWITCH = "names", "roles", "permissions", "logins", "switch"
_Group = tuple[str, str]
_ENABLED: Final[_Group] = (_SWITCH, "")
ENABLED: Final = "authentication"  # the only item of that group


class Rights:
    def __init__(self, run: Run) -> None:
        self._run = run
        self._changes: dict[_Group, dict[Hashable, list[Setting]]] = defaultdict(lambda: defaultdict(list))
        self._emptied: dict[_Group, list[Moment]] = defaultdict(list)
        self._withdrawn: dict[Hashable, list[Moment]] = defaultdict(list)  # by role: from all users
        self._lists: dict[_Group, list[tuple[Moment, set[Hashable]]]] = defaultdict(list)
        self._replaced: dict[tuple[_Group, Hashable], list[Moment]] = defaultdict(list)
        self._facts: dict[tuple[_Group, Hashable, bool], Fact] = {}
        self.grants: set[tuple[str, str]] = set()
        """The (user, role) pairs of all UserGrantRole requests that may have taken effect."""
        changes = []
        for operation in run.history:
            call = operation.call
            if not (isinstance(call, c.Other) and call.rpc.startswith("Auth/")):
                continue
            at = moment(operation)
            if operation.is_ok and (listed := list_in(call, cast(Fields, operation.response))):
                self._note_list(*listed, at)
            elif operation.is_ok and call.rpc == LOGIN:
                self._note_list(_ENABLED, {ENABLED}, at)
            elif (operation.is_ok or operation.is_unknown) and self._note_change(call.rpc, call.request, at):
                changes.append(Span(at.call, at.back))
        self.changes = Windows(changes)
        """The time windows in which a request may have changed users, roles or the auth status."""
        self.is_switched = bool(self._changes[_ENABLED][ENABLED])
        """Whether any request may have turned authentication on or off."""

    def _note_list(self, group: _Group, items: set[Hashable], at: Moment) -> None:
        for item in items:
            self._changes[group].setdefault(item, [])
        if self._run.direct:  # else others may change what it shows
            self._lists[group].append((at, items))

    def _note_change(self, rpc: str, request: Fields, at: Moment) -> bool:
        """Records how an Auth request changes users, roles or the auth status. Returns False if it only
        reads.
        """
        name, role = request.get("name", ""), request.get("role", "")
        match rpc.removeprefix("Auth/"):
            case "AuthEnable" | "AuthDisable":
                self._changes[_ENABLED][ENABLED].append((at, rpc == "Auth/AuthEnable"))
            case "UserAdd":
                self._changes[_NAMES, USER][name].append((at, True))
                self._changes[_LOGINS, name]["password"].append((at, _password_of(request)))
                is_allowed = not request.get("options", {}).get("no_password")
                self._changes[_LOGINS, name]["allowed"].append((at, is_allowed))
                if at.sure:
                    self._emptied[_ROLES, name].append(at)
            case "UserChangePassword":
                self._changes[_LOGINS, name]["password"].append((at, _password_of(request)))
            case "UserDelete":
                self._changes[_NAMES, USER][name].append((at, False))
                self._emptied[_ROLES, name].append(at)
                self._emptied[_LOGINS, name].append(at)
            case "RoleAdd":
                self._changes[_NAMES, ROLE][name].append((at, True))
                if at.sure:
                    self._emptied[_PERMISSIONS, name].append(at)
            case "RoleDelete":
                self._changes[_NAMES, ROLE][role].append((at, False))
                self._emptied[_PERMISSIONS, role].append(at)
                self._withdrawn[role].append(at)
            case "UserGrantRole":
                self._changes[_ROLES, request.get("user", "")][role].append((at, True))
                self.grants.add((request.get("user", ""), role))
            case "UserRevokeRole":
                self._changes[_ROLES, name][role].append((at, False))
            case "RoleGrantPermission":
                self._note_grant((_PERMISSIONS, name), request.get("perm", {}), at)
            case "RoleRevokePermission":
                for kind in (READ, WRITE, ANY_TYPE):
                    self._changes[_PERMISSIONS, role][kind, range_of(request)].append((at, False))
            case _:
                return False
        return True

    def _note_grant(self, group: _Group, permission: Fields, at: Moment) -> None:
        """Records that a role was granted `permission`, which replaces any earlier one on the same range."""
        for kind in (READ, WRITE, ANY_TYPE):
            item = kind, range_of(permission)
            if kind in (ANY_TYPE, *kinds_of(permission)):
                self._changes[group][item].append((at, True))
            else:
                self._changes[group].setdefault(item, [])
                self._replaced[group, item].append(at)

    def fact(self, group: _Group, item: Hashable, *, kept: bool = False) -> Fact:
        """Returns the `Fact` that tracks over time whether `group` (such as a user's roles) contains `item`.

        With `kept`, it is computed as if no grant of a permission replaced an earlier one.
        """
        if (key := (group, item, kept)) not in self._facts:
            ends = [*self._emptied[group], *(self._withdrawn[item] if group[0] == _ROLES else ())]
            shown = [(at, item in items) for at, items in self._lists[group]]
            if kept:
                shown = []
            else:
                ends += self._replaced[group, item]
            changes = [*self._changes[group].get(item, ()), *((at, False) for at in ends)]
            self._facts[key] = Fact(False if self._begins_empty(group) else UNKNOWN, changes, shown)
        return self._facts[key]

    def _begins_empty(self, group: _Group) -> bool:
        """Returns whether `group`, such as a user's roles, is known to be empty at the start of the history.

        That holds on a new cluster. A history with no information about its cluster is assumed to contain
        every grant, except root's.
        """
        if began_new(self._run):
            return True
        is_of_grants = group[0] in (_ROLES, _PERMISSIONS) and group[1] != ROOT
        return is_of_grants and self._run.facts is None and not self._run.continued

    def items(self, group: _Group) -> Iterable[Hashable]:
        """Returns every item of `group` (such as a user's roles) that any request or list response
        mentions.
        """
        return self._changes[group].keys()

    def is_enabled(self, window: Window) -> Truth:
        return self.fact(_ENABLED, ENABLED).holds(window)

    def is_enforced(self, window: Window) -> bool:
        """Returns whether a logged-in client's permissions were enforced throughout `window`.

        That is so if authentication was certainly on, or if no request may have turned it on or off.
        """
        return not self.is_switched or self.is_enabled(window).is_certain

    def exists(self, kind: str, name: str, window: Window) -> Truth:
        """Returns whether the user or role `name` existed during `window`. `kind` is USER or ROLE."""
        return self.fact((_NAMES, kind), name).holds(window)

    def has_role(self, user: str, role: str, window: Window) -> Truth:
        return self.fact((_ROLES, user), role).holds(window)

    def has_permission(self, role: str, keys: Range, window: Window) -> Truth:
        """Returns whether `role` had a permission of any type for exactly the range `keys` during
        `window`.
        """
        return self.fact((_PERMISSIONS, role), (ANY_TYPE, keys)).holds(window)

    def is_password(self, user: str, password: str, window: Window) -> Truth:
        """Returns whether `password` was a valid password of `user` during `window`.

        An empty password is never certain to be accepted, because etcd stores no hash for a change to an
        empty one.
        """
        read = password[:BCRYPT_READS]
        is_right = self.fact((_LOGINS, user), "password").holds(window, lambda value: value == read)
        is_right &= self.fact((_LOGINS, user), "allowed").holds(window)
        return is_right if password else is_right & Truth.MAYBE

    def was_password(self, user: str, password: str) -> bool:
        return self.fact((_LOGINS, user), "password").was_ever_set(password[:BCRYPT_READS])

    def permits(self, user: str, needed: Needed | None, window: Window, *, kept: bool = False) -> Truth:
        """Returns whether `user` had the permission `needed` during `window`: yes, no or maybe. None stands
        for the role root.

        With `kept`, it answers as if granting a permission never replaced an earlier one on the same range.
        """
        is_root = self.has_role(user, ROOT, window)
        if needed is None or is_root.is_certain:
            return is_root
        held: list[tuple[Truth, Range]] = []
        for role in cast("Iterable[str]", self.items((_ROLES, user))):
            has_role, group = self.has_role(user, role, window), (_PERMISSIONS, role)
            if not has_role.is_possible:
                continue
            if self.fact(group, (needed.kind, UNNAMED_RANGE)).holds(window).is_possible:
                held.append((Truth.MAYBE, (b"", c.FROM_KEY)))
            for kind, keys in cast("Iterable[tuple[str, Range]]", self.items(group)):
                if kind == needed.kind:
                    held.append((has_role & self.fact(group, (kind, keys), kept=kept).holds(window), keys))
        certain = [span_of(*keys) for truth, keys in held if truth.is_certain]
        possible = [span_of(*keys) for truth, keys in held if truth.is_possible]
        if is_covered(needed.span, certain) and not may_be_overlooked(needed.span, possible):
            return Truth.YES
        return is_root | Truth.at_most(is_covered(needed.span, possible))

    def possible(self, user: str, needed: Needed | None, call: int, back: int, kept: bool = False) -> bool:
        """Returns whether `user` can have had the permission `needed` at some moment between the times `call`
        and `back` (a request and its response). None stands for the role root.

        With `kept`, it answers as if granting a permission never replaced an earlier one on the same range.
        """
        return self.permits(user, needed, Window(call, back), kept=kept).is_possible


@once
def rights_of(run: Run) -> Rights:
    return Rights(run)


def list_in(call: c.Other, response: Fields) -> tuple[_Group, set[Hashable]] | None:
    """Returns the group (such as a user's roles) that an Auth response lists, and the listed items.

    Returns None if the response is not a list.
    """
    match call.rpc:
        case "Auth/AuthStatus":
            return _ENABLED, {ENABLED} if response.get("enabled") else set()
        case "Auth/UserList":
            return (_NAMES, USER), set(response.get("users", ()))
        case "Auth/RoleList":
            return (_NAMES, ROLE), set(response.get("roles", ()))
        case "Auth/UserGet":
            return (_ROLES, call.request.get("name", "")), set(response.get("roles", ()))
        case "Auth/RoleGet" if not _is_roots_fixed_permission(call.request, response):
            return (_PERMISSIONS, call.request.get("role", "")), {
                (kind, range_of(permission))
                for permission in response.get("perm", ())
                for kind in (ANY_TYPE, *kinds_of(permission))
            }
    return None


def _is_roots_fixed_permission(request: Fields, response: Fields) -> bool:
    """Returns whether a RoleGet response is the fixed READWRITE permission on all keys of the role root.

    Newer releases of etcd list that whatever root was granted. Older ones list its grants.
    """
    listed = [(permission.get("permType"), range_of(permission)) for permission in response.get("perm", ())]
    return request.get("role") == ROOT and listed == [("READWRITE", (b"", b"\0"))]


def _password_of(request: Fields) -> Hashable:
    """Returns the password that a request sets, cut to the length that bcrypt reads, or UNKNOWN if hashed."""
    return UNKNOWN if request.get("hashedPassword") else request.get("password", "")[:BCRYPT_READS]
