"""Checks the responses that list all leases (LeaseLeases) or the keys of one lease (LeaseTimeToLive).

Both come from one member's memory, which may lag. But a member that has shown a revision has applied all that
came before it, unless it has restarted since. If it then lacks a lease, either its list is wrong or the lease
has ended.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Mapping

from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.lease.evidence import Bounds, Observation, words
from gauntlet.checkers.lease.rules import Timeline, accuse_early_end
from gauntlet.checkers.run import Run
from gauntlet.checkers.timeline.known import known_store
from gauntlet.checkers.timeline.restarts import Restarts
from porcupine.history import Operation


class Listings:
    def __init__(self, run: Run, lines: Mapping[int, Timeline], tally: Tally) -> None:
        self.run, self.lines, self.tally = run, lines, tally
        self._member = {each.id: each.member_id for each in run.headers}
        self._cluster = {each.member_id: each.cluster_id for each in run.headers if each.member_id}
        self._revisions: dict[int, list[tuple[int, int]]] = defaultdict(lambda: [(-1, 0)])
        for each in run.headers:
            if each.member_id and each.revision > self._revisions[each.member_id][-1][1]:
                self._revisions[each.member_id].append((each.back, each.revision))

    def judge(self) -> None:
        restarts = Restarts(self.run, Bounds().settle)
        for kind, rule in ((c.Leases, self._leases), (c.TimeToLive, self._keys)):
            for operation, _, answer in self.run.answered(kind):
                if member := self._member.get(operation.id):
                    back = operation.return_time_ns or 0
                    sources = [member] if kind is c.Leases else self._peers(member)
                    causes = (restarts.between(each, operation.call_time_ns, back) for each in sources)
                    if not (excuse := next(filter(None, causes), "")):
                        rule(operation, answer, back)
                    elif kind is c.Leases or getattr(operation.call, "keys", False):
                        self.tally.saw("listed", excuse=excuse)

    def _peers(self, member: int) -> list[int]:
        """Returns the IDs of all members with the same cluster ID as this one, itself included. A restore
        from a backup creates a different cluster.
        """
        return [each for each, cluster in self._cluster.items() if cluster == self._cluster[member]]

    def _reached(self, member: int, before: int) -> int:
        shown = self._revisions[member]
        return shown[bisect_left(shown, (before, 0)) - 1][1]

    def _applied(self, change: Operation, listing: Operation) -> bool:
        """Returns whether the member that served `listing`, a list of leases, had certainly applied `change`,
        a grant or revocation, before that request.
        """
        member, revision = self._member[listing.id], getattr(change.response, "revision", None)
        if not revision or (change.return_time_ns or 0) >= listing.call_time_ns:
            return False
        return self._member.get(change.id) == member or self._reached(member, listing.call_time_ns) > revision

    def _leases(self, listing: Operation, answer: c.LeasesAnswer, back: int) -> None:
        listed = set(answer.ids)
        for number, line in self.lines.items():
            if len(line.grants) != 1 or not self._applied(grant := line.grants[0].operation, listing):
                continue
            self.tally.saw("listed")
            if number in listed:
                for each in line.lease.revokes:
                    if each.call >= line.grants[0].back and self._applied(each.operation, listing):
                        text = (
                            f"Lease {number:x} is listed by {words(listing)} after {words(each.operation)}."
                        )
                        self.tally.accuse("listed", Code.REVOKED_LEASE_LISTED, text, each.operation, listing)
                continue
            revoked = (each for each in line.lease.revokes if each.firm and each.call >= line.grants[0].back)
            if any(each.back < listing.call_time_ns for each in revoked):
                continue  # rightly missing; if a later request finds it, that request is wrong
            found, due = line.found_after(back), line.certainly_alive(listing.call_time_ns, back)
            if due and not (found or line.undisturbed(back)):  # a change of the leader can end a lease
                gone = Observation(listing, listing.call_time_ns, back, True)
                accuse_early_end(line, due, gone, self.tally)
            elif found or due:
                text = f"Lease {number:x} of {words(grant)} was alive, and is missing in {words(listing)}."
                self.tally.accuse("listed", Code.LEASE_NOT_LISTED, text, grant, listing)

    def _keys(self, listing: Operation, answer: c.TimeToLiveAnswer, back: int) -> None:
        """Checks the keys that a time-to-live response lists against the store. The response comes from the
        leader, which may be any member, so the slowest member bounds how stale the list can be.
        """
        known, line = known_store(self.run), self.lines.get(answer.id)
        if not (self.run.alone and line and answer.ttl > 0 and getattr(listing.call, "keys", False)):
            return
        oldest = min(
            self._reached(each, listing.call_time_ns) for each in self._peers(self._member[listing.id])
        )
        newest = known.shown.after(back)
        if not (oldest <= newest and known.tells(oldest) and known.tells(newest)):
            return
        self.tally.saw("listed")
        listed = set(answer.keys or ())
        for key in sorted(line.lease.keys):
            if not known.store.covers(key, b"") or (known.store.changed(key, newest) or 0) > oldest:
                continue
            kv = known.store.get(key, newest)
            if (kv is not None and kv.lease == answer.id) != (key in listed):
                how = "is not attached, and is listed by" if key in listed else "is attached, and missing in"
                text = f"The key {key!r} {how} {words(listing)}."
                self.tally.accuse("listed", Code.WRONG_LEASE_KEYS, text, listing)
