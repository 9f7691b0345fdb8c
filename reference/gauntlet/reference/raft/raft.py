"""The raft state machine of one member. All decisions of the protocol are made in this file.

`step` takes one message, `tick` one interval of time; the results are queued in `messages`,
`messages_after_append` and `read_states`, and in the log, where `RawNode.ready` collects them. Nothing here
reads a clock, and the caller supplies the randomness.

Rules, with the section of the Raft paper (P), of the thesis (T), or etcd's raft (E) that they come from.
Each has a transcript in tests/scripts/raft, and test_raft_rules.py shows what goes wrong without it.

Terms and roles (P 5.1)
- Terms only grow. A member adopts any later term that it sees in a message, except in a request for a
  pre-vote or the grant of one: their term is the one that would be campaigned for.
- Messages of an earlier term are ignored. With pre_vote or check_quorum the sender is told of the new term,
  or a deposed leader and a member with a higher term could ignore each other for ever (E).

Elections
- One vote a term, to the first candidate whose log is at least as new; none in a term that has a leader
  (P 5.2, 5.4.1). The vote is on disk before it is sent, and the candidate's own counts no sooner (P 5.2).
- Learners vote too: they may have been promoted without knowing it yet (E).
- Only a voter campaigns, and only when it has applied every committed membership change and snapshot: it
  would count the votes of a configuration that is no longer in force (E).
- With pre_vote a member asks first whether it would be elected, and raises its term only then (T 9.6).
- With check_quorum a leader that no majority has answered for an election timeout steps down (T 6.2), and a
  member that heard its leader within one votes for nobody, unless that leader asked for it (T 4.2.3).

Log replication (P 5.3)
- Entries are acknowledged when they are on disk, the leader's own too.
- An append is taken only if the entry before it is here. A refusal says where the logs may still match.
- A leader commits only entries of its own term by counting; earlier ones follow with them (P 5.4.2).
- What the leader knew of the other logs ends with its term. A new leader starts with an empty entry.
- A member that needs what is compacted gets a snapshot, if it was heard lately (P 7).

Membership (T 4)
- A configuration is in force on a member from the moment the member applies it (E).
- At most one change is in the log and not applied, also when another member begins to lead. In a joint
  configuration only leaving it may be proposed. A change that breaks this becomes an empty entry, so that the
  proposals beside it keep their places (E).
- A leader that is removed leads on, uncounted, until somebody else does, or steps down if so configured.

Reads (T 6.4)
- A leader notes its commit index when the request comes, and answers when a majority has answered a heartbeat
  sent after that. A new leader first commits an entry of its own: only then does its commit index cover all
  that was committed before.

Transfer of leadership (T 3.10)
- To one voter at a time, which is told to campaign as soon as it holds the whole log. Meanwhile no proposals
  are taken, for one election timeout at most.
"""

from __future__ import annotations

from collections.abc import Callable

from . import confchange
from .confchange import Configuration
from .config import Config
from .describe import MESSAGE_NAMES, describe_conf_change, describe_conf_state
from .encoding import decode_conf_change, decode_conf_change_v2
from .errors import ProposalDropped, SnapshotTemporarilyUnavailable
from .log import Log
from .logger import Logger
from .progress import Inflights, Progress, ProgressState
from .quorum import VoteResult
from .sizes import payload_size
from .types import (
    NONE,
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
)

CAMPAIGN_TRANSFER = b"CampaignTransfer"
"""The `context` that marks a vote request as part of a leadership transfer, which the leader asked for."""

_FROM_LEADER = frozenset({MessageType.APP, MessageType.HEARTBEAT, MessageType.SNAP})
# These wait until all that was handed out for writing before is on disk.
_AFTER_APPEND = frozenset({MessageType.APP_RESP, MessageType.VOTE_RESP, MessageType.PRE_VOTE_RESP})
# Whoever forwards these does so for a client, in no term of its own.
_WITHOUT_TERM = frozenset({MessageType.PROP, MessageType.READ_INDEX})


class LeaderState:
    """The state that a member has only as leader: created at its election, dropped when it steps down."""

    __slots__ = (
        "early_reads",
        "heartbeat_elapsed",
        "pending_conf_index",
        "progress",
        "read_acks",
        "reads",
        "reads_confirmed",
        "transferee",
        "uncommitted_size",
    )

    def __init__(self, last_index: int) -> None:
        self.progress: dict[int, Progress] = {}  # ascending: messages go out in this order
        self.heartbeat_elapsed = 0
        self.uncommitted_size = 0
        self.transferee = NONE
        # The log may hold a membership change that isn't applied. To refuse others until all that is here now
        # is applied is safe, and spares reading it.
        self.pending_conf_index = last_index
        # Requests that wait for the first commit of the term.
        self.early_reads: list[Message] = []
        # The others are numbered as they come; each has the commit index of that moment. A heartbeat carries
        # the number of the newest, and its answer confirms that one and all before it.
        self.reads: list[tuple[Message, int]] = []
        self.reads_confirmed = 0
        self.read_acks: dict[int, int] = {}

    def track(self, configuration: Configuration, next_index: int, options: Config, heard: bool) -> None:
        """Tracks the replication progress of the members of `configuration`, and of no others.

        New members are probed at `next_index`, and count as recently active if `heard` is true.
        """
        known, self.progress = self.progress, {}
        for member in configuration.members():
            progress = known.get(member)
            if progress is None:
                window = Inflights(options.max_inflight_msgs, options.max_inflight_bytes)
                progress = Progress(window, next_index=next_index, recent_active=heard)
            progress.is_learner = member in configuration.learners
            self.progress[member] = progress


class Raft:
    """The raft state machine of one member. `RawNode` is its public interface."""

    __slots__ = (
        "configuration",
        "election_elapsed",
        "id",
        "lead",
        "leading",
        "log",
        "logger",
        "messages",
        "messages_after_append",
        "options",
        "randomized_election_timeout",
        "read_states",
        "role",
        "term",
        "vote",
        "votes",
    )

    leading: LeaderState
    """The leader-only state, such as the followers' progress. It exists only while the role is LEADER."""

    def __init__(self, options: Config) -> None:
        options.validate()
        self.options = options
        self.id = options.id
        self.logger = Logger(options.log)
        self.log = log = Log(
            options.storage, self.logger, options.applying_limit, options.async_storage_writes
        )
        self.term = 0
        self.vote = NONE
        self.role = Role.FOLLOWER
        self.lead = NONE
        self.election_elapsed = 0
        self.randomized_election_timeout = 0
        self.votes: dict[int, bool] = {}
        self.messages: list[Message] = []
        self.messages_after_append: list[Message] = []
        self.read_states: list[ReadState] = []

        state, conf_state = options.storage.initial_state()
        self._switch(confchange.restore(conf_state))
        if state != HardState():
            if not log.committed <= state.commit <= log.last_index:
                self.logger.fatal(
                    f"{self.id:x} state.commit {state.commit} is out of range "
                    f"[{log.committed}, {log.last_index}]"
                )
            self.term, self.vote, log.committed = state.term, state.vote, state.commit
        if options.applied:
            log.applied_to(options.applied)
        self.become_follower(self.term, NONE)
        peers = ",".join(f"{voter:x}" for voter in self.configuration.voters.ids())
        self.logger.info(
            f"newRaft {self.id:x} [peers: [{peers}], term: {self.term}, commit: {log.committed}, "
            f"applied: {log.applied}, lastindex: {log.last_index}, lastterm: {log.last_term}]"
        )

    # --- terms, roles and time ---

    def step(self, message: Message) -> None:
        """Processes one message, from a peer or local. Raises ProposalDropped if it drops a proposal."""
        term = message.term
        if term != self.term and term != 0:
            if term < self.term:
                self._step_older(message)
                return
            if not self._enter_term(message):
                return
        kind = message.type
        if self.role is Role.LEADER and kind in _ABOUT_A_MEMBER:
            progress = self.leading.progress.get(message.sender)
            if progress is not None:
                _ABOUT_A_MEMBER[kind](self, message, progress)
            else:
                self.logger.debug(f"{self.id:x} no progress available for {message.sender:x}")
            return
        handler = _HANDLERS[self.role].get(kind)
        if handler is not None:
            handler(self, message)

    def _enter_term(self, message: Message) -> bool:
        """Handles a message's later term, by becoming a follower in that term where the rules require it.

        Returns False if the message must be ignored.
        """
        kind = message.type
        if self._in_lease(message):
            self.logger.info(
                f"{self._describe_request(message, 'ignored')}: lease is not expired "
                f"(remaining ticks: {self.options.election_tick - self.election_elapsed})"
            )
            return False
        if kind == MessageType.PRE_VOTE or (kind == MessageType.PRE_VOTE_RESP and not message.reject):
            return True
        self.logger.info(
            f"{self.id:x} [term: {self.term}] received a {MESSAGE_NAMES[kind]} message with higher term "
            f"from {message.sender:x} [term: {message.term}]"
        )
        self.become_follower(message.term, message.sender if kind in _FROM_LEADER else NONE)
        return True

    def _in_lease(self, message: Message) -> bool:
        """Whether this is a vote request that must be ignored because the leader was heard lately."""
        return (
            self.options.check_quorum
            and message.type in (MessageType.VOTE, MessageType.PRE_VOTE)
            and self.lead != NONE
            and self.election_elapsed < self.options.election_tick
            and message.context != CAMPAIGN_TRANSFER
        )

    def _step_older(self, message: Message) -> None:
        kind = message.type
        if kind in (MessageType.HEARTBEAT, MessageType.APP) and (
            self.options.check_quorum or self.options.pre_vote
        ):
            self.send(Message(MessageType.APP_RESP, to=message.sender))
        elif kind == MessageType.PRE_VOTE:
            self.logger.info(self._describe_request(message, "rejected"))
            self.send(Message(MessageType.PRE_VOTE_RESP, to=message.sender, term=self.term, reject=True))
        elif kind == MessageType.STORAGE_APPEND_RESP:
            self._on_storage_append_response(message)
        else:
            self.logger.info(
                f"{self.id:x} [term: {self.term}] ignored a {MESSAGE_NAMES[kind]} message with lower term "
                f"from {message.sender:x} [term: {message.term}]"
            )

    def _take_role(self, role: Role, lead: int) -> None:
        if self.role is Role.LEADER and role is not Role.LEADER:
            del self.leading
        self.role = role
        self.lead = lead

    def _enter(self, term: int) -> None:
        """Moves to `term`, which may be the current one, and resets the vote count and the election timer."""
        if self.term != term:
            self.term = term
            self.vote = NONE
        self.votes = {}
        self.election_elapsed = 0
        timeout = self.options.election_tick
        self.randomized_election_timeout = timeout + self.options.random(timeout)

    def become_follower(self, term: int, lead: int) -> None:
        self._enter(term)
        self._take_role(Role.FOLLOWER, lead)
        self.logger.info(f"{self.id:x} became follower at term {term}")

    def become_pre_candidate(self) -> None:
        """Makes this member a pre-candidate, without changing its term or its vote."""
        self.votes = {}
        self._take_role(Role.PRE_CANDIDATE, NONE)
        self.logger.info(f"{self.id:x} became pre-candidate at term {self.term}")

    def become_candidate(self) -> None:
        self._enter(self.term + 1)
        self.vote = self.id
        self._take_role(Role.CANDIDATE, NONE)
        self.logger.info(f"{self.id:x} became candidate at term {self.term}")

    def become_leader(self) -> None:
        self._enter(self.term)
        self._take_role(Role.LEADER, self.id)
        last = self.log.last_index
        self.leading = leading = LeaderState(last)
        leading.track(self.configuration, last + 1, self.options, heard=False)
        own = leading.progress[self.id]
        own.match = last
        own.recent_active = True
        own.become_replicate()
        self._append([Entry()])
        self.logger.info(f"{self.id:x} became leader at term {self.term}")

    def tick(self) -> None:
        self.election_elapsed += 1
        if self.role is Role.LEADER:
            self._tick_leader(self.leading)
        elif self.election_elapsed >= self.randomized_election_timeout and self._promotable():
            self.election_elapsed = 0
            self.campaign()

    def _tick_leader(self, leading: LeaderState) -> None:
        leading.heartbeat_elapsed += 1
        if self.election_elapsed >= self.options.election_tick:
            self.election_elapsed = 0
            if self.options.check_quorum and not self._heard_quorum():
                self.logger.warning(f"{self.id:x} stepped down to follower since quorum is not active")
                self.become_follower(self.term, NONE)
                return
            # A transfer that took this long has failed; take proposals again.
            leading.transferee = NONE
        if leading.heartbeat_elapsed >= self.options.heartbeat_tick:
            leading.heartbeat_elapsed = 0
            self._broadcast_heartbeat()

    def _heard_quorum(self) -> bool:
        """Returns whether a majority has responded since the previous call, and resets the activity flags."""
        progress = self.leading.progress
        heard = {member: each.recent_active for member, each in progress.items()}
        for member, each in progress.items():
            each.recent_active = member == self.id
        return self.configuration.voters.vote_result(heard) is VoteResult.WON

    def send(self, message: Message) -> None:
        """Queues a message for the next Ready.

        Responses to appends and vote requests wait for the disk write.
        """
        kind = message.type
        if not message.sender:
            message.sender = self.id
        if not message.term and kind not in _WITHOUT_TERM:
            message.term = self.term
        (self.messages_after_append if kind in _AFTER_APPEND else self.messages).append(message)

    # --- elections ---

    def campaign(self) -> None:
        """Starts an election if this member may: after an election timeout, or at the application's
        request.
        """
        self._campaign(pre_vote=self.options.pre_vote)

    def _promotable(self) -> bool:
        """Whether this member could become leader: a voter with no snapshot to apply first."""
        return self.id in self.configuration.voters.ids() and self.log.snapshot is None

    def _campaign(self, pre_vote: bool, context: bytes = b"") -> None:
        if self.role is Role.LEADER:
            self.logger.debug(f"{self.id:x} ignoring MsgHup because already leader")
        elif not self._promotable():
            self.logger.warning(f"{self.id:x} is unpromotable and can not campaign")
        elif self.log.has_unapplied_conf_changes():
            self.logger.warning(
                f"{self.id:x} cannot campaign at term {self.term} since there are still pending "
                "configuration changes to apply"
            )
        else:
            self.logger.info(f"{self.id:x} is starting a new election at term {self.term}")
            self._request_votes(pre_vote, context)

    def _request_votes(self, pre_vote: bool, context: bytes = b"") -> None:
        if pre_vote:
            self.become_pre_candidate()
            kind, answer, term = MessageType.PRE_VOTE, MessageType.PRE_VOTE_RESP, self.term + 1
        else:
            self.become_candidate()
            kind, answer, term = MessageType.VOTE, MessageType.VOTE_RESP, self.term
        last_term, last_index = self.log.last_term, self.log.last_index
        for voter in self.configuration.voters.ids():
            if voter == self.id:
                self.send(Message(answer, to=voter, term=term))
                continue
            self.logger.info(
                f"{self.id:x} [logterm: {last_term}, index: {last_index}] sent {MESSAGE_NAMES[kind]} request "
                f"to {voter:x} at term {self.term}"
            )
            self.send(
                Message(kind, to=voter, term=term, index=last_index, log_term=last_term, context=context)
            )

    def _on_vote_request(self, message: Message) -> None:
        """Grants or rejects a request for a vote or a pre-vote.

        The request is of the current term; only a pre-vote may be of a later one.
        """
        pre_vote = message.type == MessageType.PRE_VOTE
        answer = MessageType.PRE_VOTE_RESP if pre_vote else MessageType.VOTE_RESP
        free = (
            self.vote == message.sender
            or (self.vote == NONE and self.lead == NONE)
            or (pre_vote and message.term > self.term)
        )
        if not free or not self.log.is_up_to_date(message.log_term, message.index):
            self.logger.info(self._describe_request(message, "rejected"))
            self.send(Message(answer, to=message.sender, term=self.term, reject=True))
            return
        self.logger.info(self._describe_request(message, "cast"))
        # With the term of the request: a pre-candidate ignores others.
        self.send(Message(answer, to=message.sender, term=message.term))
        if not pre_vote:
            self.election_elapsed = 0
            self.vote = message.sender

    def _describe_request(self, request: Message, verdict: str) -> str:
        """The log line for a vote request that was "cast", "rejected" or "ignored"."""
        log = self.log
        return (
            f"{self.id:x} [logterm: {log.last_term}, index: {log.last_index}, vote: {self.vote:x}] {verdict} "
            f"{MESSAGE_NAMES[request.type]} {'for' if verdict == 'cast' else 'from'} {request.sender:x} "
            f"[logterm: {request.log_term}, index: {request.index}] at term {self.term}"
        )

    def _on_vote_response(self, message: Message) -> None:
        """Counts a vote (as candidate) or a pre-vote (as pre-candidate), and acts if that decides the
        election.

        Late responses of the other kind are ignored.
        """
        kind = message.type
        if (kind == MessageType.PRE_VOTE_RESP) is not (self.role is Role.PRE_CANDIDATE):
            return
        name = MESSAGE_NAMES[kind]
        rejection = " rejection" if message.reject else ""
        self.logger.info(
            f"{self.id:x} received {name}{rejection} from {message.sender:x} at term {self.term}"
        )
        self.votes.setdefault(message.sender, not message.reject)
        voters = self.configuration.voters
        counted = [self.votes[voter] for voter in voters.ids() if voter in self.votes]
        self.logger.info(
            f"{self.id:x} has received {sum(counted)} {name} votes "
            f"and {len(counted) - sum(counted)} vote rejections"
        )
        result = voters.vote_result(self.votes)
        if result is VoteResult.LOST:
            # A refused pre-vote may carry the later term it asked for; ours is still right.
            self.become_follower(self.term, NONE)
        elif result is VoteResult.WON and self.role is Role.PRE_CANDIDATE:
            self._request_votes(pre_vote=False)
        elif result is VoteResult.WON:
            self.become_leader()
            self._broadcast_append()

    def _concede(self, message: Message) -> None:
        """Makes a candidate follow the leader of its term who sent `message`, then handles the message."""
        self.become_follower(message.term, message.sender)
        _HANDLERS[Role.FOLLOWER][message.type](self, message)

    # --- log replication: a follower ---

    def _on_append(self, message: Message) -> None:
        self.election_elapsed = 0
        self.lead = leader = message.sender
        log, index = self.log, message.index
        if index < log.committed:
            # All up to the commit index is known to match.
            self.send(Message(MessageType.APP_RESP, to=leader, index=log.committed))
            return
        last = log.maybe_append(message.log_term, index, message.entries, message.commit)
        if last is not None:
            self.send(Message(MessageType.APP_RESP, to=leader, index=last))
            return
        self.logger.debug(
            f"{self.id:x} [logterm: {log.term(index) or 0}, index: {index}] rejected MsgApp "
            f"[logterm: {message.log_term}, index: {index}] from {leader:x}"
        )
        # The last entry here that is neither beyond the previous entry nor of a later term. That skips a
        # whole divergent tail in one round trip.
        hint, hint_term = log.find_conflict_by_term(min(index, log.last_index), message.log_term)
        self.send(
            Message(
                MessageType.APP_RESP,
                to=leader,
                index=index,
                log_term=hint_term,
                reject=True,
                reject_hint=hint,
            )
        )

    def _on_heartbeat(self, message: Message) -> None:
        self.election_elapsed = 0
        self.lead = message.sender
        self.log.commit_to(message.commit)
        self.send(Message(MessageType.HEARTBEAT_RESP, to=message.sender, context=message.context))

    def _on_snapshot(self, message: Message) -> None:
        self.election_elapsed = 0
        self.lead = message.sender
        snapshot = message.snapshot or Snapshot()
        restored = self._restore(snapshot)
        log = self.log
        self.logger.info(
            f"{self.id:x} [commit: {log.committed}] {'restored' if restored else 'ignored'} "
            f"{_identity(snapshot)}"
        )
        # The answer says up to where the logs match now.
        self.send(Message(MessageType.APP_RESP, to=message.sender, index=log.committed))

    def _restore(self, snapshot: Snapshot) -> bool:
        """Replaces the log with the snapshot if that is necessary and valid. Returns whether it did."""
        log = self.log
        if snapshot.index <= log.committed:
            return False
        state = snapshot.conf_state
        if self.id not in (*state.voters, *state.learners, *state.voters_outgoing):
            # Outside its own configuration a member could neither vote nor be fed.
            self.logger.warning(
                f"{self.id:x} attempted to restore snapshot but it is not in the ConfState "
                f"{describe_conf_state(state)}; should never happen"
            )
            return False
        if log.term(snapshot.index) == snapshot.term:
            self.logger.info(f"{self._position()} fast-forwarded commit to {_identity(snapshot)}")
            log.commit_to(snapshot.index)
            return False
        log.restore(snapshot)
        self._switch(confchange.restore(state))
        self.logger.info(f"{self._position()} restored {_identity(snapshot)}")
        return True

    def _position(self) -> str:
        log = self.log
        return (
            f"{self.id:x} [commit: {log.committed}, lastindex: {log.last_index}, lastterm: {log.last_term}]"
        )

    def _forward(self, message: Message) -> None:
        """Forwards a message to the leader.

        It sends a copy, since the transport may still own the original.
        """
        self.send(
            Message(
                message.type,
                to=self.lead,
                sender=message.sender,
                entries=message.entries,
                context=message.context,
            )
        )

    def _forward_proposal(self, message: Message) -> None:
        if self.lead == NONE:
            self.logger.info(f"{self.id:x} no leader at term {self.term}; dropping proposal")
            raise ProposalDropped
        if self.options.disable_proposal_forwarding:
            self.logger.info(
                f"{self.id:x} not forwarding to leader {self.lead:x} at term {self.term}; dropping proposal"
            )
            raise ProposalDropped
        self._forward(message)

    def _on_forget_leader(self, message: Message) -> None:
        if self.options.read_only_lease_based:
            self.logger.error("ignoring MsgForgetLeader due to ReadOnlyLeaseBased")
        elif self.lead != NONE:
            self.logger.info(f"{self.id:x} forgetting leader {self.lead:x} at term {self.term}")
            self.lead = NONE

    # --- log replication: the leader ---

    def _on_proposal(self, message: Message) -> None:
        entries, leading = message.entries, self.leading
        if not entries or self.id not in leading.progress:
            raise ProposalDropped
        if leading.transferee != NONE:
            self.logger.debug(
                f"{self.id:x} [term {self.term}] transfer leadership to {leading.transferee:x} "
                "is in progress; dropping proposal"
            )
            raise ProposalDropped
        for position, entry in enumerate(entries):
            if entry.type and not self._admit_conf_change(entry, position):
                if entries is message.entries:
                    entries = list(entries)
                entries[position] = Entry()
        limit = self.options.max_uncommitted_entries_size
        if limit:
            # It stops neither the first uncommitted entry nor those without data, which are the leader's own.
            size = payload_size(entries)
            if size and leading.uncommitted_size and leading.uncommitted_size + size > limit:
                self.logger.warning(
                    f"{self.id:x} appending new entries to log would exceed uncommitted entry size limit; "
                    "dropping proposal"
                )
                raise ProposalDropped
            leading.uncommitted_size += size
        self._append(entries)
        self._broadcast_append()

    def _append(self, entries: list[Entry]) -> None:
        """Assigns the current term and the next indexes to `entries`, and appends them to the leader's
        log.
        """
        term, index = self.term, self.log.last_index
        placed = entries
        for position, entry in enumerate(entries):
            index += 1
            if entry.index:
                # It has a place in some log already: the message was delivered twice. Leave that one alone.
                if placed is entries:
                    placed = list(entries)
                entry = placed[position] = Entry(type=entry.type, data=entry.data)
            entry.term = term
            entry.index = index
        self.log.append(placed)
        self.send(Message(MessageType.APP_RESP, to=self.id, index=index))

    def _broadcast_append(self) -> None:
        for member, progress in self.leading.progress.items():
            if member != self.id:
                self._send_append(member, progress)

    def _send_append(self, member: int, progress: Progress, if_empty: bool = True) -> bool:
        """Sends `member` the entries or the snapshot that it lacks, unless replication to it is paused.

        Returns whether a message was sent. If the member lacks nothing and `if_empty` is true, an append
        without entries is sent, to carry the commit index.
        """
        state, log, start = progress.state, self.log, progress.next
        last = log.last_index
        if progress.flow_paused or state is ProgressState.SNAPSHOT or (start > last and not if_empty):
            return False
        prev_term = log.term(start - 1)
        if prev_term is None:
            return self._send_snapshot(member, progress)
        entries: list[Entry] = []
        if start <= last and not (state is ProgressState.REPLICATE and progress.inflights.full):
            entries = log.entries(start, last + 1, self.options.max_size_per_msg)
        elif not if_empty:
            return False
        self.send(
            Message(
                MessageType.APP,
                to=member,
                log_term=prev_term,
                index=start - 1,
                entries=entries,
                commit=log.committed,
            )
        )
        progress.sent_entries(len(entries), payload_size(entries) if progress.inflights.max_bytes else 0)
        progress.sent_commit = log.committed
        return True

    def _send_snapshot(self, member: int, progress: Progress) -> bool:
        """Sends a snapshot to a member that needs compacted entries. Returns whether it was sent.

        Snapshots are expensive, so a member that has not been active recently gets none.
        """
        if not progress.recent_active:
            self.logger.debug(f"ignore sending snapshot to {member:x} since it is not recently active")
            return False
        log = self.log
        try:
            snapshot = log.storage.snapshot()
        except SnapshotTemporarilyUnavailable:
            self.logger.debug(
                f"{self.id:x} failed to send snapshot to {member:x} "
                "because snapshot is temporarily unavailable"
            )
            return False
        self.logger.debug(
            f"{self.id:x} [firstindex: {log.first_index()}, commit: {log.committed}] sent "
            f"snapshot[index: {snapshot.index}, term: {snapshot.term}] to {member:x} [{progress}]"
        )
        progress.become_snapshot(snapshot.index)
        self.logger.debug(f"{self.id:x} paused sending replication messages to {member:x} [{progress}]")
        self.send(Message(MessageType.SNAP, to=member, snapshot=snapshot))
        return True

    def _broadcast_heartbeat(self) -> None:
        leading, committed = self.leading, self.log.committed
        newest_read = leading.reads_confirmed + len(leading.reads)
        context = newest_read.to_bytes(8, "little") if leading.reads else b""
        for member, progress in leading.progress.items():
            if member != self.id:
                # No more than what the member is known to hold.
                commit = min(progress.match, committed)
                self.send(Message(MessageType.HEARTBEAT, to=member, commit=commit, context=context))
                progress.sent_commit = commit

    def _maybe_commit(self) -> bool:
        """Commits up to the last entry that a majority holds, if that entry is of the current term.

        Returns whether the commit index advanced.
        """
        log = self.log
        matches = {member: progress.match for member, progress in self.leading.progress.items()}
        index = self.configuration.voters.committed_index(matches)
        if index > log.committed and log.term(index) == self.term:
            log.committed = index
            return True
        return False

    def _on_append_response(self, message: Message, progress: Progress) -> None:
        progress.recent_active = True
        if message.reject:
            self._on_append_refused(message, progress)
            return
        index, member, log = message.index, message.sender, self.log
        # A member in PROBE that repeats what we know still proves that it answers, and may leave PROBE.
        if not progress.maybe_update(index) and not (
            progress.match == index and progress.state is ProgressState.PROBE
        ):
            return
        if progress.state is ProgressState.REPLICATE:
            progress.inflights.free_through(index)
        elif progress.state is ProgressState.PROBE:
            progress.become_replicate()
        elif progress.match + 1 >= log.first_index():
            self.logger.debug(
                f"{self.id:x} recovered from needing snapshot, resumed sending replication messages "
                f"to {member:x} [{progress}]"
            )
            progress.become_probe()
            progress.become_replicate()

        if index > log.committed and self._maybe_commit():
            self._start_early_reads()
            self._broadcast_append()
        elif member != self.id and progress.can_bump_commit(log.committed):
            self._send_append(member, progress)
        if member == self.id:
            return
        while self._send_append(member, progress, if_empty=False):
            pass
        if member == self.leading.transferee and progress.match == log.last_index:
            self.logger.info(f"{self.id:x} sent MsgTimeoutNow to {member:x} after received MsgAppResp")
            self.send(Message(MessageType.TIMEOUT_NOW, to=member))

    def _on_append_refused(self, message: Message, progress: Progress) -> None:
        """Handles a rejected append by retrying from an earlier index, at which the logs may match.

        That index is at most the follower's hint, and skips the leader's entries of a later term than the
        hint's.
        """
        member, hint = message.sender, message.reject_hint
        self.logger.debug(
            f"{self.id:x} received MsgAppResp(rejected, hint: (index {hint}, term {message.log_term})) "
            f"from {member:x} for index {message.index}"
        )
        if message.log_term > 0:
            hint, _ = self.log.find_conflict_by_term(hint, message.log_term)
        if progress.maybe_decrease(message.index, hint):
            self.logger.debug(f"{self.id:x} decreased progress of {member:x} to [{progress}]")
            if progress.state is ProgressState.REPLICATE:
                progress.become_probe()
            self._send_append(member, progress)
        elif message.index == progress.match and progress.state is ProgressState.PROBE:
            self.logger.warning(
                f"{self.id:x} has no entries for {member:x}: it refuses what follows index {message.index}, "
                "which it had acknowledged. Was its raft log corrupted, truncated, or lost?"
            )

    def _on_heartbeat_response(self, message: Message, progress: Progress) -> None:
        progress.recent_active = True
        progress.flow_paused = False
        # Also if the window is full: an append without entries finds out whether the window was lost.
        if progress.match < self.log.last_index or progress.state is ProgressState.PROBE:
            self._send_append(message.sender, progress)
        if len(message.context) == 8:
            self._confirm_reads(message.sender, message.context)

    def _on_unreachable(self, message: Message, progress: Progress) -> None:
        """Handles the transport's report that a message to a member was lost.

        A member in state REPLICATE goes back to PROBE, since the lost message was probably an append.
        """
        if progress.state is ProgressState.REPLICATE:
            progress.become_probe()
        self.logger.debug(
            f"{self.id:x} failed to send message to {message.sender:x} because it is unreachable [{progress}]"
        )

    def _on_snapshot_status(self, message: Message, progress: Progress) -> None:
        """Handles the transport's report of whether a snapshot arrived, by moving the member to state PROBE.

        The member itself has not responded yet.
        """
        if progress.state is not ProgressState.SNAPSHOT:
            return
        if message.reject:
            progress.pending_snapshot = 0
        progress.become_probe()
        self.logger.debug(
            f"{self.id:x} snapshot {'failed' if message.reject else 'succeeded'}, "
            f"resumed sending replication messages to {message.sender:x} [{progress}]"
        )
        # Wait for the member's answer, or for a heartbeat, before the next append.
        progress.flow_paused = True

    # --- what is on disk, and what is applied ---

    def written(self, term: int, last: tuple[int, int], snapshot: Snapshot | None) -> None:
        """Records that the log up to the entry `last` (term, index), and `snapshot`, are on disk.

        `term` is the term in which the write began. If that term has ended, the entries are not marked
        stable: they may have been replaced, and then restored by writes that are still in progress. Each
        change of term causes a write of its own, which covers all earlier entries.
        """
        log_term, index = last
        if index and term == self.term:
            self.log.stable_to(log_term, index)
        elif index:
            self.logger.info(
                f"{self.id:x} [term: {self.term}] ignored entry appends from a MsgStorageAppendResp message "
                f"with lower term [term: {term}]"
            )
        if snapshot is not None:
            self.log.stable_snapshot_to(snapshot.index)
            self._applied_to(snapshot.index)

    def _on_storage_append_response(self, message: Message) -> None:
        self.written(message.term, (message.log_term, message.index), message.snapshot)

    def applied(self, entries: list[Entry]) -> None:
        """Records that the application has applied `entries`."""
        self._applied_to(entries[-1].index)
        if self.role is Role.LEADER and self.leading.uncommitted_size:
            self.leading.uncommitted_size = max(0, self.leading.uncommitted_size - payload_size(entries))

    def _on_storage_apply_response(self, message: Message) -> None:
        if message.entries:
            self.applied(message.entries)

    def _applied_to(self, index: int) -> None:
        log, configuration = self.log, self.configuration
        index = max(index, log.applied)
        log.applied_to(index)
        if not configuration.auto_leave or self.role is not Role.LEADER:
            return
        if index >= self.leading.pending_conf_index:
            # Without data it counts as nothing against the limit on uncommitted entries. A transfer of
            # leadership can still drop it; the next applied entry tries again.
            leave = Entry(type=EntryType.CONF_CHANGE_V2)
            try:
                self.step(Message(MessageType.PROP, entries=[leave]))
            except ProposalDropped as error:
                self.logger.debug(
                    f"not initiating automatic transition out of joint configuration {configuration}: {error}"
                )
            else:
                self.logger.info(
                    f"initiating automatic transition out of joint configuration {configuration}"
                )

    # --- membership ---

    def _admit_conf_change(self, entry: Entry, position: int) -> bool:
        """Returns whether a proposed membership change may enter the log, and if so marks it as pending.

        `position` is the entry's offset in the batch that is being appended.
        """
        change: ConfChange | ConfChangeV2
        if entry.type == EntryType.CONF_CHANGE:
            change = decode_conf_change(entry.data)
        else:
            change = decode_conf_change_v2(entry.data)
        leading, log, configuration = self.leading, self.log, self.configuration
        wants_leave = not confchange.as_v2(change).changes
        reason = ""
        if leading.pending_conf_index > log.applied:
            reason = (
                f"possible unapplied conf change at index {leading.pending_conf_index} "
                f"(applied to {log.applied})"
            )
        elif configuration.joint and not wants_leave:
            reason = "must transition out of joint config first"
        elif not configuration.joint and wants_leave:
            reason = "not in joint state; refusing empty conf change"
        if reason and not self.options.disable_conf_change_validation:
            self.logger.info(
                f"{self.id:x} ignoring conf change {describe_conf_change(change)} "
                f"at config {configuration}: {reason}"
            )
            return False
        leading.pending_conf_index = log.last_index + position + 1
        return True

    def apply_conf_change(self, change: ConfChangeV2) -> ConfState:
        """Applies a committed membership change and returns the new configuration.

        Raises ConfChangeRefused if the change does not fit the current configuration.
        """
        self._switch(confchange.changed(self.configuration, change))
        return self.configuration.conf_state()

    def _switch(self, configuration: Configuration) -> None:
        self.configuration = configuration
        self.logger.info(f"{self.id:x} switched to configuration {configuration}")
        if self.role is not Role.LEADER:
            return
        # A new member counts as heard: else the next check of the quorum could depose the leader before the
        # member had a chance to answer.
        leading = self.leading
        leading.track(configuration, max(self.log.last_index, 1), self.options, heard=True)
        voters = configuration.voters.ids()
        if self.id not in voters:
            if self.options.step_down_on_removal:
                self.become_follower(self.term, NONE)
            return
        if self._maybe_commit():
            # A smaller majority may hold more.
            self._broadcast_append()
        else:
            # New members need not wait for the next heartbeat.
            for member, progress in leading.progress.items():
                if member != self.id:
                    self._send_append(member, progress, if_empty=False)
        if leading.transferee not in voters:
            leading.transferee = NONE

    # --- reads ---

    def _on_read_index(self, message: Message) -> None:
        """Handles a ReadIndex request on the leader. A sole voter responds at once with its commit index."""
        if len(message.entries) != 1:
            self.logger.error(
                f"{self.id:x} invalid format of MsgReadIndex from {message.sender:x}, "
                f"entries count: {len(message.entries)}"
            )
        elif self.configuration.voters.ids() == (self.id,):
            self._answer_read(message, self.log.committed)
        elif self._committed_in_term():
            self._start_read(message)
        else:
            self.leading.early_reads.append(message)

    def _committed_in_term(self) -> bool:
        return self.log.term(self.log.committed) == self.term

    def _start_read(self, message: Message) -> None:
        if self.options.read_only_lease_based:
            self._answer_read(message, self.log.committed)
            return
        leading = self.leading
        leading.reads.append((message, self.log.committed))
        leading.read_acks[self.id] = leading.reads_confirmed + len(leading.reads)
        self._broadcast_heartbeat()

    def _start_early_reads(self) -> None:
        """Starts the ReadIndex requests that were waiting for the leader's first commit in its term.

        Called when the commit index has advanced, which it only does to entries of the current term.
        """
        if self.leading.early_reads:
            waiting, self.leading.early_reads = self.leading.early_reads, []
            for message in waiting:
                self._start_read(message)

    def _confirm_reads(self, member: int, context: bytes) -> None:
        """Records that `member` echoed the read number in a heartbeat's `context`.

        Then responds to the ReadIndex requests that a majority has confirmed in this way.
        """
        leading = self.leading
        number = int.from_bytes(context, "little")
        if number > leading.reads_confirmed + len(leading.reads):
            return  # nobody was asked that: it must not count for reads that are still to come
        leading.read_acks[member] = max(leading.read_acks.get(member, 0), number)
        count = self.configuration.voters.committed_index(leading.read_acks) - leading.reads_confirmed
        if count > 0:
            confirmed, leading.reads = leading.reads[:count], leading.reads[count:]
            leading.reads_confirmed += len(confirmed)
            for request, index in confirmed:
                self._answer_read(request, index)

    def _answer_read(self, request: Message, index: int) -> None:
        if request.sender in (NONE, self.id):
            self.read_states.append(ReadState(index, request.entries[0].data))
        else:
            self.send(
                Message(MessageType.READ_INDEX_RESP, to=request.sender, index=index, entries=request.entries)
            )

    def _forward_read(self, message: Message) -> None:
        if self.lead == NONE:
            self.logger.info(f"{self.id:x} no leader at term {self.term}; dropping index reading msg")
        else:
            self._forward(message)

    def _on_read_response(self, message: Message) -> None:
        if len(message.entries) == 1:
            self.read_states.append(ReadState(message.index, message.entries[0].data))
        else:
            self.logger.error(
                f"{self.id:x} invalid format of MsgReadIndexResp from {message.sender:x}, "
                f"entries count: {len(message.entries)}"
            )

    # --- transfer of leadership ---

    def _on_transfer(self, message: Message, progress: Progress) -> None:
        """Handles a request to transfer leadership. The message's `sender` is the intended new leader."""
        leading, transferee, previous = self.leading, message.sender, self.leading.transferee
        if progress.is_learner:
            self.logger.debug(f"{self.id:x} is learner. Ignored transferring leadership")
            return
        if previous == transferee:
            self.logger.info(
                f"{self.id:x} [term {self.term}] transfer leadership to {transferee:x} is in progress, "
                f"ignores request to same node {transferee:x}"
            )
            return
        if previous != NONE:
            leading.transferee = NONE
            self.logger.info(
                f"{self.id:x} [term {self.term}] abort previous transferring leadership to {previous:x}"
            )
        if transferee == self.id:
            self.logger.debug(f"{self.id:x} is already leader. Ignored transferring leadership to self")
            return
        self.logger.info(f"{self.id:x} [term {self.term}] starts to transfer leadership to {transferee:x}")
        self.election_elapsed = 0
        leading.transferee = transferee
        if progress.match == self.log.last_index:
            self.send(Message(MessageType.TIMEOUT_NOW, to=transferee))
            self.logger.info(
                f"{self.id:x} sends MsgTimeoutNow to {transferee:x} immediately "
                f"as {transferee:x} already has up-to-date log"
            )
        else:
            self._send_append(transferee, progress)

    def _forward_transfer(self, message: Message) -> None:
        if self.lead == NONE:
            self.logger.info(f"{self.id:x} no leader at term {self.term}; dropping leader transfer msg")
        else:
            self._forward(message)

    def _on_timeout_now(self, message: Message) -> None:
        """Starts an election at once, without pre-vote, because the leader is transferring leadership
        here.
        """
        self.logger.info(
            f"{self.id:x} [term {self.term}] received MsgTimeoutNow from {message.sender:x} "
            "and starts an election to get leadership."
        )
        self._campaign(pre_vote=False, context=CAMPAIGN_TRANSFER)


def _identity(snapshot: Snapshot) -> str:
    return f"snapshot [index: {snapshot.index}, term: {snapshot.term}]"


# Who does what with a message. What isn't listed is ignored.

_ANYBODY: dict[MessageType, Callable[[Raft, Message], None]] = {
    MessageType.VOTE: Raft._on_vote_request,
    MessageType.PRE_VOTE: Raft._on_vote_request,
    MessageType.STORAGE_APPEND_RESP: Raft._on_storage_append_response,
    MessageType.STORAGE_APPLY_RESP: Raft._on_storage_apply_response,
}
_CANDIDATE = {
    **_ANYBODY,
    MessageType.PRE_VOTE_RESP: Raft._on_vote_response,
    MessageType.VOTE_RESP: Raft._on_vote_response,
    MessageType.APP: Raft._concede,
    MessageType.HEARTBEAT: Raft._concede,
    MessageType.SNAP: Raft._concede,
    MessageType.PROP: Raft._forward_proposal,
}
_HANDLERS = {
    Role.FOLLOWER: {
        **_ANYBODY,
        MessageType.APP: Raft._on_append,
        MessageType.HEARTBEAT: Raft._on_heartbeat,
        MessageType.SNAP: Raft._on_snapshot,
        MessageType.PROP: Raft._forward_proposal,
        MessageType.READ_INDEX: Raft._forward_read,
        MessageType.READ_INDEX_RESP: Raft._on_read_response,
        MessageType.TRANSFER_LEADER: Raft._forward_transfer,
        MessageType.TIMEOUT_NOW: Raft._on_timeout_now,
        MessageType.FORGET_LEADER: Raft._on_forget_leader,
    },
    Role.PRE_CANDIDATE: _CANDIDATE,
    Role.CANDIDATE: _CANDIDATE,
    Role.LEADER: {
        **_ANYBODY,
        MessageType.PROP: Raft._on_proposal,
        MessageType.READ_INDEX: Raft._on_read_index,
    },
}
# What a leader hears from, or of, a member whose log it follows.
_ABOUT_A_MEMBER: dict[MessageType, Callable[[Raft, Message, Progress], None]] = {
    MessageType.APP_RESP: Raft._on_append_response,
    MessageType.HEARTBEAT_RESP: Raft._on_heartbeat_response,
    MessageType.SNAP_STATUS: Raft._on_snapshot_status,
    MessageType.UNREACHABLE: Raft._on_unreachable,
    MessageType.TRANSFER_LEADER: Raft._on_transfer,
}
