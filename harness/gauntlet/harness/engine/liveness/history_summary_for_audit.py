"""A running summary of a run's history, such as the revisions, leases, users and alarms seen so far.

The audit, which searches the members for damage after faults, chooses its requests from it. Nothing here
decides a verdict, so it may be inexact: a change counts as made as soon as it may have been.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping
from typing import Any, Final

from gauntlet.checkers.etcd.calls import data
from gauntlet.harness.faults.fault import ROOT

KEPT_NAMES: Final = 64  # users, roles and leases that are remembered
_ENDLESS: Final = ("Lease/LeaseKeepAlive", "Election/Observe")  # streams that only their client should end

Line = Mapping[str, Any]
Range = tuple[bytes, bytes]


class Recent[T: Hashable]:
    """The last few distinct items that were added. Iteration begins with the oldest."""

    def __init__(self, size: int) -> None:
        self._size = size
        self._items: dict[T, None] = {}

    def add(self, item: T) -> None:
        self._items.pop(item, None)
        self._items[item] = None
        if len(self._items) > self._size:
            del self._items[next(iter(self._items))]

    def discard(self, item: T) -> None:
        self._items.pop(item, None)

    def last(self, count: int) -> list[T]:
        return list(self._items)[-count:]

    def __iter__(self) -> Iterator[T]:
        return iter(list(self._items))


class Observed:
    def __init__(self) -> None:
        self.first_revision = 0
        """The store's revision when the run began."""
        self.revision = 0
        """The highest revision in any response so far."""
        self.compacted = 0
        """The revision of the newest acknowledged compaction."""
        self.failing: dict[str, dict[str, None]] = defaultdict(dict)
        """By member: the RPCs whose latest call there ended with an error."""
        self.raised_alarms: set[str] = set()
        """The kinds of alarms that clients have raised."""
        self.leases: Recent[int] = Recent(KEPT_NAMES)
        """The IDs of leases to which keys were attached, and that no client has revoked."""
        self.has_auth_changes = False
        self.was_auth_enabled = False
        """Whether a client has asked to turn authentication on."""
        self.users: Recent[str] = Recent(KEPT_NAMES)
        """The names of users whose passwords or rights have changed."""
        self.passwords: dict[str, Recent[str]] = defaultdict(lambda: Recent(2))
        """Each user's current and previous password, as recorded in the history."""
        self._holders: dict[str, Recent[str]] = defaultdict(lambda: Recent(KEPT_NAMES))  # now or formerly
        self._permissions: Recent[tuple[str, Range]] = Recent(KEPT_NAMES)  # with their roles
        self._was_root_restricted = False

    def note(self, line: Line) -> None:
        """Updates the summary from one line of the history. It is called for every line."""
        if "rpc" not in line:
            return
        rpc, failing = line["rpc"], self.failing[line.get("member", "")]
        if "response" in line:
            failing.pop(rpc, None)
            self.revision = max(self.revision, int(line["response"].get("header", {}).get("revision", 0)))
            self.first_revision = self.first_revision or self.revision
        elif "error" in line or ("ended" in line and (line["ended"]["code"] != "OK" or rpc in _ENDLESS)):
            failing[rpc] = None
        if line.get("outcome") in ("ok", "unknown"):
            self._note_change(rpc, line["request"], line["outcome"] == "ok", "process" in line)

    def ranges_of(self, user: str) -> list[Range]:
        """Returns the key ranges granted to or revoked from the user's current or former roles, oldest
        first.
        """
        return [keys for role, keys in self._permissions if user in self._holders[role]]

    def may_be_locked_out(self, user: str) -> bool:
        """Returns whether clients may have taken rights from this user. An empty name stands for no login."""
        if not user:
            return self.was_auth_enabled
        if user == ROOT:
            return self._was_root_restricted
        return self.has_auth_changes

    def _note_change(self, rpc: str, request: Line, is_acknowledged: bool, is_relayed: bool) -> None:
        if rpc == "KV/Put" and request.get("lease"):
            self.leases.add(request["lease"])
        elif rpc == "Lease/LeaseRevoke":
            self.leases.discard(request.get("ID", 0))
        elif rpc == "KV/Compact" and is_acknowledged:
            self.compacted = max(self.compacted, request.get("revision", 0))
        elif rpc == "Maintenance/Alarm" and request.get("action") == "ACTIVATE":
            self.raised_alarms.add(request.get("alarm", ""))
        elif rpc.startswith("Auth/") and not rpc.endswith(("Get", "List", "Status", "Authenticate")):
            self.has_auth_changes = True
            self._note_auth_change(rpc.removeprefix("Auth/"), request)
            if is_relayed:  # nobody else is to log in with an application's passwords
                self.passwords.pop(request.get("name", ""), None)

    def _note_auth_change(self, call: str, request: Line) -> None:
        name, role = request.get("name", ""), request.get("role", "")
        if call in ("UserDelete", "UserChangePassword", "UserRevokeRole", "RoleDelete"):
            self._was_root_restricted |= (name or role) == ROOT
        match call:
            case "AuthEnable":
                self.was_auth_enabled = True
            case "UserAdd" | "UserChangePassword" if request.get("password"):
                self.passwords[name].add(request["password"])
                self.users.add(name)
            case "UserChangePassword" | "UserDelete":
                self.users.add(name)
            case "UserGrantRole" | "UserRevokeRole":
                user = request.get("user", name)
                self._holders[role].add(user)
                self.users.add(user)
            case "RoleGrantPermission":
                self._note_permission(name, request.get("perm", {}))
            case "RoleRevokePermission":
                self._note_permission(role, request)
            case "RoleDelete":
                self._note_holders(role)

    def _note_permission(self, role: str, keys: Line) -> None:
        self._permissions.add((role, (data(keys.get("key", "")), data(keys.get("range_end", "")))))
        self._note_holders(role)

    def _note_holders(self, role: str) -> None:
        for user in self._holders[role]:
            self.users.add(user)
