"""Infers the changes of the revisions that no watch event and no write response reports.

Every revision up to the highest one observed was created by some write. A revision that no watcher and no
acknowledged write reports (a gap) was created by a lease's end, or by a write of unknown outcome that was
called before any client had seen the revision. The writer is guessed in this order:

1. A pair that was read with this mod_revision, or sent to a watcher of some keys, identifies its writer.
2. Between two reads of a key, its version shows how often it was written. Where acknowledged writes are too
   few, the others happened in gaps. The key that is read again soonest comes first: earliest deadline first
   misses no deadline that any order could meet (Jackson 1955, for jobs of one unit).
3. Then come writes whose effects no client can have seen, then the rest.

Where other clients write too, any gap that no watcher has passed may be theirs. Where the store skips
revisions, any gap may be empty.

If a response does not fit the result, other choices are tried, within bounds. None of this decides a verdict:
the check judges the result as if watchers had reported it, and what is still wrong then is a finding only if
no other guess can explain it (`Inference.proves`).
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict, deque
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain
from operator import attrgetter, itemgetter
from typing import Any, Final

from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import as_answered, concerned, is_recipe, puts, written_by
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.model.compare import Difference, agrees, differences
from gauntlet.checkers.model.specification import Model, state_errors, written
from gauntlet.checkers.model.state import Change, State
from gauntlet.checkers.timeline.compactions import ANY
from gauntlet.checkers.timeline.observations import Observation, named, observations
from gauntlet.checkers.timeline.possible import Done, Possible, Write, after, anything
from gauntlet.checkers.timeline.shown import Shown
from gauntlet.checkers.timeline.store import Store, covered
from porcupine.history import Operation

NEVER: Final = 1 << 62
STEPS: Final = 20_000  # writes that are tried in some place, and ten more for each operation
TRIES: Final = 500  # for one answer

Candidates = Iterator[tuple[Write, Sequence[Change]]]
_until = attrgetter("until")


_OF_PATHS: Final = (c.COMPACTED, c.FUTURE_REVISION, c.KEY_NOT_FOUND, c.LEASE_NOT_FOUND)
_OTHERS: Final = Write(c.Txn(), 0, NEVER, frozenset())  # any write of another client, or a skip
_CHANGED_TWICE: Final = Difference(Code.TXN_CHANGED_KEY_TWICE, Code.TXN_CHANGED_KEY_TWICE, "", "")


@dataclass(eq=False, slots=True)
class Segment:
    """How many puts and deletes of one key must lie in the unexplained revisions (gaps) after `since`, up to
    `until`. A count is None if it is unknown.
    """

    key: bytes
    since: int
    until: int
    puts: int | None
    deletes: int | None


@dataclass(eq=False, slots=True)
class _Choice:
    gap: int
    write: Write
    others: Candidates


class Inference:
    """Reconstructs the store up to revision `last`, guessing which indeterminate write created each
    unexplained revision (gap).

    `told` has the changes that watchers reported, and `answered` the acknowledged writes, both by revision.
    """

    def __init__(
        self,
        operations: Sequence[Operation],
        store: Store,
        told: Mapping[int, Sequence[Change]],
        answered: Mapping[int, Operation],
        shown: Shown,
        last: int,
        glimpses: Mapping[int, Mapping[bytes, c.KV]],
        model: Model,
        excused: Callable[[Difference, Operation], bool],
        gaps: list[int],
        may_skip: bool,
    ) -> None:
        """Prepares to guess which write created each revision in `gaps`, the sorted revisions that nothing
        reports. The method `run` then fills in `store` up to revision `last`.

        By revision, `told` has the changes that watchers reported, `answered` the acknowledged writes, and
        `glimpses` the pairs that watchers of only some keys received. `shown` says when clients saw which
        revisions. `excused` returns whether a known bug explains a wrong response, so that no guess has to.
        With `may_skip`, a revision that is in none of `told`, `answered` and `gaps` changed nothing.
        """
        self._model, self._excused, self._shown = model, excused, shown
        self.assumed = False  # is the store's beginning itself a guess?
        self.store, self.last = store, last
        self._glimpses = glimpses
        self.told, self.answered = told, answered
        self.gaps, self._may_skip = gaps, may_skip
        self._untold = {*gaps, *answered}.difference(told)
        self.nobodys: list[int] = []  # gaps for which nobody was found
        self._refuted = False  # was every choice tried in vain?
        self._recipes = False
        self._open_to_others: Collection[int] = ()
        self._own = store
        self._names: Sequence[bytes] = ()  # the keys that are looked at, sorted
        self._unwritten: set[int] = set()  # gaps at which a value was read that nobody can have written
        self._contradictions: dict[bytes, set[int]] = {}
        self._asked: dict[int, list[Operation]] = defaultdict(list)  # by the revision that they show
        self._steps = STEPS + 10 * len(operations)
        self._sure = not self.gaps and store.whole and not any(map(_logged, operations))
        if not self._sure:
            self._study(operations, shown)
        self._stops: Sequence[int] = ()  # the revisions to take, if not all
        if may_skip:
            before_writes = (revision - 1 for revision in self._untold)
            self._stops = sorted({*told, *self._untold, *before_writes, *self._asked, last})

    def allow_others(self, gaps: Collection[int], own_prefix: bytes) -> None:
        """Declares that at the revisions `gaps`, other clients may have written keys outside `own_prefix`.
        Call this before `run`.
        """
        self._open_to_others = gaps
        self._own = Store(scope=(own_prefix, own_prefix[:-1] + bytes([own_prefix[-1] + 1])))

    @property
    def guessed(self) -> Iterator[int]:
        """The revisions whose contents depend on a guess.

        These are the unexplained revisions (gaps), and later revisions known only from a write's response if
        that write changed a key that a gap may have changed too. The key's version then depends on the guess.
        """
        first = min(self.gaps, default=NEVER)
        for at in sorted(revision for revision in self._untold if first <= revision <= self.last):
            changed = {change.key for change in self.store.changes.get(at, ())}
            if at not in self.answered or changed & self.keys:
                yield at

    @property
    def chosen(self) -> dict[int, c.Call]:
        """The call that is guessed to have created each unexplained revision, by revision."""
        return {} if self._sure else {choice.gap: choice.write.call for choice in self._choices}

    def explains(self, operations: Sequence[Operation]) -> bool:
        """Returns whether the inferred store is consistent with every response in `operations`. Call this
        after `run`.
        """
        responded = (op for op in operations if op.is_ok and isinstance(op.call, c.REQUESTS))
        placed = (op for op in responded if c.answer_of(op).revision is not None)
        return self._sure or (not (self.nobodys or self._left) and all(map(self._fits, placed)))

    # ---- what is known ----

    def _study(self, operations: Sequence[Operation], shown: Shown) -> None:
        self._recipes = any(is_recipe(each.call) for each in operations)
        calls = [each for each in operations if isinstance(each.call, (c.Range, c.Put, c.Delete, c.Txn))]
        calls = [
            each
            for each in calls
            if each.is_unknown or (each.is_ok and not isinstance(each.response, c.Refused))
        ]
        leased: dict[int, set[bytes]] = defaultdict(set)
        every = [*store_pairs(self.store), *(put for each in calls for put in puts(each.call))]
        for kv in every:
            if kv.lease:
                leased[kv.lease].add(kv.key)
        self.writes = list(_unsure(calls, dict.fromkeys(kv.key for kv in every), shown, self._overlooked))
        self.keys: frozenset[bytes] = frozenset().union(
            *(write.keys for write in self.writes), *leased.values()
        )
        earliest = _earliest_ends(operations, shown)
        self._ends = {
            lease: Write(c.Expire(lease), earliest.get(lease, 0), NEVER, frozenset(keys))
            for lease, keys in leased.items()
        }
        self._may_expire = bool(leased) or not self.store.whole  # a key that was never read may have a lease
        looked_at = set(self.keys)
        if not self.store.whole:
            looked_at.update(key for each in calls for key in named(each))
        self._names = names = sorted(looked_at)
        self._observations: dict[bytes, list[Observation]] = {key: [] for key in names}
        self._done: dict[bytes, list[Done]] = {key: [] for key in names}
        self._by_key: dict[bytes, list[Write]] = {key: [] for key in names}
        for write in self.writes:
            for key in write.keys:
                self._by_key[key].append(write)
        for operation in calls:
            if operation.is_ok and c.answer_of(operation).revision is not None:
                self._look(operation)
        for operation in operations:
            if isinstance(operation.response, c.Refused) and concerned(operation.call, names):
                window = self._window(operation)
                if self.store.first <= window[0] and not c.is_serializable(c.call_of(operation)):
                    self._asked[window[-1]].append(operation)
        for revision, changes in self.told.items():
            for key in {change.key for change in changes} & looked_at:
                self._done[key].append((revision, changes))
        self._revoked = {
            each.response.revision: each.call.id
            for each in operations
            if isinstance(each.call, c.Revoke) and isinstance(each.response, c.RevokeAnswer)
        }
        for key in names:
            self._observations[key].sort(key=attrgetter("revision"))
            self._done[key].sort(key=itemgetter(0))
        self._seen = self._seen_in_gaps()
        self._segments = {key: list(self._cut(key)) for key in names}
        those = chain.from_iterable(self._segments.values())
        self._demands = sorted((each for each in those if each.puts or each.deletes), key=_until)
        self._reserve()
        self._left: set[int] = set()  # id() of answers that do not fit, whatever was tried
        self._used: set[Write] = set()
        self._choices: list[_Choice] = []
        self._plan: deque[tuple[Write, Candidates | None]] = deque()

    def _overlooked(self, operation: Operation) -> bool:
        """Returns whether the operation is a txn that changes a key twice and that a known bug lets the store
        accept.
        """
        due = c.DUPLICATE_KEY in self._model.request_errors(c.call_of(operation))
        return due and self._excused(_CHANGED_TWICE, operation)

    def _window(self, operation: Operation) -> range:
        """Returns the revisions at which the store may have been when it rejected the operation."""
        low = self._shown.reached(operation.call_time_ns)
        return range(low, max(low, self._shown.after(operation.return_time_ns or NEVER)) + 1)

    def _look(self, operation: Operation) -> None:
        call, answer = operation.call, c.answer_of(operation)
        revision = answer.revision or 0
        for key, observation in observations(operation, self._names):
            if observation.revision >= self.store.first:
                self._observations[key].append(observation)
        keys = concerned(call, self._names)
        if self.answered.get(revision) is operation and revision not in self.told:
            for key in keys & written_by(as_answered(call, answer), self._names):
                self._done[key].append((revision, operation))
        if keys:
            at = call.revision if isinstance(call, c.Range) and call.revision > 0 else revision
            self._asked[at].append(operation)

    def _seen_in_gaps(self) -> dict[int, dict[bytes, c.KV]]:
        """Returns clues to what happened at the revisions that no known write accounts for: by revision and
        key, the key-value pairs that reads or watch events show to have been modified or created at it.
        """
        seen: dict[int, dict[bytes, c.KV]] = {gap: {} for gap in self.gaps}
        for key, those in self._observations.items():
            for kv in (observation.kv for observation in those if observation.kv is not None):
                made = kv.create_revision or 0
                if made in seen and made != kv.mod_revision:
                    seen[made].setdefault(key, c.KV(key, None, made, made, 1, None))
                known = seen.get(kv.mod_revision or 0)
                if known is not None and (key not in known or known[key].value is None):
                    known[key] = kv
        for gap in seen.keys() & self._glimpses.keys():
            seen[gap] = {**self._glimpses[gap], **seen[gap]}
        return seen

    def _cut(self, key: bytes) -> Iterator[Segment]:
        """Works out how many puts and deletes of `key` must have happened without being reported, and when.

        It splits the key's history at its reads, and yields each span of revisions with those counts. For
        example, if two reads show versions 3 and 6, and one put is known between them, two more puts must lie
        in that span.
        """
        since, kv = self.store.first, self.store.get(key, self.store.first)
        done = [
            (revision, after(key, None, revision, what) is not None) for revision, what in self._done[key]
        ]
        revisions = [revision for revision, _ in done]
        for at, seen, _ in self._observations[key]:
            between = done[bisect_right(revisions, since) : bisect_right(revisions, at)]
            last, there = between[-1] if between else (since, kv is not None)
            if seen is None and there:
                yield Segment(key, since, at, None, 1)
            elif seen is None:
                yield Segment(key, since, last, None, None)
                yield Segment(key, last, at, 0, 0)
            elif seen.mod_revision is not None:
                if seen.mod_revision > since:
                    yield from self._written(key, since, kv, seen, between)
                yield Segment(key, max(seen.mod_revision, since), at, 0, 0)
            since, kv = at, seen
        yield Segment(key, since, NEVER, None, None)

    def _written(
        self, key: bytes, since: int, kv: c.KV | None, seen: c.KV, between: Sequence[tuple[int, bool]]
    ) -> Iterator[Segment]:
        """Works out how many unreported puts and deletes of `key` it takes to get from one read to the next.
        Yields spans of revisions, each with those counts.

        The key was `kv` (None if absent) at revision `since`, and was later read as `seen`. `between` lists
        its known changes in between, as (revision, whether it was a put).
        """
        mod, made = seen.mod_revision or 0, seen.create_revision
        gone = max((revision for revision, put in between if not put), default=0)
        begun, version = since, 0 if kv is None else kv.version
        if kv is None or gone or (None not in (made, kv.create_revision) and made != kv.create_revision):
            begun, version = (made or gone or since) - 1, 0  # it was made anew
            yield Segment(
                key, since, begun, None, 1 if kv is not None and not since < gone <= begun else None
            )
        puts_known = sum(put for revision, put in between if begun < revision <= mod)
        in_gaps = len({made if (made or 0) > begun else mod, mod} & self._seen.keys())
        missing = None
        if seen.version is not None and version is not None:
            missing = max(0, seen.version - version - puts_known - in_gaps)
        yield Segment(key, begun, mod, missing, None if missing is None else 0)

    def _reserve(self) -> None:
        """Matches indeterminate writes to revisions whose writer is unknown, by value: if a client saw that
        such a revision wrote "x" to a key, an indeterminate write of "x" to that key is set aside for it.

        Of several candidates the one called last is chosen, which leaves the most options for earlier
        revisions.
        """
        writers: dict[tuple[bytes, bytes | None], dict[Write, None]] = defaultdict(dict)
        for write in self.writes:
            for put in puts(write.call):
                writers[put.key, None if put.ignore_value else put.value][write] = None
        self._owner: dict[int, Write] = {}
        self._reserved: set[Write] = set()
        times: dict[tuple[bytes, bytes], int] = defaultdict(int)  # that a value was written in gaps
        for gap, seen in self._seen.items():
            for key, kv in seen.items():
                if kv.value is None:
                    continue
                able = [write for write in writers.get((key, kv.value), ()) if write.may_take(gap)]
                if times[key, kv.value] >= len(able) and (key, None) not in writers:
                    self._unwritten.add(gap)
                times[key, kv.value] += 1
                able = [write for write in able if write not in self._reserved and seen.keys() <= write.keys]
                if able and gap not in self._owner:
                    self._owner[gap] = able[-1]
                    self._reserved.add(able[-1])

    # ---- the guess ----

    def run(self) -> None:
        """Reconstructs the store's contents at every revision. Where a revision's writer is unknown, it
        guesses one, and backtracks if the guess contradicts a response.
        """
        while (wrong := self._forward(self.last)) is not None:
            self._mend(wrong)

    def _forward(self, until: int) -> Operation | int | None:
        """Reconstructs the store's next revisions up to `until`, guessing any unknown writers, and returns
        None.

        Stops early and returns the first operation whose response contradicts the reconstruction, or the
        first revision for which no writer is found.
        """
        store = self.store
        while store.last < until:
            revision = (
                self._stops[bisect_right(self._stops, store.last)] if self._may_skip else store.last + 1
            )
            changes = None if revision in self._untold else self.told.get(revision, ())
            if changes is None:
                operation = self.answered.get(revision)
                changes = self._choose(revision) if operation is None else self._carried_out(operation)
                if changes is None:
                    return revision
            elif any(kv and kv.version is None for _, kv in changes):
                changes = [self._completed(change, revision) for change in changes]
            store.take(revision, changes)
            for asked in self._asked.get(revision, ()):
                if id(asked) not in self._left and not self._fits(asked):
                    return asked
        return None

    def _completed(self, change: Change, revision: int) -> Change:
        """Returns the change with its missing version filled in from the model, where that is certain. Watch
        events in the reports of etcd's robustness tests have no version.
        """
        key, kv = change
        guessed = self.gaps and self.gaps[0] < revision and key in self.keys
        if kv is None or guessed or not self.store.whole:
            return change
        put = written(self.store.get(key, revision - 1), c.Put(key), revision)
        return Change(key, kv._replace(version=kv.version or put.version))

    def _carried_out(self, operation: Operation) -> Sequence[Change]:
        path = as_answered(operation.call, operation.response)
        return self._model.apply(self.store.at(self.store.last), path).changes

    def _fits(self, operation: Operation) -> bool:
        call, response = c.call_of(operation), c.answer_of(operation)
        if isinstance(response, c.Refused):
            window = self._window(operation)
            states = (State(self.store, at, ANY) for at in self.store.distinct(window[0], window[-1]))
            return response not in _OF_PATHS or any(
                response in self._model.errors(state, call) for state in states
            )
        revision = response.revision or 0
        took = self.answered.get(revision) is operation
        state = self.store.at(revision - took)
        if state.revision < self.store.first:
            return True
        expected, changes = self._model.apply(state, call)
        pieces: Any = operation.tags.get("pieces", ())
        return (
            all(self._excused(found, operation) for found in differences(call, expected, response, pieces))
            and c.KEY_NOT_FOUND not in state_errors(state, call)
            and (took or not changes or c.untold(response))
        )

    def _choose(self, gap: int) -> Sequence[Change] | None:
        if self._plan:
            write, others = self._plan.popleft()
            return self._take(gap, write, self._would(write), others or self._candidates(gap))
        if gap in self.nobodys:
            return [Change(key, kv) for key, kv in self._seen[gap].items()]
        candidates = self._candidates(gap)
        for write, changes in candidates:
            return self._take(gap, write, changes, candidates)
        return None

    def _take(
        self, gap: int, write: Write, changes: Sequence[Change], others: Candidates
    ) -> Sequence[Change]:
        self._choices.append(_Choice(gap, write, others))
        self._count(gap, changes, -1)
        if not isinstance(write.call, c.Expire) and write is not _OTHERS:
            self._used.add(write)
        return changes

    def _count(self, gap: int, changes: Sequence[Change], by: int) -> None:
        for key, kv in changes:
            segment = self._segment(key, gap)
            if kv is not None and segment.puts is not None:
                segment.puts += by
            elif kv is None and segment.deletes is not None:
                segment.deletes += by

    def _segment(self, key: bytes, gap: int) -> Segment:
        segments = self._segments[key]
        return segments[bisect_left(segments, gap, key=_until)]

    def _would(self, write: Write) -> Sequence[Change]:
        """Returns the changes that `write` would make if it were applied as the store's next revision."""
        self._steps -= 1
        despite = c.DUPLICATE_KEY if write.overlooked else None
        changes = self.store.changes_of(self._model, write.call, self.store.last, despite)
        return [change for change in changes if change.key in self._segments]

    def _candidates(self, gap: int) -> Candidates:
        """Yields the writes that may have created revision `gap`, each with its changes. The likeliest come
        first, and those reserved for another revision last.
        """
        seen, owner, lease = self._seen[gap], self._owner.get(gap), self._revoked.get(gap)
        first = [] if owner is None else [owner]
        first += [self._ends[lease]] if lease in self._ends else []
        needed = () if seen else self._needed(gap)
        unrecorded = [_OTHERS] if self._may_skip or gap in self._open_to_others else []
        others = chain(needed, unrecorded, self._unseen(gap), self.writes, self._ends.values())
        tried = set()
        for write in chain(first, (each for each in others if each not in self._reserved), self.writes):
            if write in tried or write in self._used or not write.may_take(gap):
                continue
            tried.add(write)
            changes = self._would(write)
            made = {key: kv for key, kv in changes if kv is not None}
            if (changes or write is _OTHERS) and all(
                key in made and agrees(made[key], due) for key, due in seen.items()
            ):
                yield write, changes

    def _needed(self, gap: int) -> Iterator[Write]:
        """Yields likely guesses for what created revision `gap`, whose writer is unknown: the indeterminate
        writes and lease ends that later reads require to have happened. The key that is read soonest comes
        first.
        """
        for place in range(bisect_left(self._demands, gap, key=_until), len(self._demands)):
            segment = self._demands[place]
            if segment.since >= gap or not (segment.puts or segment.deletes):
                continue
            for write in self._by_key[segment.key]:
                if (next(puts(write.call), None) is None) is bool(segment.deletes):
                    yield write
            kv = self.store.get(segment.key, gap - 1)
            if segment.deletes and kv is not None and kv.lease in self._ends:
                yield self._ends[kv.lease]

    def _unseen(self, gap: int) -> Iterator[Write]:
        """Yields the indeterminate writes that could have created revision `gap` without any read noticing,
        as safe guesses for its unknown writer.

        First come those on keys that are never read again, then those on keys that are overwritten before the
        next read.
        """
        free = [(self._segment(key, gap), writes) for key, writes in self._by_key.items() if writes]
        for never_again in (True, False):
            for segment, writes in free:
                if segment.puts is None and segment.deletes != 0 and (segment.until == NEVER) is never_again:
                    yield from writes

    # ---- other choices ----

    def _mend(self, wrong: Operation | int) -> None:
        """Revises the guesses about which indeterminate write created which revision, after they led to a
        dead end.

        `wrong` is an operation whose response contradicts the guesses, or a revision for which no writer is
        left. If backtracking does not resolve it, the guesses are kept and `wrong` is recorded as
        unexplained.
        """
        if isinstance(wrong, int):
            until, keys = wrong, self.keys
        else:
            until, keys = self.store.last, concerned(wrong.call, self._names)
            if any(id(wrong) in self._contradicting(key) for key in keys):
                self._left.add(id(wrong))
                return
        chosen = [choice.write for choice in self._choices]
        found = None
        for those in (keys, self.keys) if self._steps > 0 else ():
            found = self._tried_others(until, those)
            if found:
                return
            while self._choices:
                self._undo()
            self._plan = deque((write, None) for write in chosen)
            self._forward(until)
        unrecorded = self._recipes or self._open_to_others or not self.store.whole
        if found is False and not (self._left or self.nobodys or unrecorded):
            self._refuted = True
        if isinstance(wrong, int):
            self.nobodys.append(wrong)
        else:
            self._left.add(id(wrong))

    def _tried_others(self, until: int, keys: frozenset[bytes]) -> bool | None:
        """Tries other guesses about which indeterminate write created which revision, until the store can be
        reconstructed up to revision `until` without contradicting a response. It starts with guesses that
        affect `keys`.

        Returns True on success, False if all alternatives failed, and None if the search budget ran out
        first.
        """
        for _ in range(TRIES):
            if self._steps < 0:
                return None
            if not self._another(keys):
                return False
            wrong = self._forward(until)
            if wrong is None:
                return True
            keys |= self.keys if isinstance(wrong, int) else concerned(wrong.call, self._names)
        return None

    def _another(self, keys: frozenset[bytes]) -> bool:
        """Takes one backtracking step in the search for which indeterminate write created which revision.

        It undoes guesses back to the latest with an untried alternative that affects one of `keys`, and
        queues that alternative to be tried next. Returns False if there is none.
        """
        while self._choices:
            choice = self._undo()
            for write, _ in choice.others:
                if keys & choice.write.keys or keys & write.keys:
                    self._plan.append((write, choice.others))
                    return True
        return False

    def _undo(self) -> _Choice:
        choice = self._choices.pop()
        self._count(choice.gap, self.store.changes.get(choice.gap, ()), 1)
        self.store.back(choice.gap - 1)
        self._used.discard(choice.write)
        return choice

    # ---- proof ----

    def proves(self, finding: Finding, operations: Sequence[Operation]) -> bool:
        """Returns whether the finding holds regardless of which indeterminate writes took effect, and
        when.
        """
        if self.assumed or self._refuted or self._sure:
            return not self.assumed
        if self._recipes or (
            self._open_to_others and not all(covered(self._own, c.call_of(each)) for each in operations)
        ):
            return False
        keys = {key for each in operations for key in concerned(each.call, self._names)}
        changes = self.store.changes.get(finding.revision or 0, ())
        keys.update(key for key, _ in changes if key in self._observations)
        return (
            finding.revision in self._unwritten
            or (not keys and self.store.whole)
            or any(map(self._contradicting, keys))
            or any(map(self._wrong_elsewhere, operations))
        )

    def certainly_nobodys(self, gap: int) -> bool:
        """Returns whether it is certain that no request created revision `gap`: every guess has been refuted,
        or there are more unexplained revisions up to it than writes that could have created them.
        """
        if self._refuted or self._may_expire or self._recipes or self._open_to_others or self._may_skip:
            return self._refuted
        return bisect_right(self.gaps, gap) > sum(write.first <= gap for write in self.writes)

    def undone(self) -> Iterator[tuple[Operation, bool]]:
        """Yields each write that a server's log shows as executed but whose changes fit no revision, with
        whether that is certain.
        """
        for write in () if self._sure else self.writes:
            if write.logged is None or write in self._used:
                continue
            places = self.store.distinct(
                max(write.first - 1, self.store.first), min(write.last, self.store.last)
            )
            if all(self._model.apply(self.store.at(place), write.call).changes for place in places):
                yield write.logged, not any(write.may_take(gap) for gap in self.gaps)

    def _contradicting(self, key: bytes) -> set[int]:
        """Returns the `id()` of each operation whose response shows `key` in a state that no choice of
        indeterminate writes can explain.
        """
        found = self._contradictions.get(key)
        if found is None:
            begin = {self.store.get(key, self.store.first)} if self.store.whole else anything(key)
            observations, done, writes = self._observations[key], self._done[key], self._by_key[key]
            possible = Possible(key, begin, observations, done, self.gaps, writes, self._may_expire)
            found = self._contradictions[key] = set(map(id, possible.contradictions()))
        return found

    def _wrong_elsewhere(self, operation: Operation) -> bool:
        """Returns whether the operation is a read that shows a wrong pair for a key that no indeterminate
        write can have changed.
        """
        call, answer = operation.call, operation.response
        if not isinstance(call, c.Range) or not isinstance(answer, c.RangeAnswer) or call.keys_only:
            return False
        at = call.revision if call.revision > 0 else answer.revision or 0
        for kv in answer.kvs or ():
            due = self.store.get(kv.key, at)
            if kv.key not in self._observations and (due is None or not agrees(kv, due)):
                return True
        return False


def store_pairs(store: Store) -> list[Any]:
    """Returns all key-value pairs that the store held at its first known revision."""
    return store.range(*store.scope, store.first)


def _logged(operation: Operation) -> bool:
    """Returns whether the operation is a write that is known to have taken effect, but at an unknown
    revision.
    """
    answer = operation.response
    return isinstance(answer, (c.PutAnswer, c.DeleteAnswer, c.TxnAnswer)) and answer.revision is None


def _earliest_ends(operations: Sequence[Operation], shown: Shown) -> dict[int, int]:
    """Returns, by lease ID, the earliest revision at which the lease can have ended.

    A successful revocation shows that the lease lived until that call. IDs that clients chose are omitted,
    because they may be granted again.
    """
    chosen = {operation.call.id for operation in operations if isinstance(operation.call, c.Grant)}
    earliest: dict[int, int] = {}
    for operation in operations:
        call = operation.call
        if isinstance(call, c.Revoke) and isinstance(operation.response, c.RevokeAnswer):
            first = shown.reached(operation.call_time_ns) + 1
            earliest[call.id] = min(first, earliest.get(call.id, NEVER))
    return {lease: first for lease, first in earliest.items() if lease not in chosen}


def _unsure(
    calls: Sequence[Operation],
    names: Mapping[bytes, None],
    shown: Shown,
    overlooked: Callable[[Operation], bool],
) -> Iterator[Write]:
    """Yields the writes that may have taken effect but whose revision no response establishes, in the order
    of their calls, each with the keys and revisions that it may have written.

    `names` are the known keys, and `shown` says when clients saw which revisions. `overlooked` returns
    whether a known bug lets the store accept a txn that it should reject.
    """
    for operation in calls:
        call: Any = operation.call
        if not c.writes(call):
            continue
        logged = operation if operation.is_ok else None
        at = None if logged is None else c.answer_of(logged).revision
        if at is None:
            newest = shown.before(operation.call_time_ns)
            first = 0 if newest is None else newest[1] + 1
            last = NEVER if logged is None else shown.after(logged.return_time_ns or 0)
        elif c.untold(c.answer_of(operation)):
            first = last = at
        else:
            continue
        yield Write(call, first, last, frozenset(written_by(call, names)), logged, overlooked(operation))
