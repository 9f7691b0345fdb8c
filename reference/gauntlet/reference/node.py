"""One member as a state machine: events in, effects out; no sockets, no clock of its own, no threads.

The driver calls `tick`, `step`, `propose`, `read` and so on as things happen, and runs this cycle whenever
something did:

    effects = node.ready()        # None: nothing to do, or a write is still under way
    send effects.messages         # may be sent before anything is written
    start effects.write
    node.apply(until)             # committed entries; clients get their responses
    when the write is durable: node.persisted(), then send effects.messages_after_write

While `node.applying` is true, more committed entries wait to be applied, independently of this cycle.

Rules, and where they come from:
- Everything that arrived since the last cycle becomes one raft proposal, one disk write and one message per
  peer: the batch is the unit of work.
- A leader sends while its own disk still writes (raft thesis 10.2.1); other members acknowledge nothing
  before the write is durable.
- Committed entries are applied as soon as raft hands them out: a quorum has them on disk. Responses are sent
  then.
- An entry that touches very many keys is applied in steps; raft, the network and reads go on between them,
  and later entries wait. The state as a whole is only read between entries (`when_whole`).
- A member whose applied index is far behind its commit index rejects new proposals.
- The log in memory is truncated every CUT_EVERY or `snapshot_count` entries; `catch_up_entries` stay for slow
  followers. A follower that is further behind gets a snapshot of the current store.
- Entries may be large. So the log is also truncated when it has taken more bytes than the store and LONG_LOG,
  and no more than that stays: what a restart reads has to fit in memory.
- Changes are written to the database periodically (driver.py). After `snapshot_count` entries, or that many
  bytes, a snapshot is recorded in the log; a restart reads the log only from there on.
- Leases are expired by the leader alone, and only after it has applied an entry of its own term
  (lease_expirer.py).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import count
from math import inf
from typing import Any

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.types import Context
from gauntlet.reference.apply import Applied, StateMachine
from gauntlet.reference.auth.tokens import NOBODY, AuthInfo
from gauntlet.reference.backend import KEY, Changes
from gauntlet.reference.leadership import Leadership
from gauntlet.reference.lease_expirer import LeaseExpirer
from gauntlet.reference.mvcc.compaction import CompactionJob
from gauntlet.reference.peer_messages import objection
from gauntlet.reference.ports import DatabaseCopy, Disk, Network, Write
from gauntlet.reference.proposals import OnApplied, Proposal, Proposals
from gauntlet.reference.raft.errors import ProposalDropped, StepLocalMessage, StepPeerNotFound
from gauntlet.reference.raft.rawnode import RawNode, Ready
from gauntlet.reference.raft.sizes import payload_size
from gauntlet.reference.raft.storage import MemoryStorage
from gauntlet.reference.raft.types import (
    ConfChange,
    Entry,
    EntryType,
    HardState,
    Message,
    MessageType,
    Role,
    Snapshot,
)
from gauntlet.reference.reads import Done, ReadIndexes
from gauntlet.reference.reconfigure import Reconfiguration
from gauntlet.reference.request import Request, decode_request, encode_request
from gauntlet.reference.steps import Steps
from sortedcontainers import SortedDict

# A member that has fallen this far behind its own commit index takes no more work, but for what has priority.
MAX_APPLY_GAP = 5000
MAX_PRIORITY_GAP = 2 * MAX_APPLY_GAP
# etcd has no code of its own for this text: clients get it as Unknown.
TOO_MANY_REQUESTS = RpcError(errors.Code.UNKNOWN, errors.REQUEST_TOO_MANY_REQUESTS.message, definite=True)
LONG_LOG = 128 << 20
KEPT_FOR_RECOVERY = 200_000  # entries for a follower that is sent a snapshot, and one more for each revision
CUT_EVERY = 100  # entries, as in etcd: freeing many more at once would be felt
SHORTEST_PIECE = 0.001  # seconds, of an entry that is applied in steps

Observe = Callable[[str, Any, Applied, float], None]


@dataclass(slots=True)
class NodeConfig:
    """A member's ids and settings. Times are in seconds, counts in entries, sizes in bytes.

    The last two are feature gates. With `priority_requests`, leases are revoked even while other requests are
    rejected. With `fast_keep_alive`, leases are renewed without waiting for committed entries to be applied.
    """

    member_id: int
    cluster_id: int
    tick_seconds: float = 0.1
    election_ticks: int = 10
    snapshot_count: int = 10_000
    catch_up_entries: int = 5_000
    max_request_bytes: int = 1_572_864
    priority_requests: bool = False
    fast_keep_alive: bool = True

    @property
    def election_timeout(self) -> float:
        return self.election_ticks * self.tick_seconds

    @property
    def request_timeout(self) -> float:
        return 5.0 + 2 * self.election_timeout


@dataclass(slots=True)
class Effects:
    """The sends and the disk write that the driver must perform for one Raft Ready, in field order.

    `snapshots` pairs each MsgSnap with the changes that bring the database up to the snapshot's state.
    """

    messages: list[Message]
    snapshots: list[tuple[Message, Changes]]
    write: Write | None
    messages_after_write: list[Message]


class Node:
    """Drives raft and the state machine. Not thread safe: one thread calls everything."""

    def __init__(
        self,
        config: NodeConfig,
        raft: RawNode,
        storage: MemoryStorage,
        machine: StateMachine,
        network: Network,
        disk: Disk,
        clock: Callable[[], float],
        next_id: Callable[[], int],
        wake: Callable[[], None],
    ) -> None:
        """Creates a node from the state that was recovered from disk.

        `machine` holds the database's contents, and `storage` the log from its last snapshot on. `wake` is
        called whenever the driver should run the ready loop.
        """
        self.config = config
        self.raft = raft
        self.machine = machine
        self.peers = network
        self._disk = disk
        self.next_id = next_id
        self.wake = wake
        self.observe: Observe | None = None
        """A callback for each applied request, which gets its name, body, result and duration in seconds."""
        self.observe_pause: Callable[[float], None] | None = None
        """A callback that gets the seconds for which each batch of a compaction blocked the member."""
        self.on_primary: Callable[[], None] = lambda: None
        """Called when this member, as the leader, has applied the first entry of its term."""
        self.late_heartbeats = 0
        self.received_appends = 0
        self.leadership = Leadership(clock())
        self.commit_index = raft.status().commit
        self.learner = machine.cluster.is_learner(config.member_id)
        self.lease_expirer = LeaseExpirer(machine, raft.raft, partial(self.propose, as_leader=True), wake)
        self.unsaved: HardState | None = None
        """The hard state whose newer commit index is not on disk yet, or None.

        A commit index alone is not worth a write: it goes with the next one, as in etcd, and the driver saves
        it when the member stops.
        """
        self._storage = storage
        self._clock = clock
        self.proposals = Proposals(raft, config.request_timeout)
        self.reads = ReadIndexes(raft.read_index, next_id, config.request_timeout)
        self._changes = Reconfiguration(config.member_id, raft, machine, network)
        self._applied_waiters: SortedDict = SortedDict()
        """The callbacks that wait for a log index to be applied, sorted by (index, serial number).

        Clients can create any number of them.
        """
        self._waiter_numbers = count()
        self._compacting: list[tuple[CompactionJob, Callable[[], None]]] = []
        self._ready: Ready | None = None
        self._committed: list[Entry] = []
        """The committed entries from raft that are not yet reported to it as applied.

        Raft delivers no further entries until they are.
        """
        self._unapplied = iter(self._committed)
        self._long: Steps[None] | None = None
        """The generator that is applying a large entry in steps, or None if no such entry is in progress."""
        self._paused_at = 0.0  # behind its last step
        self._ready_at = 0.0
        self._last_tick = clock()
        self._in_doubt_until = -inf
        self._log_cut_at = self._saved_index = storage.first_index() - 1
        self.durable_snapshot = self._saved_index
        """The index of the newest snapshot on disk. A restart reads only the log entries after it."""
        self._uncut_bytes = 0  # added to the log in memory since it was cut for its size
        self.log_growth = 0
        """Bytes that the log in memory has gained since the start; negative if it has lost more."""
        self._unsaved_bytes = 0  # in the log, since it began anew
        self._recovering: dict[int, tuple[int, float]] = {}  # followers: which snapshot they were sent, when
        self._stopped = False
        machine.replay_until = storage.last_index(), storage.term(storage.last_index())
        self._tell_peers()

    # What others ask of the member.

    @property
    def leader(self) -> int:
        return self.leadership.leader

    @property
    def is_leader(self) -> bool:
        return self.leadership.leader == self.config.member_id

    @property
    def is_primary(self) -> bool:
        """Whether this member leads and has applied an entry of its term, so that it controls lease
        expiry.
        """
        return self.is_leader and self.machine.lessor.is_primary

    @property
    def removed(self) -> bool:
        """Whether this member has applied its own removal from the cluster."""
        return self._changes.removed

    @property
    def installing(self) -> bool:
        """Whether a snapshot from the leader is being saved and applied."""
        return self._ready is not None and self._ready.snapshot is not None

    @property
    def term(self) -> int:
        return self.raft.term

    @property
    def ticking(self) -> bool:
        """Whether neither the ticks nor a disk write have stalled for three tick intervals.

        A leader for which this is false may have been deposed.
        """
        now = self._clock()
        limit = 3 * self.config.tick_seconds
        return now - self._last_tick < limit and not (self._ready and now - self._ready_at >= limit)

    @property
    def has_not_stalled(self) -> bool:
        """Whether this member has run without a stall for long enough that it would have noticed a lost
        quorum.
        """
        return self.ticking and self._clock() > self._in_doubt_until

    def storage_version(self, own: str) -> str | None:
        """Returns the oldest etcd release that can start on this member's data; `own` is the one it runs.

        A downgrade waits for this value. Returns None while the cluster has no version.
        """
        if self.durable_snapshot < self.machine.downgraded_at:
            return own.rpartition(".")[0] + ".0"
        return self.machine.cluster.version

    def propose(
        self,
        name: str,
        body: Any,
        on_applied: OnApplied,
        caller: AuthInfo = NOBODY,
        call: Context | None = None,
        *,
        as_leader: bool = False,
    ) -> None:
        """Proposes a request to the Raft log, and calls `on_applied` with its result or an error.

        `body` goes into the field `name` of an InternalRaftRequest (a txn is given decoded), and must not be
        changed afterwards. An error may mean that the outcome is unknown. The request is dropped if the
        client's `call` has ended by the time it can be proposed, and, with `as_leader`, if this member no
        longer leads then.
        """
        gap = self.commit_index - self.machine.applied_index
        if self._stopped:
            on_applied(Applied(error=errors.STOPPED))
            return
        if gap > MAX_APPLY_GAP and not (
            self.config.priority_requests and name == "lease_revoke" and gap <= MAX_PRIORITY_GAP
        ):
            on_applied(Applied(error=TOO_MANY_REQUESTS))
            return
        data = encode_request(name, body, self.next_id(), caller)
        if len(data) > self.config.max_request_bytes:
            on_applied(Applied(error=errors.REQUEST_TOO_LARGE))
            return
        request = Request(name, body, caller, name == "put" or (name == "txn" and body.short))
        proposal = Proposal(request, on_applied, self._clock(), call)
        if not (request.short or as_leader) and self.machine.is_long(name, body):
            self.proposals.add_long(data, proposal)
        else:
            self.proposals.add(data, proposal, as_leader)
        self.wake()

    def propose_conf_change(self, change: ConfChange, on_applied: OnApplied) -> Callable[[], None]:
        """Proposes a membership change, and calls `on_applied` with the result. There is no timeout.

        Returns a function that cancels the wait, after which `on_applied` is not called. A change that has
        not reached Raft by then never does; one that has may still be applied.
        """
        if self._stopped:
            on_applied(Applied(error=errors.STOPPED))
            return lambda: None
        change.id = self.next_id()
        self.proposals.add_change(change, on_applied, self._clock())
        self.wake()
        return partial(self.proposals.cancel, change.id)

    def raise_no_space(self, then: Callable[[], None]) -> None:
        """Proposes this member's NOSPACE alarm, and calls `then` once it is active or the proposal has
        failed.
        """
        alarm = pb.AlarmRequest(
            action=pb.AlarmRequest.ACTIVATE, memberID=self.config.member_id, alarm=pb.NOSPACE
        )
        self.propose("alarm", alarm, lambda _: then())

    def read(self, done: Done) -> None:
        """Calls `done` when a local read is linearizable, or with the reason why it cannot be."""
        if self._stopped:
            done(errors.STOPPED)
        else:
            self.reads.add(done)
            self.wake()

    def when_applied(self, done: Done) -> None:
        """Calls `done` once everything committed by now is applied."""
        self.when_index_applied(self.commit_index, done)

    def when_whole(self, then: Callable[[], None]) -> None:
        """Calls `then` when no entry is half applied, and no snapshot from the leader half installed."""
        if self._long is None and not self.installing:
            then()
        else:
            self.when_index_applied(self.machine.applied_index + 1, lambda _: self.when_whole(then))

    def copy_database(self, then: Callable[[DatabaseCopy], None]) -> None:
        """Calls `then` with a copy of the database file that holds the whole applied state."""

        def copy() -> None:
            self._disk.copy(self.machine.take_changes(), copied)

        def copied(database: DatabaseCopy) -> None:
            self.machine.backend.follow(self._disk.sizes)
            then(database)

        self.when_whole(copy)

    def defragment(self, then: Callable[[str | None], None]) -> None:
        """Defragments the database, also releasing the pages that a compaction has only just freed.

        Calls `then` with None on success, or with an error message.
        """

        def done(problem: str | None) -> None:
            self.machine.backend.follow(self._disk.sizes)
            then(problem)

        def commit() -> None:
            self._disk.commit(self.machine.take_changes(), lambda: self._disk.defragment(done))

        self.when_whole(commit)

    def when_index_applied(self, index: int, done: Done) -> Callable[[], None]:
        """Calls `done` once this member has applied `index`. Returns a function that cancels the wait."""
        if self.machine.applied_index >= index:
            done(None)
            return lambda: None
        waiter = (index, next(self._waiter_numbers))
        self._applied_waiters[waiter] = done
        return lambda: self._applied_waiters.pop(waiter, None)

    def when_compacted(self, job: CompactionJob, then: Callable[[], None]) -> None:
        """Calls `then` once the compaction job has finished freeing space.

        A small compaction finishes as it is applied, so `then` is called at once.
        """
        if job.done:
            then()
        else:
            self._compacting.append((job, then))

    def ensure_leadership(self, then: Callable[[bool], None]) -> None:
        """Calls `then` with whether this member may act as the leader, asking a quorum if it has stalled.

        Raft counts ticks, not time: after a stall it needs two more election timeouts to notice a lost
        quorum.
        """
        if not self.is_leader:
            then(False)
        elif self.has_not_stalled:
            then(True)
        else:
            self.read(lambda error: then(error is None and self.is_leader))

    def transfer_leadership(self, to: int, done: Done) -> None:
        """Transfers leadership to the voter `to`. Calls `done` with None once it leads, or with a timeout
        error.
        """
        self.raft.transfer_leader(to)
        self.wake()
        self.leadership.transfer(to, self._clock(), self.config.request_timeout, done)

    def now(self) -> float:
        """The driver's monotonic clock, in seconds."""
        return self._clock()

    def stop(self) -> None:
        """Fails all pending proposals and reads with STOPPED, and rejects all later ones."""
        self._stopped = True
        self.proposals.fail(errors.STOPPED)
        self.reads.fail(errors.STOPPED)

    # What happens to the member.

    def tick(self) -> None:
        """Advances Raft, request timeouts and lease expiry by one heartbeat interval."""
        now = self._clock()
        stalled = not self.ticking
        if stalled:
            self._in_doubt_until = now + 2 * self.config.election_timeout
        self.late_heartbeats += self.is_leader and now - self._last_tick > 2 * self.config.tick_seconds
        self.raft.tick()
        if self.is_leader and self.raft.role is not Role.LEADER:
            self._follow_leader(self.raft.leader)  # `ready` would tell, but not before the disk has answered
        self.proposals.expire(now, self._timeout_reason)
        self.reads.tick(now)
        self.leadership.tick(now, self.config.election_timeout)
        if self.is_leader and not stalled:
            self.lease_expirer.tick(now)
        self._last_tick = now

    @property
    def compacting(self) -> bool:
        """Whether a compaction has something left to free; see `compact_some`."""
        return bool(self.machine.store.compactions or self._compacting)

    def compact_some(self) -> None:
        """Runs one batch of the current compaction. The driver calls it periodically while `compacting`."""
        began = self._clock()
        self.machine.compact_some()
        if self.observe_pause is not None:
            self.observe_pause(self._clock() - began)
        if self._compacting:
            done = [then for job, then in self._compacting if job.done]
            self._compacting = [pair for pair in self._compacting if not pair[0].done]
            for then in done:
                then()

    def sync_watches(self) -> None:
        """Runs one round of catch-up for slow watchers, and wakes the driver again if work remains."""
        watches = self.machine.watches
        if watches.slow and watches.sync():
            self.wake()

    def step(self, message: Message) -> None:
        """Passes a peer's message to Raft. Invalid or unusable messages are dropped, as a network might
        do.
        """
        core = self.raft.raft
        if reason := objection(message, core):
            core.logger.warning(f"{core.id:x} dropped a message from {message.sender:x}: {reason}")
            return
        self.received_appends += message.type is MessageType.APP
        try:
            self.raft.step(message)
        except StepPeerNotFound, StepLocalMessage, ProposalDropped:
            return
        if core.log.snapshot is not None:
            # Raft has the snapshot's members already: an older change of them must not come on top.
            self._committed = []

    # The cycle.

    def ready(self) -> Effects | None:
        if self._ready is not None or self._stopped:
            return None
        self.lease_expirer.revoke_due()
        self.proposals.hand_over()
        self.reads.start(self._clock())
        raft = self.raft
        if not raft.has_ready():
            return None
        ready = self._ready = raft.ready()
        self._ready_at = self._clock()
        if ready.soft_state is not None:
            self._follow_leader(ready.soft_state.lead)
        if ready.hard_state is not None:
            self.commit_index = max(self.commit_index, ready.hard_state.commit)
        if ready.committed_entries:
            self._committed, ready.committed_entries = ready.committed_entries, []
            self._unapplied = iter(self._committed)
            self.commit_index = max(self.commit_index, self._committed[-1].index)
        for state in ready.read_states:
            self.reads.answered(state.request_context, state.index)
        write = None
        if ready.must_sync or ready.snapshot is not None:
            write = Write(ready.hard_state or self.unsaved, ready.entries, ready.snapshot)
            self.unsaved = None
        elif ready.hard_state is not None:
            self.unsaved = ready.hard_state
        # Before applying: a member that is removed should still hear that its removal is committed.
        messages, snapshots = self._outgoing(ready.messages)
        if write is None or raft.role is Role.LEADER:
            return Effects(messages, snapshots, write, [])
        return Effects([], [], write, messages)

    @property
    def applying(self) -> bool:
        """Whether committed entries are waiting to be applied."""
        return bool(self._committed)

    def apply(self, until: float) -> None:
        """Applies committed entries and responds to the requests that wait for them.

        Stops at the time `until` on the node's clock, and leaves the rest for another call.
        """
        if self._long is not None:
            # Most requests wait for its end, all else for its pieces: short ones, but most of the time.
            now = self._clock()
            pause = min(until, now + max(SHORTEST_PIECE, 5 * (now - self._paused_at)))
            for _ in self._long:
                self._paused_at = self._clock()
                if self._paused_at >= pause:
                    return
            self._long = None
            self._release_applied()  # while the state is whole: the next entry may be long, too
        if self._committed:
            self._apply_entries(until)
        self._release_applied()

    def persisted(self) -> None:
        """Tells the node that the write from the last `ready` is durable, and advances Raft."""
        ready, self._ready = self._ready, None
        assert ready is not None, "persisted() without effects under way"
        if ready.snapshot is not None:
            self._install(ready.snapshot)
        if ready.entries:
            self._storage.append(ready.entries)
            taken = payload_size(ready.entries)
            self.log_growth += taken
            self._uncut_bytes += taken
            self._unsaved_bytes += taken
        self.raft.advance(ready)
        if self._log_is_long(self._log_cut_at, self._uncut_bytes, min(CUT_EVERY, self.config.snapshot_count)):
            self._cut_log()

    def take_changes(self) -> Changes | None:
        """Returns the changes not yet written to the database.

        Returns None while an entry is half applied or a snapshot is being installed.
        """
        if self._long is not None or self.installing:
            return None
        return self.machine.take_changes()

    def due_snapshot(self) -> tuple[Snapshot, Changes] | None:
        """Returns a snapshot to save and the changes that the database needs for it, or None if none is due.

        Saving the snapshot lets the log on disk be shortened.
        """
        machine = self.machine
        long = self._log_is_long(self._saved_index, self._unsaved_bytes, self.config.snapshot_count)
        if not long and self._saved_index >= machine.downgraded_at:
            return None
        if self.raft.raft.log.snapshot is not None:  # the leader's comes first
            return None
        changes = self.take_changes()
        if changes is None:
            return None
        self._saved_index, self._unsaved_bytes = machine.applied_index, 0
        return machine.snapshot(), changes

    # The inside.

    def _follow_leader(self, leader: int) -> None:
        was_leader = self.is_leader
        if self.leadership.follow(leader, self._clock()):
            self.reads.leader_changed()
        if was_leader and not self.is_leader:
            self.lease_expirer.step_down()

    def _apply_entries(self, until: float) -> None:
        """Applies committed entries until the time `until`, or up to one that must be applied in steps."""
        machine, observe, clock = self.machine, self.observe, self._clock
        unanswered = self.proposals.unanswered
        answers: list[tuple[OnApplied, Applied]] = []
        began = now = clock()
        normal = EntryType.NORMAL
        for entry in self._unapplied:
            if entry.index <= machine.applied_index:
                continue
            data = entry.data
            if entry.type is not normal:
                change_id, result = self._changes.apply(entry)
                self.learner = machine.cluster.is_learner(self.config.member_id)
                proposal = unanswered.pop(change_id, None)
            elif data:
                proposal = unanswered.get(data)
                # Whoever proposed it has it parsed already.
                request = decode_request(data) if proposal is None else proposal.request
                if not request.short and machine.is_long(request.name, request.body):
                    self._long, self._paused_at = self._apply_in_steps(entry, request), began
                    break
                result = machine.apply(entry.index, entry.term, request, now)
                ended = clock()
                if observe is not None:
                    observe(request.name, request.body, result, ended - began)
                began = ended
                if proposal is not None:
                    del unanswered[data]
            else:
                # Raft also logs an empty entry in place of a change of members that it drops.
                begins_term = entry.term != machine.applied_term
                machine.skip(entry.index, entry.term)
                self.reads.committed_in_term(now)
                if self.is_leader and (begins_term or not self.is_primary):
                    machine.lessor.promote(now, self.config.election_timeout)
                    self.on_primary()
                continue
            if result.error is errors.NO_SPACE:
                answers.append((partial(self._over_quota, proposal), result))
            elif proposal is not None:
                answers.append((proposal.on_applied, result))
            if began >= until:
                break
        done = machine.applied_index + 1 - self._committed[0].index
        applied, self._committed = self._committed[:done], self._committed[done:]
        if applied:
            self.raft.applied(applied)
        machine.commit()
        for on_applied, result in answers:
            on_applied(result)

    def _apply_in_steps(self, entry: Entry, request: Request) -> Steps[None]:
        began = self._clock()
        result = yield from self.machine.apply_in_steps(entry.index, entry.term, request)
        self.machine.commit()
        if self.observe is not None:
            self.observe(request.name, request.body, result, self._clock() - began)
        proposal = self.proposals.unanswered.pop(entry.data, None)
        if result.error is errors.NO_SPACE:
            self._over_quota(proposal, result)
        elif proposal is not None:
            proposal.on_applied(result)

    def _over_quota(self, proposal: Proposal | None, result: Applied) -> None:
        """Raises the NOSPACE alarm after an entry exceeded the quota, and then responds to its proposer."""
        self.raise_no_space(lambda: None if proposal is None else proposal.on_applied(result))

    def _release_applied(self) -> None:
        index = self.machine.applied_index
        self.reads.applied(index)
        waiters = self._applied_waiters
        while waiters and waiters.peekitem(0)[0][0] <= index:
            waiters.popitem(0)[1](None)

    def _outgoing(self, messages: list[Message]) -> tuple[list[Message], list[tuple[Message, Changes]]]:
        """Filters Raft's outgoing messages, and returns (ordinary messages, snapshots with their changes).

        Drops messages to removed members, and all but the last successful append response to each peer.
        """
        out: list[Message] = []
        snapshots: list[tuple[Message, Changes]] = []
        last_response: dict[int, int] = {}
        for message in messages:
            if self.machine.cluster.is_removed(message.to):
                continue
            if message.type is MessageType.SNAP:
                changes = self.take_changes()
                if changes is None:
                    # There is no state to send. Raft tries again with the next heartbeat.
                    self.raft.report_snapshot(message.to, ok=False)
                    continue
                message.snapshot = self.machine.snapshot()
                # Until it hears otherwise, raft believes that it has sent the state at the last cut.
                self._recovering[message.to] = (self._log_cut_at, self._clock())
                snapshots.append((message, changes))
                continue
            if message.type is MessageType.APP_RESP and not message.reject:
                earlier = last_response.get(message.to)
                if earlier is not None:
                    out[earlier] = message
                    continue
                last_response[message.to] = len(out)
            out.append(message)
        return out, snapshots

    def _install(self, snapshot: Snapshot) -> None:
        """Replaces this member's log and state with a snapshot from the leader."""
        self.log_growth -= self._bytes_up_to(self._storage.last_index())
        self._storage.apply_snapshot(Snapshot(snapshot.index, snapshot.term, snapshot.conf_state))
        self._committed, self._long = [], None
        self.machine.open(snapshot.data)
        self.machine.backend.follow(self._disk.sizes)
        self._log_cut_at = self._saved_index = self.durable_snapshot = snapshot.index
        self.commit_index = max(self.commit_index, snapshot.index)
        self.learner = self.machine.cluster.is_learner(self.config.member_id)
        self._tell_peers()
        self._release_applied()

    def _tell_peers(self) -> None:
        """Sets the network's peers to the cluster's other members.

        This is needed after loading a snapshot, because the entries that added them are not applied again.
        """
        others = (m for m in self.machine.cluster.members() if m.id != self.config.member_id)
        self.peers.replace({member.id: member.peer_urls for member in others})

    def _cut_log(self) -> None:
        """Drops old entries from the in-memory log. A follower that still needs them gets a snapshot
        instead.
        """
        index = self._log_cut_at = self.machine.applied_index
        self._storage.create_snapshot(index, self.machine.conf_state, b"")
        keep_from = self._needed_after_snapshots(index - self.config.catch_up_entries)
        if self._uncut_bytes > self._most_logged():
            keep_from, self._uncut_bytes = self._kept_from(keep_from, index), 0
        if self._committed:  # raft may look at these again
            keep_from = min(keep_from, self._committed[0].index - 1)
        if keep_from > self._storage.first_index():
            self.log_growth -= self._bytes_up_to(keep_from)
            self._storage.compact(keep_from)

    def _bytes_up_to(self, index: int) -> int:
        first = self._storage.first_index()
        return payload_size(self._storage.entries(first, index + 1)) if first <= index else 0

    def _needed_after_snapshots(self, keep_from: int) -> int:
        """Returns `keep_from`, lowered to keep the log entries that followers need after a snapshot sent to
        them.

        Otherwise, under load, such a follower would need a new snapshot as soon as it has installed one,
        forever.
        """
        progress = self.raft.raft.leading.progress if self.raft.role is Role.LEADER else {}
        self._recovering = {
            member: (index, sent)
            for member, (index, sent) in self._recovering.items()
            if member in progress
            and progress[member].match < max(index, keep_from)
            and self.peers.connected_since(member) <= sent
        }
        reached = (max(index, progress[member].match) for member, (index, _) in self._recovering.items())
        most = KEPT_FOR_RECOVERY + self.machine.backend.count(KEY)
        return max(keep_from - most, min([keep_from, *reached]))

    def _kept_from(self, keep_from: int, index: int) -> int:
        """Returns the log index to truncate at: `keep_from`, or later if the entries up to `index` are too
        large.
        """
        first = max(keep_from + 1, self._storage.first_index())
        left = self._most_logged()
        for entry in reversed(self._storage.entries(first, index + 1) if first <= index else ()):
            left -= len(entry.data)
            if left < 0:
                return entry.index
        return keep_from

    def _log_is_long(self, since: int, size: int, most: int) -> bool:
        """Returns whether at least `most` entries were applied after index `since`, or their `size` is too
        large.
        """
        applied = self.machine.applied_index - since
        return applied >= most or (applied > 0 and size > LONG_LOG and size > self._most_logged())

    def _most_logged(self) -> int:
        return LONG_LOG + self.machine.backend.sizes().in_use

    def _timeout_reason(self, started: float) -> RpcError:
        elected_at = self.leadership.elected_at
        if elected_at - 2 * self.config.election_timeout < started < elected_at:
            return errors.TIMEOUT_DUE_TO_LEADER_FAIL
        if self.is_leader:
            voters = set(self.machine.conf_state.voters) - {self.config.member_id}
            connected = 1 + sum(self.peers.connected_since(peer) <= started for peer in sorted(voters))
            if connected <= (len(voters) + 1) // 2:
                return errors.TIMEOUT_DUE_TO_CONNECTION_LOST
        elif self.leader and self.peers.connected_since(self.leader) > started:
            return errors.TIMEOUT_DUE_TO_CONNECTION_LOST
        return errors.TIMEOUT
