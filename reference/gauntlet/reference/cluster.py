"""The cluster's membership, as one member knows it. Source: etcd 3.7, etcdserver/api/membership.

1. Membership changes through configuration changes in the log. A change is validated again when it is
   applied, against the log so far, so every member rejects it in the same way.
2. The id of a removed member is never used again.
3. A learner does not vote. There are at most `max_learners`.
4. Each member publishes its own name and client URLs in an ordinary log entry. A member without a name has
   not started yet.
5. Members known from the configuration or from peers (`seed`) are used until the log adds them; validation
   uses only the log.

Stored as in etcd, in the buckets `members` and `members_removed` (key: id in hex) and `cluster`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.go_text import go_json
from gauntlet.reference import backend as buckets
from gauntlet.reference.backend import Backend
from gauntlet.reference.membership import Member, decode_member, encode_member
from gauntlet.reference.raft.types import NONE, ConfChange, ConfChangeType

MAX_LEARNERS = 1
_VERSION = re.compile(r"[0-9]{1,9}\.[0-9]{1,9}\.[0-9]{1,9}")
_VERSION_KEY = b"clusterVersion"
_DOWNGRADE_KEY = b"downgrade"
_REMOVED = b"removed"


@dataclass(slots=True, frozen=True)
class Downgrade:
    enabled: bool = False
    target_version: str = ""


class Cluster:
    def __init__(self, backend: Backend, *, id: int = 0, max_learners: int = MAX_LEARNERS) -> None:
        self.id = id
        self.version: str | None = None
        self.downgrade = Downgrade()
        self._max_learners = max_learners
        self._backend = backend
        self._members: dict[int, Member] = {}
        self._logged: set[int] = set()
        self._removed: set[int] = set()
        self.recover(backend)

    def recover(self, backend: Backend) -> None:
        """Reloads the membership from `backend`, discarding members that only `seed` added."""
        self._backend = backend
        self._members = {}
        for key, value in backend.range(buckets.MEMBERS, b"", b""):
            number = int(key, 16)
            self._members[number] = replace(decode_member(value)[0], id=number)
        self._logged = set(self._members)
        self._removed = {int(key, 16) for key, _ in backend.range(buckets.MEMBERS_REMOVED, b"", b"")}
        version = backend.get(buckets.CLUSTER, _VERSION_KEY)
        self.version = None if version is None else version.decode()
        stored = backend.get(buckets.CLUSTER, _DOWNGRADE_KEY)
        fields = {} if stored is None else json.loads(stored)
        self.downgrade = Downgrade(bool(fields.get("enabled")), str(fields.get("target-version", "")))

    def seed(self, members: Iterable[Member]) -> None:
        """Adds members known from the configuration or from peers, until log entries add them."""
        for member in members:
            if member.id not in self._logged and member.id not in self._removed:
                self._members[member.id] = replace(member)

    # ---- looked up

    def members(self) -> list[Member]:
        return [self._members[number] for number in sorted(self._members)]

    def voters(self) -> list[Member]:
        return [member for member in self.members() if not member.is_learner]

    def member(self, member_id: int) -> Member | None:
        return self._members.get(member_id)

    def member_ids(self) -> list[int]:
        return sorted(self._members)

    def is_removed(self, member_id: int) -> bool:
        return member_id in self._removed

    def is_learner(self, member_id: int) -> bool:
        member = self._members.get(member_id)
        return member is not None and member.is_learner

    # ---- may it be proposed (--strict-reconfig-check)

    def may_add_voter(self) -> bool:
        """Returns whether the started voters would still be a quorum after adding an unstarted voter.

        Growing from one voter to two is always allowed.
        """
        voters = self.voters()
        started = sum(member.started for member in voters)
        size = len(voters) + 1
        return (started == 1 and size == 2) or started >= size // 2 + 1

    def may_remove(self, member_id: int) -> bool:
        """Returns whether a quorum of the remaining voters has started. A learner may always be removed."""
        if self.is_learner(member_id):
            return True
        staying = [member for member in self.voters() if member.id != member_id]
        return sum(member.started for member in staying) >= len(staying) // 2 + 1

    def may_promote(self) -> bool:
        """Returns whether a quorum of voters would have started after a learner is promoted, counting it."""
        voters = self.voters()
        return sum(member.started for member in voters) + 1 >= (len(voters) + 1) // 2 + 1

    # ---- applied from the log

    def validate(self, change: ConfChange) -> None:
        """Checks that a membership change is valid against the changes applied so far.

        Raises MEMBER_NOT_FOUND, MEMBER_EXIST, PEER_URL_EXIST, MEMBER_NOT_LEARNER or TOO_MANY_LEARNERS.
        """
        number = change.node_id
        if number in self._removed or number == NONE:
            raise errors.MEMBER_NOT_FOUND.fresh()
        if change.type in (ConfChangeType.ADD_NODE, ConfChangeType.ADD_LEARNER_NODE):
            member, is_promote = decode_member(change.context)
            if is_promote:
                if number not in self._logged:
                    raise errors.MEMBER_NOT_FOUND.fresh()
                if not self._members[number].is_learner:
                    raise errors.MEMBER_NOT_LEARNER.fresh()
            else:
                self._validate_add(number, member, change.type)
        elif number not in self._logged:
            raise errors.MEMBER_NOT_FOUND.fresh()
        elif change.type is ConfChangeType.UPDATE_NODE:
            self._validate_urls(decode_member(change.context)[0].peer_urls, except_for=number)

    def _validate_add(self, number: int, member: Member, kind: ConfChangeType) -> None:
        if number in self._logged:
            raise errors.MEMBER_EXIST.fresh()
        self._validate_urls(member.peer_urls)
        if member.is_learner and kind is ConfChangeType.ADD_LEARNER_NODE:
            learners = sum(self._members[known].is_learner for known in self._logged)
            if learners + 1 > self._max_learners:
                raise errors.TOO_MANY_LEARNERS.fresh()

    def _validate_urls(self, urls: list[str], except_for: int = 0) -> None:
        for known in self._logged:
            if known != except_for and not set(urls).isdisjoint(self._members[known].peer_urls):
                raise errors.PEER_URL_EXIST.fresh()

    def apply(self, change: ConfChange) -> None:
        """Validates and applies a membership change. Nothing changes if `validate` raises."""
        self.validate(change)
        number = change.node_id
        if change.type is ConfChangeType.REMOVE_NODE:
            self._members.pop(number, None)
            self._logged.discard(number)
            self._removed.add(number)
            self._backend.delete(buckets.MEMBERS, _key(number))
            self._backend.put(buckets.MEMBERS_REMOVED, _key(number), _REMOVED)
            return
        member, is_promote = decode_member(change.context)
        if is_promote:
            member = self._members[number]
            member.is_learner = False
        elif change.type is ConfChangeType.UPDATE_NODE:
            urls = member.peer_urls
            member = self._members[number]
            member.peer_urls = urls
        else:
            self._members[number] = member
        self._logged.add(number)
        self._store(member)

    def apply_all(self, changes: Sequence[ConfChange]) -> None:
        """Applies membership changes in order. If one is rejected, rolls all back and raises its error."""
        members = {number: replace(member) for number, member in self._members.items()}
        logged, removed = set(self._logged), set(self._removed)
        try:
            for change in changes:
                self.apply(change)
        except RpcError:
            self._members, self._logged, self._removed = members, logged, removed
            for number in sorted({change.node_id for change in changes}):
                self._restore(number)
            raise

    def _restore(self, number: int) -> None:
        """Rewrites the backend's records of the member with id `number` to match memory, for a rollback."""
        if number in self._logged:
            self._store(self._members[number])
        else:
            self._backend.delete(buckets.MEMBERS, _key(number))
        if number not in self._removed:
            self._backend.delete(buckets.MEMBERS_REMOVED, _key(number))

    def set_attributes(self, member_id: int, name: str, client_urls: Iterable[str]) -> None:
        """Stores the name and client URLs that a member publishes. Ignores a removed or unknown member."""
        if member_id in self._logged:
            member = self._members[member_id]
            member.name = name
            member.client_urls = list(client_urls)
            self._store(member)

    def set_version(self, version: str) -> None:
        """Stores the cluster version, such as `3.7.0`. Ignores a string that is not a valid version."""
        if not _VERSION.fullmatch(version):
            return
        self.version = version
        self._backend.put(buckets.CLUSTER, _VERSION_KEY, version.encode())

    def at_least(self, version: tuple[int, int]) -> bool:
        """Returns whether the cluster version is known and is at least this (major, minor) version."""
        return self.version is not None and tuple(map(int, self.version.split(".")[:2])) >= version

    def set_downgrade(self, downgrade: Downgrade) -> None:
        """Stores the downgrade state. Ignores an enabled downgrade whose target is not a valid version."""
        if downgrade.enabled and not _VERSION.fullmatch(downgrade.target_version):
            return
        self.downgrade = downgrade
        fields = {"target-version": downgrade.target_version, "enabled": downgrade.enabled}
        self._backend.put(buckets.CLUSTER, _DOWNGRADE_KEY, go_json(fields))

    def in_v2_form(self) -> bytes:
        """Returns the members and the cluster version as the JSON tree of etcd's v2 store.

        etcd's `.snap` files carry this tree, and 3.6 and older read it from a snapshot.
        """
        members = {}
        for number in sorted(self._logged):
            member, path = self._members[number], f"/0/members/{number:x}"
            raft: dict[str, Any] = {"peerURLs": member.peer_urls}
            if member.is_learner:
                raft["isLearner"] = True
            own = {"name": member.name} if member.name else {}
            attributes = {"raftAttributes": _v2_node(f"{path}/raftAttributes", go_json(raft).decode())}
            if member.client_urls:
                text = go_json({**own, "clientURLs": member.client_urls}).decode()
                attributes["attributes"] = _v2_node(f"{path}/attributes", text)
            members[f"{number:x}"] = _v2_node(path, children=attributes)
        below = {"members": _v2_node("/0/members", children=members)}
        if self._removed:
            removed = {f"{number:x}": f"/0/removed_members/{number:x}" for number in sorted(self._removed)}
            nodes = {name: _v2_node(path, "") for name, path in removed.items()}
            below["removed_members"] = _v2_node("/0/removed_members", children=nodes)
        if self.version is not None:
            below["version"] = _v2_node("/0/version", self.version)
        top = {"0": _v2_node("/0", children=below), "1": _v2_node("/1", children={})}
        return go_json({"Root": _v2_node("/", children=top), "CurrentIndex": 0, "CurrentVersion": 2})

    def _store(self, member: Member) -> None:
        self._backend.put(buckets.MEMBERS, _key(member.id), encode_member(member))


def _v2_node(path: str, value: str = "", children: dict[str, Any] | None = None) -> dict[str, Any]:
    """Returns a node of etcd's v2 store as a JSON object: a directory if `children` is given, else a file."""
    return {
        "Path": path,
        "CreatedIndex": 0,
        "ModifiedIndex": 0,
        "ExpireTime": "0001-01-01T00:00:00Z",
        "Value": value,
        "Children": children,
    }


def _key(member_id: int) -> bytes:
    return b"%x" % member_id
