"""Decides an isolation level by its definition: can the versions of each key be ordered so that the
dependencies (`graph`) have no cycle that the level forbids?

"U's version of a key is before V's" gives the edge ww from U to V, and rw from each reader of U's to V.

    the level's weakest anomaly   what must hold
    G0                            ww has no cycle
    G1c                           nor have ww and wr together
    fractured read                and no read is older than a write of a transaction that the reader saw
    lost update                   or: no version is between the one that a transaction read and its own
    G-single                      or: no rw edge closes a cycle
    G-nonadjacent                 no cycle, with rw from begin to commit and all else from commit to begin
    G2-item                       no cycle

The strong levels add the order of each client, or real time, to ww. The first three need no search; snapshot
isolation and serializability are NP-complete (Biswas and Enea, "On the Complexity of Checking Transactional
Consistency", 2019).

The search keeps the transactions in a topological order, which orders all versions. Where that breaks the
rule, it guesses the order of two versions and adds its edges. A cycle refutes the latest guess that it rests
on: that guess and what followed from it are withdrawn, and its opposite follows from the others (Ginsberg,
"Dynamic Backtracking", 1993). A cycle that rests on no guess refutes the level.

Most stores are near to real time even where they do not promise it. So the first guesses, which keep the
search local, are that no transaction began before its call. They are withdrawn last, and have no opposite.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import count, pairwise
from operator import attrgetter
from typing import Final, NamedTuple

from gauntlet.checkers.txn.analysis import Analysis
from gauntlet.checkers.txn.anomalies import (
    FRACTURED_READ,
    G0,
    G1C,
    G2_ITEM,
    G_NONADJACENT,
    G_SINGLE,
    LOST_UPDATE,
    forbidden,
)
from gauntlet.checkers.txn.graph import Graph, add_process, add_time
from gauntlet.checkers.txn.precedence import Path, Precedence
from gauntlet.checkers.txn.proof import BY_TIME, NOTHING, needed
from gauntlet.checkers.txn.records import READ, Key, Txn

INITIAL: Final = -1  # in the place of the transaction that wrote a version
_STRONGEST_FIRST: Final = (G2_ITEM, G_NONADJACENT, G_SINGLE, LOST_UPDATE, FRACTURED_READ, G1C, G0)


class Decision(NamedTuple):
    """The result of deciding whether transactions satisfy an isolation level.

    If they do, `order` is their commit order. If they do not, `refuting` has transactions that show this by
    themselves. If neither is set, the search gave up.
    """

    order: list[Txn] | None = None
    refuting: Sequence[Txn] = ()


def decide(
    txns: Sequence[Txn], analyses: Sequence[Analysis], model: str, gives_up: Callable[[int], bool]
) -> Decision:
    """Searches for a version order under which `txns` satisfy the isolation level `model`.

    `txns` are the transactions that took effect, or some of them, in the order of their calls. Reads of other
    transactions' writes are ignored. `gives_up` is called with the number of steps so far, and stops the
    search by returning True.
    """
    try:
        return Decision(_Search(txns, analyses, model, gives_up).run())
    except _Refuted as refuted:
        return Decision(refuting=[txns[number] for number in sorted(refuted.txns - {INITIAL})])
    except _GaveUp:
        return Decision()


@dataclass(slots=True, eq=False)
class _Before:
    """The fact or guess that transaction `first` wrote an earlier version of `key` than `second`.

    `txns` and `premises` prove it, assuming the `guesses`. For a guess, `follows` lists everything that
    depends on the guess, including itself.
    """

    key: Key = None
    first: int = INITIAL
    second: int = INITIAL
    txns: Sequence[int] = ()
    premises: Sequence[_Before] = ()
    guesses: frozenset[_Before] = frozenset()
    follows: list[_Before] = field(default_factory=list)
    number: int = 0  # of a guess; negative for one about real time
    holds: bool = True


_GIVEN: Final = _Before()  # the label of edges that need no order of versions


class _GaveUp(Exception):
    pass


class _Refuted(Exception):
    def __init__(self, premises: Iterable[_Before], txns: Iterable[int]) -> None:
        self.txns, work = set(txns), list(premises)
        met = set(work)
        while work:
            fact = work.pop()
            self.txns.update((fact.first, fact.second, *fact.txns))
            work += (new := set(fact.premises) - met)
            met |= new


class _Search:
    """A backtracking search for a version order that leaves no cycle that the isolation level forbids.

    In the graph, transaction i commits at node i. If the level distinguishes begin from commit, it begins at
    node `_begin` + i.
    """

    def __init__(
        self, txns: Sequence[Txn], analyses: Sequence[Analysis], model: str, gives_up: Callable[[int], bool]
    ) -> None:
        self._txns, self._gives_up = txns, gives_up
        against = forbidden(model)
        self._rule = next(name for name in _STRONGEST_FIRST if name in against)
        self._has_rw = self._rule in (G2_ITEM, G_NONADJACENT)
        self._begin = len(txns) if self._rule == G_NONADJACENT else 0
        self._calls: list[tuple[int, int]] = []  # the node of that moment, and the transaction
        self._graph = self._in_time(needed(model))
        self._writers: dict[Key, list[int]] = defaultdict(list)
        self._readers: dict[tuple[Key, int], list[int]] = defaultdict(list)
        self._updaters: dict[tuple[Key, int], list[int]] = defaultdict(list)  # who read it and then wrote
        self._facts: dict[tuple[Key, int, int], _Before] = {}
        self._guesses = count(1)
        for number, txn in enumerate(txns):
            for key in dict.fromkeys(key for f, key, _ in txn.micro if f != READ):
                self._writers[key].append(number)
        self._add_known(analyses)

    def _in_time(self, bound: str) -> Precedence[_Before]:
        size, begin = len(self._txns), self._begin
        given, numbered = Graph(size), [Txn(i, txn.operation, ()) for i, txn in enumerate(self._txns)]
        if bound != NOTHING:
            add_process(given, numbered)
        add_time(given, numbered)
        graph = Precedence[_Before](begin + len(given.successors))
        for node, targets in enumerate(given.successors):
            for target in targets:
                if target < size <= node and bound != BY_TIME:
                    self._calls.append((begin + node, target))
                else:
                    graph.before[begin + target].append((node if node < size else begin + node, _GIVEN))
        for number in range(begin):
            graph.before[number].append((begin + number, _GIVEN))
        return graph

    def _add_known(self, analyses: Sequence[Analysis]) -> None:
        numbers: dict[Txn | None, int] = {txn: number for number, txn in enumerate(self._txns)}
        numbers[None] = INITIAL
        known = []
        for reader, txn in enumerate(self._txns):
            reads = [(each, read) for each in analyses for read in each.reads_of(txn)]
            seen = []
            for analysis, read in reads:
                writer = numbers.get(analysis.writer(read.key, read.value), reader)
                if writer != reader and self._rule != G0:
                    seen.append((read.key, writer))
                    self._readers[read.key, writer].append(reader)
                    if writer != INITIAL:
                        self._graph.before[self._begin + reader].append((writer, _GIVEN))
                    if read.first and read.is_overwritten:
                        self._updaters[read.key, writer].append(reader)
            if self._rule == FRACTURED_READ:
                sources = (source for analysis, read in reads for source in analysis.shown_writers(read))
                for source in dict.fromkeys(each for each in sources if each in numbers and each is not txn):
                    written = {key for f, key, _ in source.micro if f != READ}
                    known += [
                        (key, numbers[source], writer, reader) for key, writer in seen if key in written
                    ]
        for analysis in analyses:
            for key, *three in analysis.known_order():
                if all(each in numbers for each in three):
                    first, second, witness = (numbers[each] for each in three)
                    known.append((key, first, second, witness))
        for key, first, second, witness in known:
            if second == INITIAL:
                raise _Refuted((), (first, witness))
            if first != second and (key, first, second) not in self._facts:
                fact = self._facts[key, first, second] = _Before(key, first, second, (witness,))
                for earlier, later in self._edges(key, first, second):
                    self._graph.before[later].append((earlier, fact))

    def _edges(self, key: Key, first: int, second: int) -> list[tuple[int, int]]:
        readers = self._readers.get((key, first), ()) if self._has_rw else ()
        edges = [(self._begin + reader, second) for reader in readers if reader != second]
        return edges if first == INITIAL else [(first, self._begin + second), *edges]

    def _preferred(self) -> list[float]:
        """Returns a preferred time for each graph node, to guide the first topological sort.

        Writes are mostly committed late, and reads served early.
        """
        times = [-1.0] * len(self._graph.place)
        for number, txn in enumerate(self._txns):
            called, returned = txn.operation.call_time_ns, txn.operation.return_time_ns
            times[self._begin + number] = called
            times[number] = returned if txn.writes and txn.ok and returned is not None else called
        return times

    def run(self) -> list[Txn]:
        graph, size = self._graph, len(self._txns)
        if cycle := graph.sort(self._preferred()):
            raise _Refuted(*self._parts(cycle))
        if self._rule not in (FRACTURED_READ, G1C, G0):
            self._guess_real_time()
        keys = dict.fromkeys(self._writers)
        while keys:
            if self._rule == G_SINGLE:  # a path may lead over any key
                keys = dict.fromkeys(self._writers) if self._exclude_read_skews() else {}
                continue
            keys = {key: None for key in keys if key in self._writers and self._repair(key)}
            for node in (node for node in graph.moved if node < size + self._begin):
                keys.update((key, None) for _, key, _ in self._txns[node % size].micro)
            graph.moved.clear()
        return [self._txns[number] for number in sorted(range(size), key=graph.place.__getitem__)]

    # ---- what the present order breaks ----

    def _versions(self, key: Key) -> list[int]:
        self._spend(len(writers := self._writers[key]))
        writers.sort(key=self._graph.place.__getitem__)
        return [INITIAL, *writers]

    def _is_before(self, first: int, second: int) -> bool:
        """Returns whether transaction `first` is not placed after `second` in the current order.

        As in a sort, equal places are possible too.
        """
        return first == INITIAL or self._graph.place[first] <= self._graph.place[second]

    def _repair(self, key: Key) -> bool:
        """Constrains the key's version order where it violates the level. Returns whether it was violated.

        Checking adjacent versions is enough, because the other pairs follow along ww edges.
        """
        place, wrong = self._graph.place, False
        for first, second in pairwise(self._versions(key)):
            if any(place[source] >= place[target] for source, target in self._edges(key, first, second)):
                wrong = True
                if self._is_before(first, second):
                    self._establish(self._guess(key, first, second))
            elif self._rule == LOST_UPDATE:
                for updater in (each for each in self._updaters.get((key, first), ()) if each != second):
                    wrong = True
                    self._exclude([_Before(key, first, second), _Before(key, second, updater)], (), [updater])
        return wrong

    def _exclude_read_skews(self) -> bool:
        graph, place = self._graph, self._graph.place
        present = [_Before(key, *pair) for key in self._writers for pair in pairwise(self._versions(key))]
        previous: dict[int, list[tuple[int, _Before]]] = defaultdict(list)
        for pair in (pair for pair in present if pair.first != INITIAL):
            previous[pair.second].append((pair.first, pair))

        def edges(node: int) -> Iterator[tuple[int, _Before]]:
            yield from graph.before[node]
            yield from previous.get(node, ())

        skews, supposed = [], set(present)
        for pair in present:
            for reader in self._readers.get((pair.key, pair.first), ()):
                self._spend(1)
                late = reader != pair.second and place[reader] >= place[pair.second]
                if late and (path := graph.path(pair.second, reader, edges)):
                    labels, txns = self._parts(path)
                    pairs = [pair, *(each for each in labels if each in supposed)]
                    skews.append((pairs, [each for each in labels if each not in supposed], [reader, *txns]))
        for skew in skews:
            self._exclude(*skew)
        return bool(skews)

    # ---- guesses and their consequences ----

    def _exclude(self, pairs: Sequence[_Before], facts: Collection[_Before], txns: Sequence[int]) -> None:
        """Resolves a conflict in the search for an order of each key's writes that satisfies the isolation
        level.

        Each of `pairs` says that one write precedes another, and given `facts` and the transactions `txns`,
        they cannot all hold. Reverses one undecided pair, or retracts a guess if all pairs are already
        decided.
        """
        if not all(self._is_before(each.first, each.second) for each in pairs):
            return
        premises, undecided = list(facts), []
        for pair in (pair for pair in pairs if pair.first != INITIAL):
            if (fact := self._facts.get((pair.key, pair.first, pair.second))) and fact.holds:
                premises.append(fact)
            else:
                undecided.append(pair)
        if not all(each.holds for each in premises):
            return
        if not undecided:
            self._establish(*self._retract(premises, txns))
        elif len(undecided) == 1:
            self._establish(self._opposite(undecided[0], premises, txns))
        else:
            self._establish(self._guess(undecided[0].key, undecided[0].second, undecided[0].first))

    def _guess_real_time(self) -> None:
        size = len(self._txns)
        for moment, number in self._calls:
            self._spend(1)
            offset = 2 * size if self._txns[number].writes else size
            fact = _Before(number=number - offset)
            fact.guesses, fact.follows = frozenset([fact]), [fact]
            self._graph.add(moment, self._begin + number, fact)

    def _guess(self, key: Key, first: int, second: int) -> _Before:
        fact = _Before(key, first, second)
        if first != INITIAL:
            fact.number, fact.guesses, fact.follows = next(self._guesses), frozenset([fact]), [fact]
        return fact

    def _establish(self, *facts: _Before) -> None:
        pending = list(facts)
        while pending:
            self._spend(1)
            fact = pending[-1]
            edges = self._edges(fact.key, fact.first, fact.second) if fact.holds else ()
            if cycle := next(filter(None, (self._graph.add(*edge, fact) for edge in edges)), None):
                pending += self._retract(*self._parts(cycle))
            elif pending.pop().holds:
                self._facts[fact.key, fact.first, fact.second] = fact

    def _retract(self, premises: Sequence[_Before], txns: Sequence[int]) -> list[_Before]:
        """Backtracks in the search for an order of writes: withdraws the latest guess behind the
        contradictory `premises`.

        Returns a list with the guess's opposite, which `txns` help to prove, or [] if the guess was that a
        transaction began after its call. Raises `_Refuted` if the premises depend on no guess, so that no
        valid order exists.
        """
        latest = max(
            (guess for each in premises for guess in each.guesses), key=attrgetter("number"), default=None
        )
        if latest is None:
            raise _Refuted(premises, txns)
        for fact in latest.follows:
            fact.holds = False
        return [self._opposite(latest, premises, txns)] if latest.number > 0 else []

    def _opposite(self, pair: _Before, premises: Sequence[_Before], txns: Sequence[int]) -> _Before:
        guesses = frozenset(guess for each in premises for guess in each.guesses if guess is not pair)
        fact = _Before(pair.key, pair.second, pair.first, txns, premises, guesses)
        for guess in guesses:
            guess.follows.append(fact)
        self._spend(10 * len(guesses) + len(txns))  # they take memory
        return fact

    def _parts(self, path: Path[_Before]) -> tuple[list[_Before], list[int]]:
        size = len(self._txns)
        txns = [node % size for node, _ in path if node < size + self._begin]
        return [label for _, label in path if label is not _GIVEN], txns

    def _spend(self, steps: int) -> None:
        self._graph.steps += steps
        if self._gives_up(self._graph.steps):
            raise _GaveUp
