"""Checks the terms, revisions and IDs in response headers.

- terms, revisions: neither a member's term nor its revision ever decreases from one response header to a
  later one. But etcd hands the events of a revision to its watchers a moment before the store counts it, so
  events prove only that the member has reached the revision before ("etcd does not ensure linearizability for
  watch operations").
- identity: all responses come from one cluster, and each member keeps its own ID until it is added anew. A
  restore from a snapshot begins another cluster.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterable

from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.environment.effects import NEVER, Effect
from gauntlet.checkers.etcd.calls import Other
from gauntlet.checkers.guarantees import Finding, Tally, seconds
from gauntlet.checkers.run import PROCESS, REBUILD, Header, Run, began_new
from gauntlet.checkers.timeline.restarts import Restarts
from porcupine.history import Operation


class _Highest:
    """Tracks, for each member, the highest reported value of a counter that must not decrease (term or
    revision).

    A member that restarts may lose what it had not synced. Given its first lower header, `synced` returns the
    time before which all that it reported must have survived.
    """

    def __init__(self, run: Run, synced: Callable[[Header], int]) -> None:
        self._environment, self._synced = environment(run), synced
        self._told: dict[object, tuple[list[int], list[tuple[int, Header]]]] = defaultdict(lambda: ([], []))

    def more_before(self, value: int, reached: int, header: Header) -> tuple[int, Header] | None:
        """Detects that a member's term or revision has gone backwards, and records `header` for later calls.

        Returns an earlier (value, header) of the same member that exceeds `value`, the number in `header`, or
        None. Only responses that arrived before this request was sent count. `reached` is the value that
        `header` proves the member to have reached.
        """
        times, told = self._told[header.member_id or header.member]
        if not told or reached > told[-1][0]:
            times.append(header.back)
            told.append((reached, header))
            return None
        if value >= told[-1][0]:
            return None
        place = bisect_left(times, header.call)
        if not place or told[place - 1][0] <= value:
            return None
        if self._environment.restarts(header.member).touches(times[place - 1], header.call):
            place = bisect_left(times, self._synced(header))
            if not place or told[place - 1][0] <= value:
                del times[place:], told[place:]
                return self.more_before(value, reached, header)
        return told[place - 1]


class _Synced:
    """Works out up to what time the revisions that a member reported must survive its restart.

    Raft saves the commit index with the next entry (etcd's `wal.Save`). So a member that acknowledges a write
    keeps the revision that it had shown before that write was sent, as long as it keeps its files.
    """

    def __init__(self, run: Run) -> None:
        self._run = run
        self._restarts = Restarts(run)
        self._rebuilds = [rebuild.call_time_ns for rebuild in rebuilds(run)]

    def before(self, header: Header) -> int:
        writes = self._restarts.writes.get(header.member_id, [])
        place = bisect_left(writes, header.call, key=lambda write: write.back)
        if not place:
            return 0
        sent = writes[place - 1].call
        return sent if self._kept_its_files(header.member, sent, header.back) else 0

    def _kept_its_files(self, member: str, since: int, until: int) -> bool:
        if not self._run.private or any(since <= rebuilt <= until for rebuilt in self._rebuilds):
            return False
        replacing = {Effect.DAMAGE, Effect.MEMBERSHIP, Effect.UNDECLARED}
        return not environment(self._run).windows(replacing, member).touches(since, until)


def judge_progress(run: Run, tally: Tally) -> None:
    """Checks that no member's term or revision decreases in its headers, and that its ID does not change
    early.

    An ID may change only once a member may have been added.
    """
    terms = _Highest(run, lambda _header: 0)  # `responses.raft` bounds the term after a restart
    revisions = _Highest(run, _Synced(run).before)
    statuses = {operation.id: status for operation, _, status in run.answered("Maintenance/Status")}
    for header in run.headers:
        status = statuses.get(header.id)
        term = header.raft_term if status is None else status.get("raftTerm", 0)
        for what, code, highest, value, reached in (
            ("term", Code.TERM_WENT_BACK, terms, term, term),
            (
                "revision",
                Code.REVISION_WENT_BACK,
                revisions,
                header.revision,
                header.revision - header.of_events,
            ),
        ):
            before = highest.more_before(value, reached, header) if value else None
            if before is not None:
                more, by = before
                text = f"{_of(header)} was at {what} {value}, after {_of(by)} had been at {more}"
                _accuse(tally, f"{what}s", code, text, by, header)
    _first_ids_stay(run, tally)
    tally.saw("terms", sum(1 for each in run.headers if each.raft_term) + len(statuses))
    tally.saw("revisions", sum(1 for each in run.headers if each.revision))


def rebuilds(run: Run) -> list[Operation]:
    return [
        each for each in run.objects if (each.tags.get("object"), each.tags.get("key")) == (PROCESS, REBUILD)
    ]


def by_cluster(run: Run) -> list[list[Header]]:
    """Splits the run's response headers into one list per cluster; each restore from a snapshot starts a new
    one.

    A stream stays with the cluster that first responded to it.
    """
    restores = [each.call_time_ns for each in rebuilds(run) if not each.response]
    parts: list[list[Header]] = [[] for _ in range(len(restores) + 1)]
    part_of: dict[tuple[str, int], int] = {}
    for header in run.headers:
        part = part_of.setdefault((header.member, header.call), bisect_left(restores, header.back))
        parts[part].append(header)
    return parts


def _first_ids_stay(run: Run, tally: Tally) -> None:
    """Checks that no member changes its ID before any member may have been added.

    With a new ID, a member would escape comparison with all that it reported under the old one.
    """
    added = _first_addition(run)
    last: dict[str, Header] = {}
    for header in run.headers:
        if not header.member_id or header.back >= added:
            continue
        before = last.get(header.member, header)
        last[header.member] = header
        if before.member_id != header.member_id:
            text = (
                f"{_of(header)} had the id {header.member_id:x}, although no member had been added: "
                f"{_of(before)} had {before.member_id:x}"
            )
            _accuse(tally, "identity", Code.MEMBER_ID_CHANGED, text, before, header)


def _first_addition(run: Run) -> int:
    """Returns the earliest time at which the cluster may have gained a new member, or NEVER."""
    if not began_new(run):
        return 0
    requests = (
        operation.call_time_ns
        for operation in run.history
        if isinstance(operation.call, Other) and operation.call.rpc == "Cluster/MemberAdd"
    )
    faults = (cause.start for cause in environment(run).of({Effect.MEMBERSHIP, Effect.UNDECLARED}))
    restores = (rebuild.call_time_ns for rebuild in rebuilds(run))
    return min([*requests, *faults, *restores], default=NEVER)


def judge_identity(headers: Iterable[Header], direct: bool, tally: Tally) -> None:
    """Checks that all response headers have one cluster ID, and that members' IDs are unique and not reused.

    The latter is checked only with `direct`, which says that it is known which member got each call, unlike
    behind a load balancer. A machine that left the cluster rejoins it with another ID, and never has the old
    one again.
    """
    cluster: Header | None = None
    told = 0
    first: dict[int, Header] = {}  # by the id of a member
    current: dict[str, Header] = {}  # the first answer with the id that a member has now
    for header in headers:
        if header.cluster_id:
            cluster = cluster or header
            told += 1
            if cluster.cluster_id != header.cluster_id:
                text = (
                    f"{_of(cluster)} is of the cluster {cluster.cluster_id:x}, {_of(header)} of the cluster "
                    f"{header.cluster_id:x}"
                )
                _accuse(tally, "identity", Code.TWO_CLUSTER_IDS, text, cluster, header)
        if not (direct and header.member_id):
            continue
        told += 1
        owner = first.setdefault(header.member_id, header)
        if owner.member != header.member:
            text = f"{_of(owner)} and {_of(header)} both had the id {header.member_id:x}"
            _accuse(tally, "identity", Code.TWO_MEMBERS_WITH_ONE_ID, text, owner, header)
            continue
        now = current.setdefault(header.member, header)
        if now.member_id == header.member_id:
            continue
        if owner is not header:
            if now.back >= header.call:
                continue
            text = (
                f"{_of(header)} had the id {header.member_id:x}, which it had given up: {_of(now)} had "
                f"{now.member_id:x}"
            )
            _accuse(tally, "identity", Code.MEMBER_ID_CHANGED, text, owner, now, header)
        current[header.member] = header
    tally.saw("identity", told)


def _of(header: Header) -> str:
    return f"{header.member or 'a member'} at {seconds(header.back)}"


def _accuse(tally: Tally, guarantee: str, label: str, text: str, *headers: Header) -> None:
    """Records a violation whose evidence is the responses or stream messages with these `headers`."""
    at_ns = max(header.back for header in headers)
    tally.fail(Finding(guarantee, label, f"{text}.", (), [header.id for header in headers], at_ns))
