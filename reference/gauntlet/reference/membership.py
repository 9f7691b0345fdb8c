"""etcd's description of a member: its id, URLs and JSON, and the Raft configuration changes that carry it.

A member's id is made from its peer URLs, the cluster token and, when it is added at run time, the time
(seconds); the cluster's id from the ids of its first members. The context of a change holds the member's new
state, and whether a learner is being promoted; cluster.py applies it.
"""

from __future__ import annotations

import hashlib
import json
import re
import string
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv6Address
from typing import Any
from urllib.parse import SplitResult, urlsplit

from gauntlet.api.go_text import go_json
from gauntlet.reference.raft.types import ConfChange, ConfChangeType


class ClusterConfigError(ValueError):
    """Raised when a cluster's configuration, such as a peer URL, is invalid. The message is one line."""


class MembershipError(Exception):
    """Raised when the encoding of a member, or of a membership change, is malformed."""


@dataclass(slots=True)
class Member:
    id: int
    peer_urls: list[str] = field(default_factory=list)
    is_learner: bool = False
    name: str = ""
    client_urls: list[str] = field(default_factory=list)

    @property
    def started(self) -> bool:
        return self.name != ""


# ---- ids and URLs


def member_id(peer_urls: Iterable[str], token: str, added_at: int | None = None) -> int:
    """Returns a member's id, hashed as in etcd from its peer URLs and the cluster token.

    `added_at` is the Unix time in seconds for a member added at run time, and None for an initial member.
    """
    text = "".join(sorted(peer_urls)) + token + ("" if added_at is None else str(added_at))
    return _first_eight(text.encode())


def cluster_id(member_ids: Iterable[int]) -> int:
    return _first_eight(b"".join(n.to_bytes(8, "big") for n in sorted(member_ids)))


def _first_eight(data: bytes) -> int:
    return int.from_bytes(hashlib.sha1(data, usedforsecurity=False).digest()[:8], "big")


def check_urls(urls: Sequence[str]) -> list[str]:
    """Returns the URLs trimmed and sorted. Raises ClusterConfigError, with etcd's message, for an invalid
    one.
    """
    if not urls:
        raise ClusterConfigError("no valid URLs given")
    return sorted(_check_url(url.strip(string.whitespace)) for url in urls)


def _check_url(url: str) -> str:
    try:
        parts = urlsplit(url)
        port = parts.port
    except ValueError:
        raise ClusterConfigError(f'URL address does not have the form "host:port": {url}') from None
    if (why := _unreadable(url, parts)) is not None:
        raise ClusterConfigError(f"parse {url!r}: {why}")
    if parts.scheme in ("unix", "unixs"):
        return url
    if parts.scheme not in ("http", "https"):
        raise ClusterConfigError(f"URL scheme must be http, https, unix, or unixs: {url}")
    if port is None and not parts.netloc.endswith(":"):
        raise ClusterConfigError(f'URL address does not have the form "host:port": {url}')
    if parts.path:
        raise ClusterConfigError(f"URL must not contain a path: {url}")
    return url


def _unreadable(url: str, parts: SplitResult) -> str | None:
    """Returns why Go's URL parser, which is stricter than Python's, would reject the URL, or None.

    An etcd member crashes when it finds such a URL in the log.
    """
    if re.search(r"[\x00-\x1f\x7f]", url):
        return "invalid control character in URL"
    if re.search("%(?![0-9A-Fa-f]{2})", f"{parts.netloc}{parts.path}#{parts.fragment}"):
        return "invalid URL escape"
    user, _, address = parts.netloc.rpartition("@")
    if not re.fullmatch(r"[A-Za-z0-9._:~!$&'()*+,;=%@-]*", user):
        return "invalid userinfo"
    if literal := re.fullmatch(r"\[([0-9A-Fa-f:.]+)(%25[\w.~-]+)?\](:\d*)?", address, re.ASCII):
        try:
            IPv6Address(literal[1])
        except ValueError:
            return "invalid IP-literal"
    elif re.search(r"[ \[\\^`{|}]|%(?!25)[0-7]", address):
        return "invalid character in host name"
    return None


# ---- JSON as etcd writes it


def encode_member(member: Member, is_promote: bool | None = None) -> bytes:
    """Returns a member as etcd's JSON, with the fields in etcd's order and empty ones omitted.

    The field `isPromote` is added unless `is_promote` is None.
    """
    fields: dict[str, Any] = {"id": member.id, "peerURLs": member.peer_urls or None}
    if member.is_learner:
        fields["isLearner"] = True
    if member.name:
        fields["name"] = member.name
    if member.client_urls:
        fields["clientURLs"] = member.client_urls
    if is_promote is not None:
        fields["isPromote"] = is_promote
    return go_json(fields)


def decode_member(data: bytes) -> tuple[Member, bool]:
    """Parses a member's JSON into (member, whether it is being promoted). Raises MembershipError."""
    try:
        fields = json.loads(data)
        member = Member(
            int(fields.get("id", 0)),
            [_text(url) for url in fields.get("peerURLs") or ()],
            bool(fields.get("isLearner", False)),
            _text(fields.get("name", "")),
            [_text(url) for url in fields.get("clientURLs") or ()],
        )
        return member, bool(fields.get("isPromote", False))
    except (ValueError, TypeError, AttributeError, RecursionError) as error:
        raise MembershipError(f"not a member: {data[:200]!r}") from error


def encode_members(members: Iterable[Member]) -> bytes:
    """Returns the members as the JSON list that peers exchange over HTTP."""
    return b"[" + b",".join(map(encode_member, members)) + b"]\n"


def decode_members(data: bytes) -> list[Member]:
    """Parses a JSON list of members. Raises MembershipError if it is malformed."""
    return [decode_member(each)[0] for each in split_members(data)]


def _text(value: object) -> str:
    """Returns `value` as a string that UTF-8 can encode, replacing the lone surrogates that JSON allows."""
    return str(value).encode(errors="replace").decode()


def split_members(data: bytes) -> list[bytes]:
    """Splits a JSON list into the JSON of each member, for `decode_member`.

    Empty `data` gives an empty list. Raises MembershipError if `data` is not a JSON list.
    """
    try:
        listed = json.loads(data) if data else []
    except (ValueError, RecursionError) as error:
        raise MembershipError(f"no list of members: {data[:200]!r}") from error
    if not isinstance(listed, list):
        raise MembershipError(f"no list of members: {data[:200]!r}")
    return [json.dumps(each).encode() for each in listed]


# ---- the changes a member may propose


def add_change(member: Member) -> ConfChange:
    kind = ConfChangeType.ADD_LEARNER_NODE if member.is_learner else ConfChangeType.ADD_NODE
    return ConfChange(kind, member.id, encode_member(member))


def remove_change(member_id: int) -> ConfChange:
    return ConfChange(ConfChangeType.REMOVE_NODE, member_id)


def update_change(member_id: int, peer_urls: list[str]) -> ConfChange:
    return ConfChange(ConfChangeType.UPDATE_NODE, member_id, encode_member(Member(member_id, peer_urls)))


def promote_change(member_id: int) -> ConfChange:
    return ConfChange(ConfChangeType.ADD_NODE, member_id, encode_member(Member(member_id), is_promote=True))


def check_context(change: ConfChange) -> None:
    """Raises MembershipError unless the change's context holds the member that its node id names."""
    member_id = change.node_id
    if change.type is not ConfChangeType.REMOVE_NODE:
        member_id = decode_member(change.context)[0].id
    if member_id != change.node_id:
        raise MembershipError(f"change of member {change.node_id:x} carries member {member_id:x}")
