"""Works out which member was the leader when, from the leader changes that the harness observed and from the
Raft terms in responses.

A write that is acknowledged in some term was accepted by a majority in that term, after it was sent. So no
leader of a later term had been elected when it was sent.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator
from functools import cached_property
from itertools import pairwise
from typing import Final

from gauntlet.checkers.environment.effects import ANY, NEVER
from gauntlet.checkers.environment.windows import Span, Windows
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.run import Header, Run

NOTICED: Final = 2_000_000_000  # ns for which a new leader may have led before the observer saw it
PROMPT: Final = 1_000_000_000  # ns in which a cluster that makes progress commits a write
ELECTION: Final = "an election"


class Leadership:
    def __init__(self, run: Run) -> None:
        self._run = run
        self.observed = run.leader_changes is not None
        """Whether the run recorded every change of leader."""
        self._commits = sorted(
            (each for each in run.history if each.is_ok and _was_committed(each.call, each.response)),
            key=lambda each: each.call_time_ns,
        )

    @cached_property
    def _shown(self) -> dict[str, list[Header]]:
        """The response headers that have a Raft term, by member, in the order of their arrival."""
        shown = defaultdict(list)
        for header in sorted(self._run.headers, key=lambda header: header.back):
            if header.raft_term:
                shown[header.member].append(header)
        return shown

    @cached_property
    def _writes(self) -> list[Header]:
        """The headers of acknowledged writes, in the order in which those were sent."""
        headers = {header.id: header for header in self._run.headers if header.raft_term}
        return [headers[each.id] for each in self._commits if each.id in headers]

    @cached_property
    def _advances(self) -> dict[tuple[str, int], list[Header]]:
        """The response headers with a higher revision than all that arrived before, by member and cluster
        ID.
        """
        advances: dict[tuple[str, int], list[Header]] = defaultdict(list)
        for member, headers in self._shown.items():
            for header in headers:
                earlier = advances[member, header.cluster_id]
                if not earlier or header.revision > earlier[-1].revision:
                    earlier.append(header)
        return advances

    @cached_property
    def _writes_by_id(self) -> dict[int, Header]:
        return {header.id: header for header in self._writes}

    def applied_by_the_leader(self, operation_id: int) -> int | None:
        """Returns a time by which the leader had applied an acknowledged write, or NEVER if nothing shows it.

        A follower may apply a write, and respond, before the leader does. The leader has caught up once it
        shows a later revision. Returns None if the response had no header with a term.
        """
        write = self._writes_by_id.get(operation_id)
        if write is None:
            return None
        if not self._run.knows_members:
            return NEVER
        applied = write.back
        members = {*self._shown, *(leader for _, leader in self._run.leaders)} - {write.member, ANY}
        for member in members:
            if self.while_leading(member, Span(write.back, write.back)):
                shown = self._advances.get((member, write.cluster_id), [])
                later = bisect_right(shown, write.revision, key=lambda header: header.revision)
                applied = max(applied, shown[later].back if later < len(shown) else NEVER)
        return applied

    def is_current(self, member: str, call: int, back: int) -> bool:
        """Returns whether Raft terms prove that the member followed the cluster's current leader from time
        `call` to time `back`.
        """
        shown = self._shown.get(member, []) if self._run.knows_members else []
        before = bisect_left(shown, call, key=lambda header: header.back)
        after = bisect_left(self._writes, back, key=lambda header: header.call)
        return (
            before > 0
            and after < len(self._writes)
            and _term(shown[before - 1]) == _term(self._writes[after])
        )

    @cached_property
    def elections(self) -> list[Span]:
        """The time spans in which each leader may have taken over, beginning with the first leader that was
        seen.
        """
        seen = [Span(at - NOTICED, at, ELECTION) for at in self._run.leader_changes or ()]
        noticed = Windows(seen)
        unseen = (
            Span(old.call, new.back, ELECTION)
            for old, new in pairwise(self._writes)
            if _term(new) != _term(old) and not noticed.touches(old.call, new.back)
        )
        return [*seen, *unseen]

    @cached_property
    def changes(self) -> Windows:
        """The time spans in which a leader may have been deposed: all elections except the first leader's."""
        return Windows(self.elections[1:] if self._run.leader_changes else self.elections)

    def while_leading(self, member: str, span: Span) -> list[Span]:
        """Returns the parts of the span in which the member may have been the leader. While no leader is
        known, any member may be.
        """
        parts = []
        for (start, leader), (end, _) in pairwise([(-NEVER, ANY), *self._run.leaders, (NEVER, ANY)]):
            start, end = max(span.start, start - NOTICED if leader else start), min(span.end, end)
            if start <= end and (ANY in (member, leader) or member == leader):
                parts.append(Span(start, end, span.cause))
        return parts

    def was_deposed(self, member: str, start: int, end: int) -> bool:
        """Returns whether the member may have led at the start, and have been replaced by the end."""
        return self.changes.touches(start, end) and bool(self.while_leading(member, Span(start, start)))

    def without_progress(self, start: int, end: int) -> Iterator[tuple[int, int]]:
        """Yields the intervals between `start` and `end` in which no promptly acknowledged write shows that
        the cluster could commit.
        """
        first = bisect_left(self._commits, start, key=lambda each: each.call_time_ns)
        for each in self._commits[first:]:
            if (each.return_time_ns or NEVER) - each.call_time_ns <= PROMPT:
                if each.call_time_ns - start > PROMPT:
                    yield start, min(end, each.call_time_ns)
                if (start := each.call_time_ns) >= end:
                    return
        yield start, end


def _term(header: Header) -> tuple[int, int]:
    return header.cluster_id, header.raft_term


def _was_committed(call: object, response: object) -> bool:
    if isinstance(response, (c.PutAnswer, c.GrantAnswer)):
        return True
    return isinstance(call, c.Txn) and isinstance(response, c.TxnAnswer) and c.effective(response)
