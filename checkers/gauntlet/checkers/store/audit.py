"""Every answer alone, held against what all revisions did.

Who watched the whole store says what each revision changed (`versions`). With that, an etcd keeps its
promises when

1. reads: a read returns exactly what the store held at the revision of its response;
2. writes: an acknowledged write is applied atomically, at a revision of its own;
3. real_time: nobody is answered from a state older than what anybody had been shown before the call, but for
   reads that asked for no more (serializable), and a write takes a revision that nobody had been shown yet;
4. once: each change was asked for by a client, and carried out once, or is the end of a lease; what was
   refused for certain did not happen;
5. refusals: an error about the store's content was true at some moment of the call, and a read of a
   revision that had been compacted is refused.

The order of all writes is then that of their revisions, and every read has its place in it: together 1 to 3
are linearizability of the whole store, found without a search.

Reads and refusals that the history knows too little of are counted, and not judged.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from typing import Any, cast

from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import deletes, lies_below, may_delete, puts, recipe, within
from gauntlet.checkers.etcd.words import gap, operation_words, text
from gauntlet.checkers.guarantees import Finding, Tally, seconds
from gauntlet.checkers.model.compare import Difference, agrees, carry_out, check, sorted_by_piece
from gauntlet.checkers.timeline.compactions import unrecorded
from gauntlet.checkers.timeline.shown import Shown
from gauntlet.checkers.timeline.store import Change, Store, View
from porcupine.history import Operation


def _ever_further(operations: Sequence[Operation]) -> list[tuple[int, int, Operation]]:
    """(time of the answer, revision, operation) of the compactions that went beyond all answered before."""
    answered = [each for each in operations if isinstance(each.response, c.CompactAnswer)]
    found: list[tuple[int, int, Operation]] = []
    for each in sorted(answered, key=lambda each: each.return_time_ns or 0):
        revision = cast(c.Compact, each.call).revision
        if not found or revision > found[-1][1]:
            found.append((each.return_time_ns or 0, revision, each))
    return found


class Answers:
    def __init__(
        self,
        operations: Sequence[Operation],
        store: Store,
        tally: Tally,
        shown: Shown,
        others_compact: bool = False,
        own_prefix: bytes | None = None,
    ) -> None:
        """The last two as in `Run`."""
        self.own_prefix = own_prefix
        self.operations = operations
        self.store = store
        self.tally = tally
        self.unjudged = 0  # answers of revisions that are not known
        self.owners: dict[int, Operation] = {}
        self.unanswered: frozenset[int] = frozenset()  # writes without an answer that the store shows
        self.shown = shown
        self._compactions = [
            (each.call_time_ns, each.call.revision)
            for each in operations
            if isinstance(each.call, c.Compact) and (each.is_ok or each.is_unknown)
        ]
        if store.first > 1:  # somebody may have compacted what was there before
            self._compactions.append((0, store.first))
        if others_compact:
            self._compactions += unrecorded(operations)
        self._compacted = _ever_further(operations)

    def judge(self, outvoted: Iterable[tuple[int, Sequence[Change]]]) -> None:
        """outvoted: revisions, as some watchers were told them and the store has them not."""
        for operation in self.operations:
            if not operation.is_ok:
                continue
            answer: Any = operation.response
            if isinstance(answer, c.Refused):
                self._refusal(operation, answer)
            elif isinstance(operation.call, (c.Range, c.Put, c.Delete, c.Txn)):
                self._answer(operation, operation.call, answer)
        owners = Owners(self)
        owners.parting(outvoted)
        owners.judge()
        self.unanswered = frozenset(each.id for each in owners.taken.values())

    # ---- reads and writes ----

    def _answer(self, operation: Operation, call: c.Request, answer: Any) -> None:
        revision = answer.revision
        if revision is None:
            self.unjudged += 1
            return
        known = self.store.first <= revision <= self.store.last
        if known and covered(self.store, call):
            wrote = self._place(operation, call, answer)
        else:
            self.unjudged += 1
            wrote = isinstance(call, c.Put)
            if known and c.effective(answer):
                self.owners.setdefault(revision, operation)
        if not c.is_serializable(call):
            self._in_time(operation, revision, wrote)
            if isinstance(call, c.Range) and call.revision > 0:
                self._still_kept(operation, call.revision)

    def _still_kept(self, operation: Operation, revision: int) -> None:
        """What is left of a compacted revision may be all of it, by chance. It has to be refused even so."""
        place = bisect_left(self._compacted, operation.call_time_ns, key=lambda each: each[0])
        if place and self._compacted[place - 1][1] > revision:
            _, at, by = self._compacted[place - 1]
            why = f"{_who(operation)} was served after {_who(by)} had compacted the store at {at}"
            self._fail("refusals", Code.READ_OF_COMPACTED_REVISION, why, by, operation)

    def _place(self, operation: Operation, call: c.Request, answer: Any) -> bool:
        """Finds the answer right or wrong; True when the call took its revision for itself.

        A write is carried out on the revision before its own. One that changed nothing, like a read, is
        answered
        from the revision itself; of a txn both may be true.
        """
        revision, guarantee = answer.revision, "reads" if isinstance(call, c.Range) else "writes"
        self.tally.saw(guarantee)
        there = self.store.changes.get(revision, ())
        if _may_write(call, answer) and revision > self.store.first:
            before = View(self.store, revision - 1)
            wrong = check(before, call, answer)
            if before.changes and same(before.changes, there) and not (wrong and self._idle(call, answer)):
                if wrong is not None:
                    self._wrong(guarantee, operation, wrong)
                self._own(operation, revision)
                if len({change.key for change in there}) < len(there):
                    why = f"{_who(operation)} was accepted, although it changes a key more than once"
                    self._fail("writes", Code.TXN_CHANGED_KEY_TWICE, why, operation)
                return True
            if wrong is None and before.changes and _values(before.changes) == _values(there):
                due, got = (changes_words(each, numbers=True) for each in (before.changes, there))
                why = f"{_who(operation)} did this: {got}; it should have been {due}"
                self._fail("writes", Code.WRITE_WRONG_METADATA, why, operation, due=(due, got))
                self._own(operation, revision)
                return True
            if not isinstance(call, c.Txn):
                self._not_there(operation, before, there)
                return True
        view = View(self.store, revision)
        wrong = check(view, call, answer)
        if wrong is not None:
            sizes: Any = operation.tags.get("pieces")
            if sizes and not wrong.code and sorted_by_piece(view, cast(c.Range, call), answer, sizes):
                wrong = wrong._replace(code=Code.RANGE_SORTED_AFTER_LIMIT.id)
            self._wrong(guarantee, operation, wrong)
        elif view.changes:
            self._not_there(operation, view, there)
        return False

    def _idle(self, call: c.Request, answer: Any) -> bool:
        """Is it the answer of a txn that found nothing to change, right after another had done the same?"""
        view = View(self.store, answer.revision)
        right = check(view, call, answer) is None
        return (right or not c.effective(answer)) and not view.changes  # its reads may be wrong even so

    def _not_there(self, operation: Operation, view: View, there: Sequence[Change]) -> None:
        due, got = changes_words(view.changes), changes_words(there)
        revision = getattr(operation.response, "revision", None)
        if revision in self.owners:
            self._own(operation, revision)
            return
        why = f"{_who(operation)} returned at revision {revision}, but that revision did this: {got}"
        self._fail("writes", Code.ACKNOWLEDGED_WRITE_MISSING, why, operation, due=(due, got))

    def _own(self, operation: Operation, revision: int) -> None:
        other = self.owners.setdefault(revision, operation)
        if other is not operation:
            why = f"{_who(other)} and {_who(operation)} were both given revision {revision}"
            self._fail("writes", Code.TWO_WRITES_WITH_ONE_REVISION, why, other, operation)

    def _wrong(self, guarantee: str, operation: Operation, found: Difference) -> None:
        revision = getattr(operation.response, "revision", None)
        why = f"{_who(operation)} returned {found.got}; at revision {revision} it is {found.expected}"
        call: Any = operation.call
        written = self.store.changed(call.key, revision or 0) if isinstance(call, c.Range) else None
        writer = self.owners.get(written or 0)  # of what a read of one key should have shown
        named = (operation,) if writer is None or call.end else (writer, operation)
        self._fail(guarantee, found.label, why, *named, due=(found.expected, found.got), code=found.code)

    # ---- real time ----

    def _in_time(self, operation: Operation, revision: int, wrote: bool) -> None:
        self.tally.saw("real_time")
        known = self.shown.before(operation.call_time_ns)
        if known is None or known[1] < revision:
            return
        at, newest, by = known
        who = by if isinstance(by, str) else _who(by)
        proof = () if isinstance(by, str) else (by,)
        if newest > revision:
            late = f"{gap(operation.call_time_ns - at)} {who} had shown revision {newest}"
            why = f"{_who(operation)} was served from revision {revision}, {late}"
            missed = self._missed(operation, revision, newest)
            since = operation.call_time_ns - (missed[-1].return_time_ns or 0) if missed else 0
            named = (*(missed or proof), operation)
            member = operation.tags.get("member") or "the store"
            brief = "" if proof else f"{member} answered from revision {revision}, {late}"
            self._fail(
                "real_time", Code.STALE_RESPONSE, why, *named, revision=revision, late_ns=since, brief=brief
            )
        elif wrote:
            why = f"{_who(operation)} was given revision {revision}, which {who} had shown before the call"
            self._fail("real_time", Code.REVISION_REUSED, why, *proof, operation, revision=revision)

    def _missed(self, operation: Operation, revision: int, newest: int) -> Sequence[Operation]:
        """The answered write that a read of one key did not show though it was over, behind that of what it
        showed; none where the old answer says the same as a new one, or nobody knows whose the write was."""
        call: Any = operation.call
        if not isinstance(call, c.Range) or call.end or call.revision:
            return ()
        last, shown = (self.store.changed(call.key, each) for each in (newest, revision))
        newer = self.owners.get(last or 0)
        if last == shown or newer is None or (newer.return_time_ns or 0) >= operation.call_time_ns:
            return ()
        older = self.owners.get(shown or 0)
        return (newer,) if older is None else (older, newer)

    def first_shown(self, revision: int) -> int:
        """The time in ns at which anybody was first shown that revision, or a later one."""
        seen = self.shown.first(revision)
        return 0 if seen is None else seen[0]

    # ---- refusals ----

    def _refusal(self, operation: Operation, refused: c.Refused) -> None:
        call: Any = operation.call
        known = self.shown.before(operation.call_time_ns)
        low = known[1] if known is not None else 0
        returned = operation.return_time_ns or operation.call_time_ns
        self.tally.saw("refusals")
        if refused == c.FUTURE_REVISION and isinstance(call, c.Range) and not call.serializable:
            if call.revision <= low:
                why = f"{_who(operation)} was rejected because revision {call.revision} is in the future"
                self._fail("refusals", Code.FALSE_FUTURE_REVISION, why, operation)
        elif refused == c.COMPACTED and isinstance(call, c.Range) and call.revision > 0:
            if not any(at <= returned and revision > call.revision for at, revision in self._compactions):
                why = f"{_who(operation)} found revision {call.revision} compacted; no client requested that"
                self._fail("refusals", Code.FALSE_COMPACTED, why, operation)
        elif refused == c.KEY_NOT_FOUND and isinstance(call, (c.Put, c.Txn)):
            high = self._last(call, self.shown.after(returned))
            watched = self.store.first <= low and high <= self.store.last
            if watched and not any(self._keeps_nothing(call, each) for each in range(low, high + 1)):
                why = f"{_who(operation)} did not find the key, which existed throughout"
                self._fail("refusals", Code.FALSE_KEY_NOT_FOUND, why, operation)

    def _keeps_nothing(self, call: c.Request, revision: int) -> bool:
        """Would it put a key that is not there, and leave its value or lease as it is?"""
        view = View(self.store, revision)
        carry_out(view, call)
        return view.refused

    def _last(self, call: c.Request, high: int) -> int:
        """The last revision that says whether the keys that are to stay as they are were there. What comes
        behind all that is known leaves them alone, where nobody can have taken them away."""
        last = self.store.last
        for put in puts(call):
            if put.ignore_value or put.ignore_lease:
                there = self.store.get(put.key, last) is not None
                if not there or any(_may_take_away(each, put.key) for each in self.operations):
                    return high
        return min(high, last)

    def _fail(
        self,
        guarantee: str,
        label: str,
        why: str,
        *operations: Operation,
        due: tuple[str, str] | None = None,
        revision: int | None = None,
        late_ns: int = 0,
        brief: str = "",
        code: str = "",
    ) -> None:
        at_ns = max((each.return_time_ns or each.call_time_ns for each in operations), default=0)
        ids = [each.id for each in operations]
        self.tally.fail(
            Finding(guarantee, label, f"{why}.", (), ids, at_ns, None, revision, due, late_ns, brief, code),
            *operations,
        )


class Owners:
    """Rule 4: who made each change that no answer speaks of.

    A change may be that of a request without an answer, if it was called before the change was seen and would
    have done just this; each request can have made one. Or a lease ended: then all its keys go at once.
    """

    def __init__(self, answers: Answers) -> None:
        self.answers = answers
        self.taken: Mapping[int, Operation] = {}  # revisions that writes without an answer took
        self.store = answers.store
        self.tally = answers.tally
        self._unanswered = [
            each
            for each in answers.operations
            if isinstance(each.call, (c.Put, c.Delete, c.Txn)) and _untold(each) and c.writes(each.call)
        ]
        # Reports of etcd's robustness tests do not tell which lease a key has.
        self._granted = any(isinstance(each.call, c.Grant) for each in answers.operations)
        self._names = {name for each in answers.operations if (name := recipe(each.call)) is not None}
        self._by_key: dict[bytes, list[Operation]] = defaultdict(list)
        self._wide: list[Operation] = []
        for operation in self._unanswered:
            spans = list(_spans(operation.call))
            if any(end for _, end in spans):
                self._wide.append(operation)
            for key in {key for key, end in spans if not end}:
                self._by_key[key].append(operation)

    def judge(self) -> None:
        open_changes: dict[int, list[Operation]] = {}
        for revision, changes in self.store.changes.items():
            if revision in self.answers.owners or revision <= self.store.first:
                continue
            self.tally.saw("once")
            if not (self._lease_ended(revision, changes) or self._by_a_recipe(changes)):
                open_changes[revision] = self._candidates(revision, changes)
        taken = self.taken = _matched(open_changes)
        for revision, candidates in open_changes.items():
            if revision not in taken and not self._by_others(self.store.changes[revision]):
                changes = self.store.changes[revision]
                doers = self._doers(revision, changes)
                if candidates:  # each has made another revision; one that was refused has made none yet
                    doers = candidates + [
                        each for each in doers if _refused(each) and self._in_time(each, revision)
                    ]
                self._unowned(revision, changes, doers, f"revision {revision}")

    def _candidates(self, revision: int, changes: Sequence[Change]) -> list[Operation]:
        around = [each for key in {change.key for change in changes} for each in self._by_key.get(key, ())]
        found = {id(each): each for each in (*around, *self._wide)}
        return [
            each
            for each in found.values()
            if self._in_time(each, revision) and self._did(each, revision, changes)
        ]

    def _in_time(self, operation: Operation, revision: int) -> bool:
        """Was it called before anybody had been shown the revision?"""
        known = self.answers.shown.before(operation.call_time_ns)
        return known is None or known[1] < revision

    def _did(self, operation: Operation, revision: int, changes: Sequence[Change]) -> bool:
        view = View(self.store, revision - 1)
        carry_out(view, c.call_of(operation))
        return not view.refused and same(view.changes, changes)

    def _lease_ended(self, revision: int, changes: Sequence[Change]) -> bool:
        if any(change.kv is not None for change in changes):
            return False
        before = [self.store.get(change.key, revision - 1) for change in changes]
        leases = {kv.lease for kv in before if kv is not None}
        return len(leases) == 1 and 0 not in leases and (None not in leases or self._granted)

    def _by_others(self, changes: Sequence[Change]) -> bool:
        """Other clients may change any key outside the run's prefix that the run never puts."""
        prefix = self.answers.own_prefix
        return prefix is not None and not any(
            key.startswith(prefix) or key in self._asked[0] for key, _ in changes
        )

    def _by_a_recipe(self, changes: Sequence[Change]) -> bool:
        """The lock and election services write keys below a name on behalf of who asked them."""
        return all(lies_below(change.key, self._names) for change in changes)

    def parting(self, outvoted: Iterable[tuple[int, Sequence[Change]]]) -> None:
        """Members part ways where some carry out what another refused. Few may have watched those."""
        for revision, changes in outvoted:
            doers = self._doers(revision, changes)
            if doers and all(map(_refused, doers)):
                self._unowned(revision, changes, doers, f"according to some watchers, revision {revision}")
                return

    def _unowned(
        self, revision: int, changes: Sequence[Change], doers: Sequence[Operation], name: str
    ) -> None:
        did = f"{name} did this: {changes_words(changes)}"
        refused = list(filter(_refused, doers))
        if refused:
            label, why = (
                Code.REFUSED_WRITE_APPLIED,
                f"{_who(refused[0])} was refused for certain, and {did}",
            )
        elif doers:
            label, why = Code.WRITE_APPLIED_TWICE, f"{_who(doers[0])} was asked once, and again {did}"
        else:
            label, why = Code.UNREQUESTED_WRITE, f"{did}, and no client had requested it"
        operations = refused[:1] or doers[:1] or self._written_before(revision, changes)
        shown = self.answers.first_shown(revision)
        at_ns = max([shown, *(each.return_time_ns or each.call_time_ns for each in operations)])
        ids = [each.id for each in operations]
        self.tally.fail(Finding("once", label, f"{why}.", (), ids, at_ns, None, revision), *operations)

    def _doers(self, revision: int, changes: Sequence[Change]) -> list[Operation]:
        """All that would have done just this, whatever they were answered."""
        return [each for each in self._askers(changes[0]) if self._did(each, revision, changes)]

    def _askers(self, change: Change) -> list[Operation]:
        """All that may have asked for it, whatever they were answered."""
        puts_of, deleting = self._asked
        if change.kv is None:
            return [each for each, span in deleting if within(change.key, *span)]
        values = puts_of.get(change.key, {})
        if change.kv.value is None:
            return [each for some in values.values() for each in some]
        return [*values.get(change.kv.value, ()), *values.get(None, ())]

    @cached_property
    def _asked(
        self,
    ) -> tuple[dict[bytes, dict[bytes | None, list[Operation]]], list[tuple[Operation, tuple[bytes, bytes]]]]:
        """Puts by key and value (None: it stays), and deletes: a broken store has much to look up."""
        puts_of: dict[bytes, dict[bytes | None, list[Operation]]] = defaultdict(lambda: defaultdict(list))
        deleting = []
        for each in self.answers.operations:
            if isinstance(each.call, (c.Put, c.Delete, c.Txn)):
                for put in puts(each.call):
                    puts_of[put.key][None if put.ignore_value else put.value].append(each)
                deleting += [(each, span) for span in deletes(each.call)]
        return puts_of, deleting

    def _written_before(self, revision: int, changes: Sequence[Change]) -> list[Operation]:
        """Who is known to have written these keys last before that revision."""
        before = (self.store.changed(change.key, revision - 1) for change in changes[:3])
        owners = {each: self.answers.owners[each] for each in before if each in self.answers.owners}
        return list(owners.values())


def covered(store: Store, call: Any) -> bool:
    """Do all keys of the call lie in the store's scope?"""
    if isinstance(call, c.Txn):
        return all(covered(store, each) for each in (*call.compare, *call.success, *call.failure))
    return not hasattr(call, "key") or store.covers(call.key, getattr(call, "end", b""))


def _may_take_away(operation: Operation, key: bytes) -> bool:
    """Could it take the key away without anybody being told? By the end of a lease, or without an answer."""
    if isinstance(operation.call, c.Grant) or recipe(operation.call) is not None:
        return True
    return operation.is_unknown and may_delete(operation.call, key)


def _refused(operation: Operation) -> bool:
    """For certain."""
    return isinstance(operation.response, c.Refused) or not (operation.is_ok or operation.is_unknown)


def _untold(operation: Operation) -> bool:
    """May it have taken a revision that no answer tells? Records of a server's log tell that it happened."""
    answer = c.answer_of(operation)
    if isinstance(answer, c.Refused):
        return False
    return operation.is_unknown or (operation.is_ok and answer.revision is None)


def _matched(open_changes: Mapping[int, Sequence[Operation]]) -> dict[int, Operation]:
    """As many changes as can have a request of their own each (augmenting paths)."""
    owner: dict[int, int] = {}  # id of an operation -> revision
    by_id = {id(each): each for candidates in open_changes.values() for each in candidates}

    def place(revision: int, tried: set[int]) -> bool:
        for each in open_changes[revision]:
            if id(each) in tried:
                continue
            tried.add(id(each))
            if id(each) not in owner or place(owner[id(each)], tried):
                owner[id(each)] = revision
                return True
        return False

    for revision in open_changes:
        place(revision, set())
    return {revision: by_id[number] for number, revision in owner.items()}


def _may_write(call: c.Request, answer: Any) -> bool:
    """Could the answer be that of a change?"""
    return answer.deleted != 0 if isinstance(call, c.Delete) else c.writes(call)


def _spans(call: Any) -> Iterable[tuple[bytes, bytes]]:
    """The ranges that the call may write."""
    if isinstance(call, c.Put):
        yield call.key, b""
    elif isinstance(call, c.Delete):
        yield call.key, call.end
    elif isinstance(call, c.Txn):
        for each in (*call.success, *call.failure):
            yield from _spans(each)


def same(one: Sequence[Change], other: Sequence[Change]) -> bool:
    """Equal in everything that both tell."""
    return len(one) == len(other) and all(
        a.key == b.key
        and (a.kv is b.kv is None or (a.kv is not None and b.kv is not None and agrees(a.kv, b.kv)))
        for a, b in zip(one, other, strict=True)
    )


def _values(changes: Sequence[Change]) -> list[tuple[bytes, bytes | None]]:
    return [(each.key, each.kv and each.kv.value) for each in changes]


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
    """Who asked what, where and when."""
    member = operation.tags.get("member")
    where = f" on {member}" if member else ""
    when = seconds(operation.call_time_ns)
    return f"{operation_words(operation)} by client {operation.client}{where} at {when}"
