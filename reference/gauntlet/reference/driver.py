"""Runs a member's Raft ready loop: performs the node's disk writes, sends and timers in the right order.

Rules:
- Every input wakes the driver once; it then runs the node's cycle until there is nothing more to do or a
  write is in progress. So the requests of one event loop iteration share one proposal, one disk write and one
  message to each peer.
- Messages that may precede the write are sent first. Then the write begins, and committed entries are applied
  while it lasts. Messages that depend on the write are sent when it is durable.
- Changes are committed to the database in batches: after `commit_interval`, or as soon as there are
  `commit_limit` writes, and one batch at a time. No request waits for that, because the log has everything.
- A cycle applies entries for at most LONGEST_CYCLE seconds, or one step of a long entry. The rest is left for
  the next event loop iteration, so that peers, clients and timers are served first.
- After any exception the member stops, because a change may be half applied.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from gauntlet.reference.mvcc.store import Store
from gauntlet.reference.node import Effects, Node
from gauntlet.reference.ports import DatabaseCopy, Disk, Network, SnapshotSink, Timer, Timers
from gauntlet.reference.raft.types import Message, Snapshot

# How long a member that was removed stays, in seconds: the others should learn that it was committed, and so
# should those who wait here.
REMOVED_LINGER = 1.0
LONGEST_CYCLE = 0.02


class Driver:
    """Runs a node's Raft ready loop against a disk, a network and timers.

    It also receives the network's events (peers.transport.RaftHandler). Set `node` and `network` before any
    other use.
    """

    node: Node
    network: Network

    def __init__(
        self,
        disk: Disk,
        timers: Timers,
        compaction_pause: float,
        commit_interval: float = 0.1,
        commit_limit: int = 10_000,
        *,
        on_tick: Callable[[], None],
        on_end: Callable[[Exception | None], None],
    ) -> None:
        """Creates a driver that is not running yet; `tick` starts its clock.

        `compaction_pause` is the time between two batches of a compaction, in seconds. `on_tick` is called
        every heartbeat interval. `on_end` is called once if the member stops by itself: with the exception,
        or with None if it was removed from the cluster.
        """
        self.ended = False
        self.broken = False
        """Whether an exception stopped the member. Its state may then be half changed, and must not be
        saved.
        """
        self._disk = disk
        self._timers = timers
        self._compaction_pause = compaction_pause
        self._on_tick = on_tick
        self._on_end = on_end
        self._scheduled = False
        self._leaving = False
        self._tick_timer: Timer | None = None
        self._compaction_timer: Timer | None = None
        self._commit_interval = commit_interval
        self._commit_limit = commit_limit
        self._commit_timer: Timer | None = None
        self._committing = False

    def wake(self) -> None:
        """Schedules one run of the ready loop, after the other inputs of this event loop iteration."""
        if not self._scheduled:
            self._scheduled = True
            self._timers.call_soon(self.turn)

    def turn(self) -> None:
        self._scheduled = False
        self._guard(self._cycle)

    def tick(self) -> None:
        """Ticks the node's Raft clock and schedules the next tick, one heartbeat interval later.

        The first call starts the clock.
        """
        if not self.ended:
            self._tick_timer = self._timers.call_later(self.node.config.tick_seconds, self.tick)
            self._guard(self.node.tick)
            self._guard(self._on_tick)
            self.wake()

    def stop(self) -> None:
        """Stops the driver and its node: cancels the timers and answers all pending requests."""
        self.ended = True
        for timer in (self._tick_timer, self._compaction_timer, self._commit_timer):
            if timer is not None:
                timer.cancel()
        self.node.stop()

    def leave(self) -> None:
        """Schedules the shutdown of this member, which has been removed from the cluster.

        The member learns of its removal from its own log or, earlier, from a peer.
        """
        if not self._leaving:
            self._leaving = True
            self._timers.call_later(REMOVED_LINGER, partial(self.end, None))

    def end(self, error: Exception | None) -> None:
        """Stops the member and calls `on_end`. `error` is the fatal exception, or None if it was removed."""
        if not self.ended:
            self.broken = error is not None
            self.stop()
            self._on_end(error)

    def _guard(self, work: Callable[[], None]) -> None:
        """Calls `work`, and stops the member on any exception, because its state may be half changed."""
        try:
            work()
        except Exception as error:  # nothing narrower would keep the promise above
            self.end(error)

    # What the network reports.

    def on_message(self, message: Message) -> None:
        if not self.ended:
            self._guard(partial(self.node.step, message))
            self.wake()

    def begin_snapshot(self, message: Message, snapshot: Snapshot) -> SnapshotSink:
        """Returns a sink for a snapshot arriving from the leader. Raft gets `message` once it is complete."""

        def received(store: Store) -> None:
            message.snapshot = replace(snapshot, data=store)
            self.on_message(message)

        return self._disk.receive(snapshot, received)

    def report_unreachable(self, member_id: int) -> None:
        self.node.raft.report_unreachable(member_id)
        self.wake()

    def report_snapshot(self, member_id: int, ok: bool) -> None:
        self.node.raft.report_snapshot(member_id, ok)
        self.wake()

    # The cycle.

    def _cycle(self) -> None:
        node = self.node
        until = node.now() + LONGEST_CYCLE
        while not self.ended and (effects := node.ready()) is not None:
            self._send(effects)
            if effects.write is not None:
                self._disk.write(effects.write, partial(self._written, effects))
            node.apply(until)
            if effects.write is not None:
                break
            self._finish(effects)
            if node.now() > until:
                self.wake()
                break
        if node.applying and not self.ended:
            node.apply(until)
            self.wake()
        node.sync_watches()
        if self._compaction_timer is None and node.compacting:
            self._compaction_timer = self._timers.call_later(self._compaction_pause, self._compact)
        self._commit_when_due()

    def _commit_when_due(self) -> None:
        changed = self.node.machine.backend.changed
        if self.ended or self._committing or not changed:
            return
        if changed >= self._commit_limit:
            self._commit()
        elif self._commit_timer is None:
            self._commit_timer = self._timers.call_later(self._commit_interval, self._commit_in_time)

    def _commit_in_time(self) -> None:
        self._commit_timer = None
        if not self.ended and not self._committing:
            self._guard(self._commit)

    def _commit(self) -> None:
        changes = self.node.take_changes()
        if changes:  # else the next cycle sees to it
            self._committing = True
            self._disk.commit(changes, self._committed)

    def _committed(self) -> None:
        self._committing = False
        self._follow()
        self._commit_when_due()

    def _follow(self) -> None:
        self.node.machine.backend.follow(self._disk.sizes)

    def _send(self, effects: Effects) -> None:
        if effects.messages:
            self.network.send(effects.messages)
        for message, changes in effects.snapshots:
            self._disk.copy(changes, partial(self._copied, message))

    def _copied(self, message: Message, database: DatabaseCopy) -> None:
        self._follow()
        self.network.send_snapshot(message, database)

    def _written(self, effects: Effects) -> None:
        if not self.ended:
            self._guard(partial(self._finish, effects))
            # Not `turn`, of which one may be due: two would each ask for their next, and so would a third.
            self._guard(self._cycle)

    def _finish(self, effects: Effects) -> None:
        node = self.node
        if effects.messages_after_write:
            self.network.send(effects.messages_after_write)
        node.persisted()
        if (due := node.due_snapshot()) is not None:
            self._disk.save_snapshot(*due, partial(self._saved, due[0].index))
        if node.removed:
            self.leave()

    def _saved(self, index: int) -> None:
        self.node.durable_snapshot = max(self.node.durable_snapshot, index)
        self._follow()

    def _compact(self) -> None:
        self._compaction_timer = None
        if not self.ended:
            self._guard(self.node.compact_some)
            self.wake()
