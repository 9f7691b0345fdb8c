"""Infers when leases ended from the key deletions that watchers of the store received.

When a lease ends, all its keys are deleted in one revision that contains nothing else. So if a revision
deletes the keys of one lease, and no client can have done that, the lease was gone by then, even if no
request asked about it.
"""

from __future__ import annotations

from collections.abc import Sequence

from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import RecipeKeys, within
from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.lease.evidence import Evidence, Observation, Touch, words
from gauntlet.checkers.timeline.known import Known
from porcupine.history import Operation


class Ends:
    def __init__(self, known: Known, evidence: Evidence, operations: Sequence[Operation]) -> None:
        self.known = known
        self.evidence = evidence
        # The lock and election services delete keys by themselves.
        self._of_recipes = RecipeKeys(each.call for each in operations)
        answers = [c.answer_of(each) for each in operations if each.is_ok]
        self._taken = {answer.revision for answer in answers if c.effective(answer)}

    def add(self) -> None:
        """Adds an observation to the evidence that a lease was gone, for each revision that deleted only that
        lease's keys and that no client can have caused.
        """
        for revision, changes in self.known.store.changes.items():
            if revision in self._taken or not self.known.tells(revision):
                continue
            before = [self.known.store.get(change.key, revision - 1) for change in changes]
            leases = {kv.lease for kv in before if kv is not None}
            lease = leases.pop() if len(leases) == 1 else None
            if not lease or any(change.kv is not None for change in changes):
                continue
            seen = self.known.shown.first(revision)
            begun = self.known.shown.last_without(revision)
            if seen is None or any(self._deleted(change.key, begun, seen[0]) for change in changes):
                continue
            end = Operation("", c.Expire(lease), begun, seen[0], response=c.RevokeAnswer(revision))
            self.evidence.of(lease).gone.append(Observation(end, begun, seen[0], True))

    def _deleted(self, key: bytes, begun: int, back: int) -> bool:
        """Returns whether a client may have deleted the key between the times `begun` and `back`, by a call
        whose response does not show the revision.
        """

        def fits(touch: Touch) -> bool:
            return touch.revision is None and touch.call <= back and touch.back >= begun

        return (
            key in self._of_recipes
            or any(map(fits, self.evidence.touches.get(key, ())))
            or any(fits(touch) for delete, touch in self.evidence.wide if within(key, delete.key, delete.end))
        )

    def left_behind(self, tally: Tally) -> None:
        """Reports each key that was still in the store at the revision at which its lease ended."""
        store = self.known.store
        for lease in self.evidence.leases.values():
            told: set[bytes] = set()
            for gone in lease.gone:
                answer = gone.operation.response
                if not isinstance(answer, c.RevokeAnswer) or not self.known.tells(answer.revision or 0):
                    continue
                if any(grant.back >= gone.call and grant.call <= gone.back for grant in lease.grants):
                    continue
                revision = answer.revision or 0
                tally.saw("keys_go")
                over = f"Lease {lease.id:x} was gone by {words(gone.operation)}"
                for key in lease.keys - told:
                    kv = store.get(key, revision)
                    if kv is not None and kv.lease == lease.id:
                        told.add(key)
                        text = f"{over}, but its key {key!r} was still there at revision {revision}."
                        tally.accuse("keys_go", Code.KEY_OUTLIVED_LEASE, text, gone.operation)
