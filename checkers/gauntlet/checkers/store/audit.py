"""Compares every response with what the model of etcd returns at the revision in the response's header.

With the changes of every revision at hand (`timeline`), an etcd keeps its guarantees when

1. reads: a read returns exactly what the store held at the revision of its response;
2. writes: an acknowledged write is applied atomically, at a revision of its own;
3. real_time: no response comes from a state older than one that was observed before the call, except for
   serializable reads, and a write takes a revision that had not been observed yet;
4. once: each change was requested by a client and applied once, or is the end of a lease; a request that
   failed for certain has no effect;
5. refusals: an error was true at some moment of the call, and an error that was due is returned.

The order of all writes is then that of their revisions, and every read has its place in it. Together 1 to 3
are linearizability of the whole store, found without a search. A response of which the history says too
little is counted, and not judged.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from functools import cached_property, partial
from typing import Any, Final

from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import deletes, puts, within
from gauntlet.checkers.etcd.words import call_words, gap, operation_words, text
from gauntlet.checkers.guarantees import Finding, RecodedFinding, Tally, seconds
from gauntlet.checkers.model.compare import Difference, differences, same_changes, wrong_pairs
from gauntlet.checkers.model.specification import Effect, succeeds
from gauntlet.checkers.model.state import Change
from gauntlet.checkers.run import Run
from gauntlet.checkers.timeline.errors import Due, Errors
from gauntlet.checkers.timeline.known import Known
from gauntlet.checkers.timeline.misreported import TOOK_THE_FIRST_REVISION, Misreport, misreport_of
from gauntlet.checkers.timeline.shown import revision_of_a_recipe
from gauntlet.checkers.timeline.store import covered
from gauntlet.checkers.timeline.writers import Writers, is_indeterminate_write
from gauntlet.checkers.traits import Trait
from porcupine.history import Operation, Outcome

# The others of these calls are served from one member's memory, and are for the check `lease`.
_ORDERED: Final = (*c.REQUESTS, c.Grant, c.Revoke, c.Compact)
_WITHOUT_CAUSE: Final = {
    c.COMPACTED: (Code.FALSE_COMPACTED, "no client had requested a compaction that explains it"),
    c.FUTURE_REVISION: (Code.FALSE_FUTURE_REVISION, "it reads no revision that was still in the future"),
    c.KEY_NOT_FOUND: (Code.FALSE_KEY_NOT_FOUND, "every key that it needs existed throughout"),
}
_MISSING: Final = {
    c.KEY_NOT_FOUND: Code.PUT_IGNORED_MISSING_KEY,
    c.DUPLICATE_KEY: Code.TXN_CHANGED_KEY_TWICE,
    c.LEASE_NOT_FOUND: Code.LEASE_CAME_BACK,
    c.LEASE_EXISTS: Code.LEASE_GRANTED_TWICE,
}
_MISSING_OF_READS: Final = {
    **_MISSING,
    c.COMPACTED: Code.READ_OF_COMPACTED_REVISION,
    c.FUTURE_REVISION: Code.RANGE_OF_FUTURE_REVISION,
}


class Audit:
    """Compares each response of a run with the model at the response's revision, and records violations in a
    tally.

    After `judge`, `unjudged` counts the responses at revisions whose contents are unknown. `applied` lists
    the indeterminate writes that created a revision, with the responses that they would have had.
    `has_doubts` is true if some response is wrong unless such writes explain it.
    """

    def __init__(self, run: Run, known: Known, tally: Tally) -> None:
        self.run, self.known, self.store, self.tally = run, known, known.store, tally
        self.unjudged = 0
        self.has_doubts = False
        self.applied: list[Operation] = []
        self.owners: dict[int, Operation] = {}  # by revision: the acknowledged write that made it

    def judge(self) -> None:
        responded = [op for op in self.run.history if op.is_ok and isinstance(op.call, _ORDERED)]
        for operation in responded:
            if not isinstance(operation.response, c.Refused):
                self._response(operation, operation.call, operation.response)
        for operation in self.run.history:
            # etcd serves these with linearizable requests. Only an observer is told of the past.
            is_observed = isinstance(operation.call, c.Other) and operation.call.rpc == "Election/Observe"
            if (shown := revision_of_a_recipe(operation)) and not is_observed:
                self._in_time(operation, shown, wrote=False)
        writers = Writers(self.run, self.known, self.owners)
        self._unclaimed(writers)
        errors = Errors(self.run, self.known, self._expiries(writers))
        self.tally.saw("refusals", len(responded))
        for operation in responded:
            if isinstance(operation.response, c.Refused):
                self._error(operation, operation.response, errors)
            else:
                for due in errors.due(operation):
                    self._missing(operation, due)
        for revision, write in writers.indeterminate.items():
            self._indeterminate(revision, write, errors)

    def report(self, finding: Finding, *operations: Operation) -> None:
        """Records a finding as a violation if it is proven and not excused.

        If the contents of some revisions were guessed and another guess could explain the finding, it is
        recorded only as a doubt.
        """
        if self.tally.excuses(finding, *operations):
            return
        if self.known.inference.proves(finding, operations):
            self.tally.fail(finding, *operations)
        elif not self._is_left_to_the_next(finding, operations):
            why = f"this depends on writes whose outcome is unknown: {finding.text}"
            self.tally.doubt(finding.guarantee, why)
            self.has_doubts = True

    def _is_left_to_the_next(self, finding: Finding, operations: Sequence[Operation]) -> bool:
        """Returns whether the finding lies past the end of this epoch of a long run, and so is left to the
        next epoch.

        The last revisions before an epoch is cut off are only guessed, while the next epoch knows them.
        """
        later = ((each.return_time_ns or 0) >= self.run.end_ns for each in operations)
        return (finding.revision or 0) > self.run.end_revision or any(later)

    def _fail(
        self, guarantee: str, label: str, why: str, *operations: Operation, certain: bool = False, **more: Any
    ) -> Finding:
        """Builds a finding that `guarantee` was violated, reports it and returns it.

        Where the history leaves a revision's contents open, the check guesses them, and a finding may then
        count only as a doubt. `certain` means that it depends on no revision's contents, so it is a violation
        whatever was guessed.
        """
        kind = RecodedFinding if "former_code" in more else Finding
        finding = kind.of(guarantee, label, f"{why}.", *operations, **more)
        (self.tally.fail if certain else self.report)(finding, *operations)
        return finding

    # ---- reads and writes ----

    def _response(self, operation: Operation, call: Any, response: Any) -> None:
        revision = response.revision
        if not isinstance(call, c.REQUESTS):
            self._of_a_lease(operation, call, response)
            return
        if misreport := misreport_of(operation):
            self._misreported(operation, misreport)
        if revision is None or misreport is TOOK_THE_FIRST_REVISION:
            self.unjudged += 1
            return
        if Trait.INEXACT_CONFLICTS in self.run.traits and self._is_a_conflict(operation, call, response):
            self.tally.saw("reads")
            return
        first = self.known.acknowledged.get(revision, operation)
        if first is not operation and c.effective(response):
            self._one_revision(first, operation, revision)
        inherited = self.run.continued and c.writes(call)  # it may have made the first revision itself
        known = self.store.first + inherited <= revision <= self.store.last
        if known and covered(self.store, call):
            wrote = self._place(operation, call, response)
        else:
            self.unjudged += 1
            wrote = isinstance(call, c.Put)
            if known and c.effective(response):
                self.owners.setdefault(revision, operation)
        if not c.is_serializable(call):
            self._in_time(operation, revision, wrote)

    def _misreported(self, operation: Operation, misreport: Misreport) -> None:
        member, call = operation.tags.get("member") or "the store", c.call_of(operation)
        what = "a txn" if isinstance(call, c.Txn) else call_words(call)
        self._fail(
            "writes" if c.effective(c.answer_of(operation)) else "reads",
            misreport.code,
            f"{_who(operation)} {misreport.clause}",
            operation,
            certain=True,
            brief=f"{what} on {member} {misreport.clause}",
            former_code=misreport.former_code,
        )

    def _is_a_conflict(self, operation: Operation, call: Any, response: Any) -> bool:
        """Returns whether a failed txn is acceptable for a store that may compare and read at different
        revisions (the trait `inexact-conflicts`).

        It is if its comparison was false at some revision during the call, and its reads are right at some
        such revision.
        """
        shown, store = self.known.shown, self.store
        if getattr(response, "succeeded", None) is not False or not covered(store, call):
            return False
        first = max(store.first, shown.reached(operation.call_time_ns))
        during = list(store.distinct(first, min(store.last, shown.after(operation.return_time_ns or 0))))
        reads = c.Txn(success=call.failure)
        effects = (self._apply(reads, revision) for revision in during)
        return any(not succeeds(store.at(revision), call) for revision in during) and any(
            not (changes or differences(reads, expected, response._replace(succeeded=True)))
            for expected, changes in effects
        )

    def _apply(self, call: c.Call, revision: int) -> Effect:
        return self.known.model.apply(self.store.at(revision), call)

    def _place(self, operation: Operation, call: c.Request, response: Any) -> bool:
        """Checks a response against the model at its revision, and returns whether the call created that
        revision.

        A write is applied to the revision before its own. A write that changes nothing is served from the
        revision itself, like a read. A txn may be either.
        """
        revision, guarantee = response.revision, "reads" if isinstance(call, c.Range) else "writes"
        self.tally.saw(guarantee)
        changes = self.store.changes.get(revision, ())
        may_write = response.deleted != 0 if isinstance(call, c.Delete) else c.writes(call)
        if may_write and revision > self.store.first:
            expected, due = self._apply(call, revision - 1)
            wrong = differences(call, expected, response)
            if due and same_changes(due, changes) and not (wrong and self._idle(call, response)):
                self._wrong(guarantee, operation, wrong)
                self._own(operation, revision)
                return True
            if due and not wrong and _values(due) == _values(changes):
                words = changes_words(due, numbers=True), changes_words(changes, numbers=True)
                why = f"{_who(operation)} did this: {words[1]}; it should have been {words[0]}"
                self._fail("writes", Code.WRITE_WRONG_METADATA, why, operation, due=words)
                self._own(operation, revision)
                return True
            if not isinstance(call, c.Txn):
                self._not_applied(operation, due, changes)
                return True
        expected, due = self._apply(call, revision)
        pieces: Any = operation.tags.get("pieces", ())
        if wrong := differences(call, expected, response, pieces):
            self._wrong(guarantee, operation, wrong)
        elif due:
            self._not_applied(operation, due, changes)
        return False

    def _idle(self, call: c.Request, response: Any) -> bool:
        """Returns whether the response fits a txn that found nothing to change, because another request had
        just made the same change.
        """
        expected, due = self._apply(call, response.revision)
        return not due and not (c.effective(response) and differences(call, expected, response))

    def _not_applied(self, operation: Operation, due: Sequence[Change], changes: Sequence[Change]) -> None:
        revision = c.answer_of(operation).revision or 0
        if revision in self.owners:
            self._own(operation, revision)
            return
        words = changes_words(due), changes_words(changes)
        why = f"{_who(operation)} returned at revision {revision}, but that revision did this: {words[1]}"
        self._fail("writes", Code.ACKNOWLEDGED_WRITE_MISSING, why, operation, due=words)

    def _own(self, operation: Operation, revision: int) -> None:
        other = self.owners.setdefault(revision, operation)
        reported = c.effective(c.answer_of(other)) and c.effective(c.answer_of(operation))
        if other is not operation and not reported:
            self._one_revision(other, operation, revision)

    def _one_revision(self, one: Operation, other: Operation, revision: int) -> None:
        why = f"{_who(one)} and {_who(other)} were both given revision {revision}"
        self._fail("writes", Code.TWO_WRITES_WITH_ONE_REVISION, why, one, other, certain=True)

    def _wrong(
        self, guarantee: str, operation: Operation, found: Sequence[Difference], former: str = ""
    ) -> None:
        """Reports a violation for each difference between the operation's response and the model's.

        `former` is the code of a wrong `count` or `more` field that was already reported for the same
        response, if any.
        """
        call, revision, named = operation.call, c.answer_of(operation).revision or 0, [operation]
        if found and isinstance(call, c.Range) and not call.end:
            writer = self.owners.get(self.store.changed(call.key, revision) or 0)
            named[:0] = [writer] if writer else []  # of what the read should have returned
        for code, label, expected, got, evidence in found:
            why = f"{_who(operation)} returned {got}; at revision {revision} it is {expected}"
            more: Any = {"due": (expected, got), "code": code.id, "evidence": evidence}
            if former:
                more["former_code"] = former
            read = call if isinstance(call, c.Range) else None
            if evidence and code is Code.RANGE_WRONG_COUNT:  # which may be inside a txn
                read = evidence.call
            if read is not None:
                member, due = operation.tags.get("member") or "the store", f"at revision {revision} it is"
                more["brief"] = f"for {call_words(read)}, {member} returned {got}; {due} {expected}"
            finding = self._fail(guarantee, label, why, *named, certain=isinstance(call, c.Grant), **more)
            if evidence and finding.has(Code.RANGE_WRONG_COUNT, Code.RANGE_WRONG_MORE):
                self._wrong(guarantee, operation, wrong_pairs(evidence), finding.code)

    # ---- leases ----

    def _of_a_lease(self, operation: Operation, call: Any, response: Any) -> None:
        """Checks the response to a lease grant, a lease revoke or a compaction.

        These go through the Raft log, so the revision in the header must be as recent as a linearizable
        read's.
        """
        if isinstance(call, c.Grant):
            self._wrong("writes", operation, differences(call, self._apply(call, 1).response, response))
        if response.revision:
            self._in_time(operation, response.revision, wrote=False)
            if isinstance(call, c.Revoke):
                self._keys_went(operation, call.id, response.revision)

    def _keys_went(self, end: Operation, lease: int, revision: int) -> None:
        if self.known.is_exact(revision) and (left := self._apply(c.Expire(lease), revision).changes):
            how = "expired" if isinstance(end.call, c.Expire) else f"was ended by {_who(end)}"
            why = f"Lease {lease:x} {how}, but its key {text(left[0].key)} was there at revision {revision}"
            self._fail("writes", Code.KEY_OUTLIVED_LEASE, why, end, certain=True)

    def _expiries(self, writers: Writers) -> list[Operation]:
        """Returns a synthetic operation for each lease expiry, and reports keys that outlived their expired
        lease.

        Each operation lasts from the last moment before the expiry was observed to the first moment after.
        """
        shown, prefix, found = self.known.shown, self.run.own_prefix or b"", []
        for revision, lease in writers.expiries.items():
            ours = all(key.startswith(prefix) for key, _ in self.store.changes[revision])
            observed = shown.first(revision)
            if (
                ours
                and observed
                and self.known.is_exact(revision)
                and revision not in self.known.acknowledged
            ):
                times = shown.last_without(revision), observed[0]
                found.append(Operation("", c.Expire(lease), *times, response=c.RevokeAnswer(revision)))
                self._keys_went(found[-1], lease, revision)
        return found

    # ---- real time ----

    def _in_time(self, operation: Operation, revision: int, wrote: bool) -> None:
        self.tally.saw("real_time")
        observed = self.known.shown.before(operation.call_time_ns)
        if observed is None or observed[1] < revision + (not wrote):
            return
        at, newest, by = observed
        who, proof = (by, ()) if isinstance(by, str) else (_who(by), (by,))
        more: Any = {"revision": revision, "certain": True}
        if newest == revision:
            why = f"{_who(operation)} was given revision {revision}, which {who} had shown before the call"
            self._fail("real_time", Code.REVISION_REUSED, why, *proof, operation, **more)
            return
        late = f"{gap(operation.call_time_ns - at)} {who} had shown revision {newest}"
        if missed := self._missed(operation, revision, newest):
            more["late_ns"] = operation.call_time_ns - (missed[-1].return_time_ns or 0)
        if not proof:
            member = operation.tags.get("member") or "the store"
            more["brief"] = f"{member} answered from revision {revision}, {late}"
        why = f"{_who(operation)} was served from revision {revision}, {late}"
        self._fail("real_time", Code.STALE_RESPONSE, why, *(missed or proof), operation, **more)

    def _missed(self, operation: Operation, revision: int, newest: int) -> Sequence[Operation]:
        """Returns the writes that prove a read of one key stale: the write whose value it returned (if known)
        and the completed write that it missed. Empty if there is no such proof.

        The read was served from `revision`, although the revision `newest` had been seen before its call.
        """
        call = operation.call
        if not isinstance(call, c.Range) or call.end or call.revision:
            return ()
        last, returned = self.store.changed(call.key, newest), self.store.changed(call.key, revision)
        newer = self.owners.get(last or 0)
        if last == returned or newer is None or (newer.return_time_ns or 0) >= operation.call_time_ns:
            return ()
        older = self.owners.get(returned or 0)
        return (newer,) if older is None else (older, newer)

    # ---- errors ----

    def _error(self, operation: Operation, error: c.Refused, errors: Errors) -> None:
        call, called = c.call_of(operation), operation.call_time_ns
        possible = partial(errors.possible, error, call, called, operation.return_time_ns or called)
        if error in c.REFUSALS and not possible(guesses=True):
            code, why = _WITHOUT_CAUSE.get(error, (Code.ERROR_WITHOUT_CAUSE, "that error did not apply"))
            certain = not possible()
            self._fail("refusals", code, f"{_who(operation)}, but {why}", operation, certain=certain)

    def _indeterminate(self, revision: int, write: Operation, errors: Errors) -> None:
        """Records that an indeterminate write created `revision`, and reports the write if it should have
        been rejected with an error.
        """
        observed = self.known.shown.first(revision)
        if observed is None or not self.known.is_exact(revision):
            return

        def served(operation: Operation) -> Operation:
            response = self._apply(c.call_of(operation), revision - 1).response
            return replace(operation, outcome=Outcome.OK, response=response, return_time_ns=observed[0])

        self.applied.append(served(write))
        if due := next(errors.due(self.applied[-1]), None):
            able = filter(is_indeterminate_write, self._able(revision, self.store.changes[revision]))
            if all(next(errors.due(served(other)), None) for other in able):
                self._missing(write, due)

    def _missing(self, operation: Operation, due: Due) -> None:
        codes = _MISSING if isinstance(operation.call, c.Compact) else _MISSING_OF_READS
        why = f"{_who(operation)} was served, but should have failed with {due.error.message!r}"
        proof = [due.shown_by] if due.shown_by else []
        why += "".join(f", after {_who(earlier)}" for earlier in proof)
        more: Any = {"due": (due.error.message, "no error"), "certain": not due.by_keys}
        self._fail("refusals", codes.get(due.error, Code.MISSING_ERROR), why, *proof, operation, **more)

    # ---- changes that no response claims ----

    def _unclaimed(self, writers: Writers) -> None:
        self.tally.saw("once", len(self.store.changes.keys() - self.owners.keys()))
        for revision, changes in self.known.outvoted:  # members diverge if some apply what another refused
            able = self._able(revision, changes)
            if able and all(map(_failed, able)):
                self._unexplained(revision, changes, able, f"according to some watchers, revision {revision}")
                break
        for revision, needed_elsewhere in writers.unexplained.items():
            changes = self.store.changes[revision]
            if self._by_others(changes):
                continue
            able = self._able(revision, changes)
            in_time = [op for op in able if self.known.shown.reached(op.call_time_ns) < revision]
            invalid = (
                (write, error)
                for write in filter(is_indeterminate_write, in_time)
                for error in self.known.model.request_errors(c.call_of(write))
            )
            if applied := next(invalid, None):
                self._missing(applied[0], Due(applied[1], by_keys=not self.known.is_exact(revision)))
            else:
                suspects = needed_elsewhere + list(filter(_failed, in_time)) if needed_elsewhere else able
                self._unexplained(revision, changes, suspects, f"revision {revision}")

    def _unexplained(
        self, revision: int, changes: Sequence[Change], able: Sequence[Operation], name: str
    ) -> None:
        did = f"{name} did this: {changes_words(changes)}"
        if named := list(filter(_failed, able))[:1]:
            code, why = Code.REFUSED_WRITE_APPLIED, f"{_who(named[0])} was refused for certain, and {did}"
        elif named := list(able[:1]):
            code, why = Code.WRITE_APPLIED_TWICE, f"{_who(named[0])} was asked once, and again {did}"
        else:
            code, why = Code.UNREQUESTED_WRITE, f"{did}, and no client had requested it"
            earlier = dict.fromkeys(self.store.changed(key, revision - 1) or 0 for key, _ in changes[:3])
            named = [self.owners[at] for at in earlier if at in self.owners]
        finding = Finding.of("once", code, f"{why}.", *named, revision=revision)
        finding.at_ns = max(finding.at_ns, (self.known.shown.first(revision) or (0,))[0])
        self.report(finding, *named)

    def _by_others(self, changes: Sequence[Change]) -> bool:
        """Returns whether clients outside the run may have made these changes. They may change any key
        outside the run's prefix that the run never puts.
        """
        prefix = self.run.own_prefix
        return prefix is not None and not any(
            key.startswith(prefix) or key in self._puts for key, _ in changes
        )

    def _able(self, revision: int, changes: Sequence[Change]) -> list[Operation]:
        """Returns all requests that would make exactly `changes` if applied as `revision`, whatever their
        recorded outcome.
        """
        key, kv = changes[0]
        if kv is None:
            requests = [operation for operation, span in self._deletes if within(key, *span)]
        else:
            by_value = self._puts.get(key, {})
            values = by_value if kv.value is None else (kv.value, None)
            requests = [operation for value in values for operation in by_value.get(value, ())]
        return [op for op in requests if same_changes(self._apply(c.call_of(op), revision - 1)[1], changes)]

    @cached_property
    def _puts(self) -> dict[bytes, dict[bytes | None, list[Operation]]]:
        """An index of the operations that put keys, by key and then by value (None for `ignore_value`). It
        speeds up the many lookups that a broken store causes.
        """
        found: dict[bytes, dict[bytes | None, list[Operation]]] = defaultdict(lambda: defaultdict(list))
        for operation in self.run.history:
            for put in puts(operation.call):
                found[put.key][None if put.ignore_value else put.value].append(operation)
        return found

    @cached_property
    def _deletes(self) -> list[tuple[Operation, tuple[bytes, bytes]]]:
        return [(operation, span) for operation in self.run.history for span in deletes(operation.call)]


def _failed(operation: Operation) -> bool:
    """Returns whether the operation certainly did not take effect."""
    return isinstance(operation.response, c.Refused) or not (operation.is_ok or operation.is_unknown)


def _values(changes: Sequence[Change]) -> list[tuple[bytes, bytes | None]]:
    return [(key, kv and kv.value) for key, kv in changes]


def changes_words(changes: Sequence[Change], numbers: bool = False) -> str:
    def words(change: Change) -> str:
        if (kv := change.kv) is None:
            return f"delete {text(change.key)}"
        more = f" (create_revision {kv.create_revision}, version {kv.version}, lease {kv.lease})"
        return f"put {text(change.key)} = {text(kv.value)!r}{more if numbers else ''}"

    shown = list(map(words, changes[:3]))
    more = f" and {len(changes) - 3} more" if len(changes) > 3 else ""
    return ", ".join(shown) + more if shown else "nothing"


def _who(operation: Operation) -> str:
    """Describes an operation in words, with its client, member and call time."""
    member = operation.tags.get("member")
    where = f" on {member}" if member else ""
    when = seconds(operation.call_time_ns)
    return f"{operation_words(operation)} by client {operation.client}{where} at {when}"
