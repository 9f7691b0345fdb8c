"""Validates Raft messages from other members before Raft sees them.

Members trust each other: anyone who can reach the peer port and knows the cluster's id can write anything
into the log, as with etcd. But raft and the state machine stop a member that receives impossible input, and a
bad log entry stops it again at every start. So a message that no member would send is dropped:

- one without a sender, or from this member itself;
- a term higher than a cluster can reach: in the highest possible term no further election could be held;
- an append whose entries are not consecutive, or whose terms decrease or lie in the future: the log on disk
  could not be read again;
- an acknowledgement of entries that the leader itself does not have;
- a snapshot without its state, or with an invalid configuration;
- a proposal that could not be applied.

A heartbeat that commits entries this member lacks is not dropped: it is how a member learns that its disk has
lost data, and then it must stop.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from gauntlet.api.errors import RpcError
from gauntlet.reference.membership import MembershipError
from gauntlet.reference.mvcc.checks import check_delete, check_put, check_range, check_txn
from gauntlet.reference.mvcc.store import Store
from gauntlet.reference.raft import confchange
from gauntlet.reference.raft.errors import ConfChangeRefused, MalformedConfChange
from gauntlet.reference.raft.raft import Raft
from gauntlet.reference.raft.types import (
    LOCAL_APPEND_THREAD,
    LOCAL_APPLY_THREAD,
    NO_LIMIT,
    NONE,
    Entry,
    EntryType,
    Message,
    MessageType,
    Role,
    Snapshot,
)
from gauntlet.reference.reconfigure import decode_change, single_changes
from gauntlet.reference.request import decode_request
from google.protobuf.message import DecodeError

_NOBODY = (NONE, LOCAL_APPEND_THREAD, LOCAL_APPLY_THREAD)
# Their sender is whom they are about, or began with: that may be the one who gets them.
_PASSED_ON = frozenset({MessageType.PROP, MessageType.READ_INDEX, MessageType.TRANSFER_LEADER})
# Half of all terms, and as many elections again as there can be in years.
_LATE_TERM, _ELECTIONS = 1 << 63, 1 << 32

# What a member looks at before it proposes a client's request; how many operations a txn may have is its own
# affair.
_CHECKS: dict[str, Callable[[Any], None]] = {
    "range": check_range,
    "put": check_put,
    "delete_range": check_delete,
    "txn": partial(check_txn, max_txn_ops=NO_LIMIT),
}


def objection(message: Message, raft: Raft) -> str:
    """Returns why no correct peer would send `message` to this `raft` instance, or "" if it is plausible."""
    kind = message.type
    if message.sender in _NOBODY or (message.sender == raft.id and kind not in _PASSED_ON):
        return "it is from nobody"
    if message.term > max(raft.term, _LATE_TERM) + _ELECTIONS:
        return f"no cluster comes to term {message.term}"
    if kind is MessageType.APP:
        return _about_append(message)
    if kind is MessageType.APP_RESP:
        ahead = raft.role is Role.LEADER and not message.reject and message.index > raft.log.last_index
        return f"it acknowledges entry {message.index}, which is not here" if ahead else ""
    if kind is MessageType.SNAP:
        return _about_snapshot(message.snapshot or Snapshot(), message.term)
    if kind is MessageType.PROP:
        return _about_proposal(message.entries)
    return ""


def _about_append(message: Message) -> str:
    entries = message.entries
    if not entries:
        return ""
    first = message.index + 1
    if [entry.index for entry in entries] != list(range(first, first + len(entries))):
        return f"its entries are not those from {first} on"
    terms = [message.log_term, *(entry.term for entry in entries), message.term]
    return "" if terms == sorted(terms) else "the terms of its entries cannot be"


def _about_snapshot(snapshot: Snapshot, term: int) -> str:
    if not isinstance(snapshot.data, Store):
        return "it has come without its state"
    if snapshot.term > term:
        return f"its state is of term {snapshot.term}, and itself of {term}"
    try:
        confchange.restore(snapshot.conf_state)
    except ConfChangeRefused as error:
        return str(error)
    return ""


def _about_proposal(entries: list[Entry]) -> str:
    try:
        for entry in entries:
            if entry.type is not EntryType.NORMAL:
                single_changes(decode_change(entry))
            elif entry.data:
                request = decode_request(entry.data)
                if (check := _CHECKS.get(request.name)) is not None:
                    check(request.body)
    except (DecodeError, RpcError, MalformedConfChange, MembershipError) as error:
        return f"it cannot be applied: {error}"
    return ""
