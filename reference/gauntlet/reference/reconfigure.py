"""Applies committed configuration changes to the membership, to raft and to the peer connections.

Rules (etcd 3.7):

- A change is validated again when it is applied. A refused change must not be passed to raft (raft's own
  rule; to know that nothing is pending any more, it is enough that the entry counts as applied). Nor does the
  membership change where raft can't follow: the last voter stays.
- A member that is removed stays for a moment, so that the others learn what was committed.
- An entry with several changes (joint consensus; raft ends the joint configuration by an empty one) is
  applied as a whole or not at all. etcd proposes none; in ours the context is the JSON list of the members
  added, in order.
"""

from __future__ import annotations

from gauntlet.api import errors
from gauntlet.reference.apply import Applied, StateMachine
from gauntlet.reference.membership import check_context, split_members
from gauntlet.reference.ports import Network
from gauntlet.reference.raft.confchange import as_v2, changed
from gauntlet.reference.raft.encoding import decode_conf_change, decode_conf_change_v2
from gauntlet.reference.raft.errors import ConfChangeRefused
from gauntlet.reference.raft.rawnode import RawNode
from gauntlet.reference.raft.types import ConfChange, ConfChangeType, ConfChangeV2, Entry, EntryType


def decode_change(entry: Entry) -> ConfChange | ConfChangeV2:
    """Decodes the configuration change in a log entry. Raises MalformedConfChange if it cannot."""
    if entry.type is EntryType.CONF_CHANGE:
        return decode_conf_change(entry.data)
    return decode_conf_change_v2(entry.data)


def single_changes(change: ConfChange | ConfChangeV2) -> list[ConfChange]:
    """Splits a configuration change into changes of one member each, with the new member data as context.

    The list is empty for the change that ends a joint configuration. Raises MembershipError if a change lacks
    the member data that it needs.
    """
    if isinstance(change, ConfChange):
        changes = [change]
    else:
        members = iter(split_members(change.context))
        changes = [
            ConfChange(
                single.type,
                single.node_id,
                b"" if single.type is ConfChangeType.REMOVE_NODE else next(members, b""),
            )
            for single in change.changes
        ]
    for each in changes:
        check_context(each)
    return changes


class Reconfiguration:
    def __init__(self, member_id: int, raft: RawNode, machine: StateMachine, peers: Network) -> None:
        self.removed = False
        self._member_id = member_id
        self._raft = raft
        self._machine = machine
        self._peers = peers

    def apply(self, entry: Entry) -> tuple[int, Applied]:
        """Applies the configuration change in `entry`, and returns the change's id and the result.

        The id is 0 for an entry with several changes.
        """
        machine, change = self._machine, decode_change(entry)
        change_id = change.id if isinstance(change, ConfChange) else 0
        try:
            changed(self._raft.configuration, as_v2(change))
        except ConfChangeRefused:
            machine.skip(entry.index, entry.term)
            return change_id, Applied(error=errors.MEMBER_NOT_ENOUGH_STARTED)
        changes = single_changes(change)
        result = machine.apply_conf_change(entry.index, entry.term, *changes)
        if result.error is None:
            machine.set_conf_state(self._raft.apply_conf_change(change))
            for each in changes:
                self._follow(each)
        return change_id, result

    def _follow(self, change: ConfChange) -> None:
        member_id = change.node_id
        member = self._machine.cluster.member(member_id)
        if member_id == self._member_id:
            self.removed = self.removed or member is None
        elif member is None:
            self._peers.remove_peer(member_id)
        else:
            try:
                if change.type is ConfChangeType.UPDATE_NODE:
                    self._peers.update_peer(member_id, member.peer_urls)
                else:
                    self._peers.add_peer(member_id, member.peer_urls)
            except ValueError:
                # URLs that nobody can dial. The log has them; the connection stays as it was.
                return
