"""The public interface of raft: feed it events, get the resulting work from `ready`, then call `advance`.

The caller's duty (etcd's RawNode documentation), for each Ready, in this order:
1. Write the `snapshot`, which replaces the log; then the `entries`, which overwrite whatever is at their
   index and beyond; then the `hard_state`, whose commit index may need both. Sync if `must_sync` or if there
   is a snapshot.
2. Only then send `messages`. (A leader's appends could go before; the answers among them may not.) Tell
   `report_unreachable` of what could not be sent, and `report_snapshot` how each snapshot ended.
3. Apply `snapshot` and `committed_entries`. Call `apply_conf_change` for each conf change entry, with node
   ids of 0 if the application refuses the change.
4. Call `advance`. There is no second Ready before that. Applying may take longer: a caller that takes the
   `committed_entries` out of the Ready calls `applied` with them later, and gets no others before.

With async_storage_writes 1 and 3 come as messages: STORAGE_APPEND to LOCAL_APPEND_THREAD and STORAGE_APPLY to
LOCAL_APPLY_THREAD. Each thread processes them in order and then delivers their `responses`; everything else
in `messages` may be sent at once, and `advance` must not be called.

A Ready is accepted when it is returned. Not safe for threads. Nothing here blocks.
"""

from __future__ import annotations

from collections.abc import Callable
from copy import deepcopy
from dataclasses import dataclass, field

from .confchange import Configuration, as_v2
from .config import Config
from .encoding import encode_conf_change, encode_conf_change_v2
from .errors import InvariantBroken, StepLocalMessage, StepPeerNotFound
from .progress import Progress
from .raft import Raft
from .types import (
    LOCAL_APPEND_THREAD,
    LOCAL_APPLY_THREAD,
    ConfChange,
    ConfChangeV2,
    ConfState,
    Entry,
    EntryType,
    HardState,
    Message,
    MessageType,
    ReadState,
    Role,
    Snapshot,
    SoftState,
)

__all__ = ["Config", "RawNode", "Ready", "Role", "Status"]

_THREADS = (LOCAL_APPEND_THREAD, LOCAL_APPLY_THREAD)
_LOCAL = frozenset(
    {
        MessageType.HUP,
        MessageType.BEAT,
        MessageType.UNREACHABLE,
        MessageType.SNAP_STATUS,
        MessageType.CHECK_QUORUM,
        MessageType.STORAGE_APPEND,
        MessageType.STORAGE_APPEND_RESP,
        MessageType.STORAGE_APPLY,
        MessageType.STORAGE_APPLY_RESP,
    }
)
_ANSWERS = frozenset(
    {
        MessageType.APP_RESP,
        MessageType.VOTE_RESP,
        MessageType.HEARTBEAT_RESP,
        MessageType.READ_INDEX_RESP,
        MessageType.PRE_VOTE_RESP,
    }
)


@dataclass(slots=True)
class Ready:
    """A batch of work for raft's caller: state to persist, messages to send and entries to apply.

    `soft_state` and `hard_state` are None if they have not changed since the previous Ready.
    """

    soft_state: SoftState | None = None
    hard_state: HardState | None = None
    read_states: list[ReadState] = field(default_factory=list)
    entries: list[Entry] = field(default_factory=list)
    snapshot: Snapshot | None = None
    committed_entries: list[Entry] = field(default_factory=list)
    messages: list[Message] = field(default_factory=list)
    must_sync: bool = False


@dataclass(slots=True)
class _UnderWay:
    """What raft must be told once its caller has finished the current batch of work (a Ready).

    That is the term and the last entry of the disk write, and the member's responses to itself.
    """

    term: int
    last_entry: tuple[int, int]
    own_messages: list[Message]


@dataclass(slots=True)
class Status:
    """A copy of a member's raft state. `progress` is empty unless the member is the leader."""

    id: int
    term: int
    vote: int
    commit: int
    lead: int
    role: Role
    applied: int
    transferee: int
    configuration: Configuration
    progress: dict[int, Progress]


class RawNode:
    """One raft member. If a method that takes proposals raises ProposalDropped, the proposal is in no log."""

    __slots__ = ("_async", "_hard_state", "_soft_state", "_under_way", "raft")

    def __init__(self, config: Config, core: Callable[[Config], Raft] = Raft) -> None:
        self.raft = raft = core(config)
        self._async = config.async_storage_writes
        self._soft_state = SoftState(raft.lead, raft.role)
        self._hard_state = HardState(raft.term, raft.vote, raft.log.committed)
        self._under_way: _UnderWay | None = None

    @property
    def id(self) -> int:
        return self.raft.id

    @property
    def term(self) -> int:
        return self.raft.term

    @property
    def leader(self) -> int:
        """The leader this member knows of, or 0."""
        return self.raft.lead

    @property
    def role(self) -> Role:
        return self.raft.role

    @property
    def configuration(self) -> Configuration:
        """The current membership: voters and learners."""
        return self.raft.configuration

    # --- events ---

    def tick(self) -> None:
        self.raft.tick()

    def campaign(self) -> None:
        """Start an election, if this member may."""
        self.raft.campaign()

    def propose(self, data: bytes) -> None:
        self.propose_entries([data])

    def propose_entries(self, batch: list[bytes]) -> None:
        """Propose several entries that get consecutive places in the log, or none of them."""
        normal = EntryType.NORMAL
        entries = [Entry(0, 0, normal, data) for data in batch]  # keywords would cost half as much again
        self.raft.step(Message(MessageType.PROP, sender=self.raft.id, entries=entries))

    def propose_conf_change(self, change: ConfChange | ConfChangeV2) -> None:
        """Proposes a membership change. A change that is not allowed at present becomes an empty entry."""
        if isinstance(change, ConfChange):
            entry = Entry(type=EntryType.CONF_CHANGE, data=encode_conf_change(change))
        else:
            entry = Entry(type=EntryType.CONF_CHANGE_V2, data=encode_conf_change_v2(change))
        self.raft.step(Message(MessageType.PROP, entries=[entry]))

    def apply_conf_change(self, change: ConfChange | ConfChangeV2) -> ConfState:
        """Applies a committed membership change and returns the new configuration.

        Raises ConfChangeRefused if the change does not fit the current configuration.
        """
        return self.raft.apply_conf_change(as_v2(change))

    def step(self, message: Message) -> None:
        """Processes a message from another member or from a storage thread.

        Raises StepLocalMessage for a local type of message that no storage thread sent, and StepPeerNotFound
        for a response from an unknown member. Raft takes ownership of the message and of the entries that it
        proposes.
        """
        kind, raft = message.type, self.raft
        if kind in _LOCAL:
            if message.sender not in _THREADS:
                raise StepLocalMessage
        elif kind in _ANSWERS:
            known = raft.leading.progress if raft.role is Role.LEADER else raft.configuration.members()
            if message.sender not in known:
                raise StepPeerNotFound
        raft.step(message)

    def read_index(self, context: bytes) -> None:
        """Starts a ReadIndex request, which a later Ready answers with a ReadState that has this `context`.

        The answer may never come, so repeat the request after a while.
        """
        self.raft.step(Message(MessageType.READ_INDEX, entries=[Entry(data=context)]))

    def transfer_leader(self, member: int) -> None:
        self.raft.step(Message(MessageType.TRANSFER_LEADER, sender=member))

    def forget_leader(self) -> None:
        """A follower forgets its leader, and may vote for somebody else in this term's pre-votes."""
        self.raft.step(Message(MessageType.FORGET_LEADER))

    def report_unreachable(self, member: int) -> None:
        self.raft.step(Message(MessageType.UNREACHABLE, sender=member))

    def report_snapshot(self, member: int, ok: bool) -> None:
        self.raft.step(Message(MessageType.SNAP_STATUS, sender=member, reject=not ok))

    # --- work ---

    def has_ready(self) -> bool:
        raft, soft, hard = self.raft, self._soft_state, self._hard_state
        return bool(
            raft.messages
            or raft.messages_after_append
            or raft.read_states
            or raft.log.has_unwritten()
            or raft.log.appliable_index() > raft.log.applying
            or (soft.lead, soft.role) != (raft.lead, raft.role)
            or (hard.commit, hard.term, hard.vote) != (raft.log.committed, raft.term, raft.vote)
        )

    def ready(self) -> Ready:
        """Returns the work that has accumulated since the last Ready. Do it, and then call `advance`."""
        if self._under_way is not None:
            raise InvariantBroken("two accepted Ready structs without call to Advance")
        raft, log = self.raft, self.raft.log
        snapshot, entries = log.take_unwritten()
        ready = Ready(
            entries=entries,
            snapshot=snapshot,
            committed_entries=log.take_appliable(),
            messages=raft.messages,
            read_states=raft.read_states,
            must_sync=bool(entries),
        )
        raft.messages = []
        raft.read_states = []
        soft, hard = self._soft_state, self._hard_state
        if (soft.lead, soft.role) != (raft.lead, raft.role):
            ready.soft_state = self._soft_state = SoftState(raft.lead, raft.role)
        new_term_or_vote = (hard.term, hard.vote) != (raft.term, raft.vote)
        if new_term_or_vote or hard.commit != log.committed:
            ready.must_sync |= new_term_or_vote
            ready.hard_state = self._hard_state = HardState(raft.term, raft.vote, log.committed)
        waiting, raft.messages_after_append = raft.messages_after_append, []
        # What the write makes stable is the whole log as it is now, not only the entries of this Ready.
        last_entry = (log.last_term, log.last_index) if log.unstable else (0, 0)
        if self._async:
            self._hand_to_threads(ready, waiting, last_entry)
            return ready
        own: list[Message] = []
        for message in waiting:
            (own if message.to == raft.id else ready.messages).append(message)
        self._under_way = _UnderWay(raft.term, last_entry, own)
        return ready

    def _hand_to_threads(self, ready: Ready, responses: list[Message], last_entry: tuple[int, int]) -> None:
        """Adds to `ready` the messages for the append and apply threads of asynchronous storage writes.

        The append thread delivers `responses` after its write.
        """
        raft, snapshot, state = self.raft, ready.snapshot, ready.hard_state
        writes = ready.entries or responses or state is not None or snapshot is not None
        if writes and (last_entry[1] or snapshot is not None):
            acknowledgement = Message(
                MessageType.STORAGE_APPEND_RESP,
                to=raft.id,
                sender=LOCAL_APPEND_THREAD,
                term=raft.term,
                snapshot=snapshot,
            )
            acknowledgement.log_term, acknowledgement.index = last_entry
            responses = [*responses, acknowledgement]
        if writes:
            append = Message(
                MessageType.STORAGE_APPEND,
                to=LOCAL_APPEND_THREAD,
                sender=raft.id,
                entries=ready.entries,
                snapshot=snapshot,
                responses=responses,
            )
            if state is not None:
                append.term, append.vote, append.commit = state.term, state.vote, state.commit
            ready.messages.append(append)
        if ready.committed_entries:
            applied = Message(
                MessageType.STORAGE_APPLY_RESP,
                to=raft.id,
                sender=LOCAL_APPLY_THREAD,
                entries=ready.committed_entries,
            )
            apply = Message(
                MessageType.STORAGE_APPLY,
                to=LOCAL_APPLY_THREAD,
                sender=raft.id,
                entries=ready.committed_entries,
                responses=[applied],
            )
            ready.messages.append(apply)

    def advance(self, ready: Ready) -> None:
        """Notifies raft that the work of the last Ready is done."""
        if self._async:
            raise InvariantBroken("Advance must not be called when using AsyncStorageWrites")
        done, self._under_way = self._under_way, None
        if done is None:
            raise InvariantBroken("Advance without a Ready under way")
        raft = self.raft
        for message in done.own_messages:
            raft.step(message)
        raft.written(done.term, done.last_entry, ready.snapshot)
        if ready.committed_entries:
            raft.applied(ready.committed_entries)

    def applied(self, entries: list[Entry]) -> None:
        """Reports as applied the `committed_entries` that the caller took out of a Ready to apply later."""
        self.raft.applied(entries)

    def status(self) -> Status:
        raft = self.raft
        leading = raft.leading if raft.role is Role.LEADER else None
        return Status(
            id=raft.id,
            term=raft.term,
            vote=raft.vote,
            commit=raft.log.committed,
            lead=raft.lead,
            role=raft.role,
            applied=raft.log.applied,
            transferee=leading.transferee if leading else 0,
            configuration=raft.configuration,
            progress=deepcopy(leading.progress) if leading else {},
        )
