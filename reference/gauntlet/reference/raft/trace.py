"""Traces a raft member as events of etcd-io/raft's TLA+ specification (tla/Traceetcdraft.tla there).

The trace of a whole cluster, its events in the order in which they happened, is a behaviour of the
specification, or shows where a member left it. The names are upstream's (state_trace.go there).

The specification is narrower than raft, and the trace follows it where it can:
- It knows no pre-votes: trace members that run without them.
- It knows no leases: a vote request that is ignored because of one counts as lost.
- An append commits no more than what it covers, so no higher commit index is recorded.
- The answer to an append of an earlier term is a refusal, though it only reports the term.
- The answer to a snapshot has no name in it and counts as lost. The specification hears of the member when it
  answers the next append; a heartbeat before that has another commit index than expected.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from .confchange import Configuration, as_v2
from .config import Config
from .describe import MESSAGE_NAMES, ROLE_NAMES
from .encoding import decode_conf_change, decode_conf_change_v2
from .progress import ProgressState
from .raft import Raft
from .rawnode import RawNode, Ready
from .types import ConfChangeType, Entry, EntryType, Message, MessageType, Role

Record = Callable[[dict[str, Any]], None]

_STEPS = {
    MessageType.APP: "AppendEntriesRequest",
    MessageType.HEARTBEAT: "AppendEntriesRequest",
    MessageType.SNAP: "AppendEntriesRequest",
    MessageType.APP_RESP: "AppendEntriesResponse",
    MessageType.HEARTBEAT_RESP: "AppendEntriesResponse",
    MessageType.VOTE: "RequestVoteRequest",
    MessageType.VOTE_RESP: "RequestVoteResponse",
}
_CHANGES = {
    ConfChangeType.ADD_NODE: "AddNewServer",
    ConfChangeType.ADD_LEARNER_NODE: "AddLearner",
    ConfChangeType.REMOVE_NODE: "RemoveServer",
}


class TracedNode(RawNode):
    """A RawNode that passes each raft trace event to the callback `record`, as a JSON-serializable object."""

    __slots__ = ("_event",)

    def __init__(self, config: Config, record: Record) -> None:
        super().__init__(config, partial(_TracedRaft, record))
        assert isinstance(self.raft, _TracedRaft)
        self._event = self.raft.event

    def ready(self) -> Ready:
        ready = super().ready()
        # One without a write or a message is no step. The first of a new cluster is such: it hands out the
        # members that found it, and the specification begins after them.
        if ready.entries or ready.messages or ready.hard_state is not None:
            self._event("Ready")
        return ready


class _TracedRaft(Raft):
    __slots__ = ("_record",)

    def __init__(self, record: Record, options: Config) -> None:
        self._record: Record | None = None
        super().__init__(options)
        self._record = record
        self.event("InitState")

    def event(self, name: str, **more: Any) -> None:
        if self._record is None:
            return
        voters = self.configuration.voters
        event = {
            "name": name,
            "nid": str(self.id),
            "state": {"term": self.term, "vote": str(self.vote), "commit": self.log.committed},
            "role": ROLE_NAMES[self.role],
            "log": self.log.last_index,
            "conf": [[str(each) for each in half.ids] for half in (voters.incoming, voters.outgoing)],
            **more,
        }
        self._record({"tag": "trace", "event": event})

    def step(self, message: Message) -> None:
        if message.type in _STEPS and not self._counts_as_lost(message):
            self.event(f"Receive{_STEPS[message.type]}", msg=_describe(message))
        super().step(message)

    def _counts_as_lost(self, message: Message) -> bool:
        if message.term > self.term:
            return self._in_lease(message)
        if message.type is not MessageType.APP_RESP:
            return False
        if self.role is not Role.LEADER or message.term < self.term:
            return True  # it changes nothing, and may answer a snapshot
        progress = self.leading.progress.get(message.sender)
        return progress is not None and progress.state is ProgressState.SNAPSHOT

    def send(self, message: Message) -> None:
        super().send(message)
        if message.type in _STEPS:
            self.event(f"Send{_STEPS[message.type]}", msg=_describe(message))

    def _take_role(self, role: Role, lead: int) -> None:
        super()._take_role(role, lead)
        self.event(f"Become{role.name.capitalize()}")

    def _append(self, entries: list[Entry]) -> None:
        for entry in entries:
            if entry.type == EntryType.NORMAL:
                self.event("Replicate")
        super()._append(entries)

    def _maybe_commit(self) -> bool:
        committed = super()._maybe_commit()
        self.event("Commit")
        return committed

    def _admit_conf_change(self, entry: Entry, position: int) -> bool:
        admitted = super()._admit_conf_change(entry, position)
        decode = decode_conf_change if entry.type == EntryType.CONF_CHANGE else decode_conf_change_v2
        changes = [
            {"nid": str(change.node_id), "action": _CHANGES[change.type]}
            for change in as_v2(decode(entry.data)).changes
            if change.type in _CHANGES
        ]
        if admitted and changes:
            self.event("ChangeConf", prop={"cc": {"changes": changes}})
        return admitted

    def _switch(self, configuration: Configuration) -> None:
        voters = [str(voter) for voter in configuration.voters.incoming.ids]
        if self._record is not None:
            self.event("ApplyConfChange", prop={"cc": {"newconf": voters}})
        super()._switch(configuration)


def _describe(message: Message) -> dict[str, Any]:
    entries, commit, reject = len(message.entries), message.commit, message.reject
    if message.type is MessageType.SNAP and message.snapshot is not None:
        entries = message.snapshot.index
    elif message.type is MessageType.APP:
        commit = min(commit, message.index + entries)
    elif message.type is MessageType.APP_RESP:
        reject = reject or message.index == 0
    return {
        "type": MESSAGE_NAMES[message.type],
        "term": message.term,
        "from": str(message.sender),
        "to": str(message.to),
        "entries": entries,
        "logTerm": message.log_term,
        "index": message.index,
        "commit": commit,
        "vote": str(message.vote),
        "reject": reject,
        "rejectHint": message.reject_hint,
    }
