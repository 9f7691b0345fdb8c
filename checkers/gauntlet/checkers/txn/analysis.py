"""The analysis shared by list and register histories: which transaction wrote each value, what each read from
others, and explanations of dependency edges.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from gauntlet.checkers.txn.anomalies import LOST_UPDATE, Anomaly
from gauntlet.checkers.txn.graph import Graph
from gauntlet.checkers.txn.records import READ, Key, Txn, Txns, Unsuitable, Value
from gauntlet.checkers.txn.words import full, name, read_text, value_text

KEPT = 10  # anomalies of a name that are kept with their stories; the rest are counted


class Read(NamedTuple):
    """One read in a transaction, reduced to what it saw of other transactions' writes. Elements that the
    transaction had itself appended earlier are removed.
    """

    txn: Txn
    key: Key
    value: Value  # a tuple for lists; None: nothing yet
    position: int  # of the micro-operation
    first: bool  # before any write of the transaction to the key

    @property
    def is_overwritten(self) -> bool:
        """Whether the reading transaction writes the same key after this read."""
        return any(f != READ and key == self.key for f, key, _ in self.txn.micro[self.position :])


@dataclass(slots=True)
class Findings:
    """The transactional anomalies found, by name. Each occurrence is counted once, but only the first few of
    each name are kept with their explanations.
    """

    kept: dict[str, list[Anomaly]] = field(default_factory=dict)
    counts: dict[str, int] = field(default_factory=dict)

    def room(self, name_: str) -> bool:
        """Counts one anomaly of this name, and returns whether it is among the first few, which are kept with
        their explanations.
        """
        self.counts[name_] = self.counts.get(name_, 0) + 1
        return self.counts[name_] <= KEPT

    def add(self, anomaly: Anomaly) -> None:
        if self.room(anomaly.name):
            self.kept.setdefault(anomaly.name, []).append(anomaly)


class Writers:
    """An index of which transaction wrote each value of each key. Raises Unsuitable if a value was written to
    a key twice.
    """

    __slots__ = ("failed", "intermediate", "of", "previous")

    def __init__(self, txns: Txns, f: str) -> None:
        self.of: dict[Key, dict[Value, Txn]] = {}
        self.failed: dict[Key, dict[Value, Txn]] = {}
        self.intermediate: dict[Key, set[Value]] = {}  # its writer wrote the key again
        self.previous: dict[Key, dict[Value, Value]] = {}  # what its writer had written to the key before
        for txn in txns.real:
            last: dict[Key, Value] = {}
            for micro in txn.micro:
                each, key, value = micro
                if each != f:
                    continue
                known = self.of.get(key)
                if known is None:
                    known = self.of[key] = {}
                if value in known:
                    raise Unsuitable(
                        f"{value!r} was written to {key!r} by operation {known[value].operation.id} and by "
                        f"operation {txn.operation.id}; every value of a key must be written once"
                    )
                known[value] = txn
                if key in last:
                    self.intermediate.setdefault(key, set()).add(last[key])
                    self.previous.setdefault(key, {})[value] = last[key]
                last[key] = value
        for txn in txns.failed:
            for each, key, value in txn.micro:
                if each == f and value not in self.of.get(key, ()):
                    self.failed.setdefault(key, {})[value] = txn


class Analysis:
    """The base class for analysing transactions on one kind of key (lists or registers). Subclasses fill
    `findings`, `reads` and the dependency graph.
    """

    def __init__(self, txns: Txns, f: str) -> None:
        self.txns = txns
        self.findings = Findings()
        self.writers = Writers(txns, f)
        self.reads: list[Read] = []

    def add_edges(self, graph: Graph) -> None:
        raise NotImplementedError

    def source(self, key: Key, value: Value) -> Value:
        """Returns the most recently written value in a read's result: the value itself for a register, or the
        last element of a list.
        """
        raise NotImplementedError

    def writer(self, key: Key, value: Value) -> Txn | None:
        """Returns the transaction that wrote the version a read saw. Returns None if the read saw nothing, or
        a value that no transaction or only a failed one wrote.
        """
        known = self.writers.of.get(key)
        return None if known is None else known.get(self.source(key, value))

    def shown_writers(self, read: Read) -> Iterator[Txn]:
        """Yields the transactions whose writes are visible in the read."""
        values = read.value if isinstance(read.value, tuple) else (read.value,)
        return filter(None, map(self.writers.of.get(read.key, {}).get, values))

    def known_order(self) -> Iterator[tuple[Key, Txn, Txn, Txn]]:
        """Yields the orderings of a key's versions that hold at any isolation level, as (key, writer of a
        version, writer of a later version, transaction whose read shows this).

        Lists and registers each have their own implementation.
        """
        raise NotImplementedError

    def explain_ww(self, before: Txn, after: Txn) -> str | None:
        """Returns text that explains a write-write dependency, in which `after` overwrote what `before`
        wrote, or None if there is none.
        """
        raise NotImplementedError

    def explain_rw(self, before: Txn, after: Txn) -> str | None:
        """Returns text that explains a read-write anti-dependency, in which `after` overwrote what `before`
        read, or None if there is none.
        """
        raise NotImplementedError

    def explain_wr(self, before: Txn, after: Txn) -> str | None:
        for read in self.reads_of(after):
            if self.writer(read.key, read.value) is before:
                source = self.source(read.key, read.value)
                return f"{read_text(after, read.key, read.value)}, and {name(before)} wrote {source}"
        return None

    def reads_of(self, txn: Txn) -> Iterator[Read]:
        """Returns the reads of `txn`, from an index that is built on first use."""
        if not hasattr(self, "_by_reader"):
            self._by_reader: dict[int, list[Read]] = {}
            for read in self.reads:
                self._by_reader.setdefault(read.txn.index, []).append(read)
        return iter(self._by_reader.get(txn.index, ()))

    def find_lost_updates(self) -> None:
        """Records a lost update wherever two committed transactions read the same version of a key and both
        then wrote the key. In a serial order, the second would have read the first one's write.
        """
        updates: dict[tuple[Key, int, Value], list[Read]] = {}
        for read in self.reads:
            if read.first and read.is_overwritten:
                length = len(read.value) if isinstance(read.value, tuple) else 0
                case = read.key, length, self.source(read.key, read.value)
                same = updates.setdefault(case, [])
                if not same or same[-1].txn is not read.txn:
                    same.append(read)
        for (key, _, _), same in updates.items():
            if len(same) > 1 and self.findings.room(LOST_UPDATE):
                both = same[:2]
                text = (
                    f"{full(both[0].txn)} and {full(both[1].txn)} both read {key} = "
                    f"{value_text(both[0].value)} and then wrote it: in any serial order the second would "
                    "have seen the write of the first."
                )
                anomaly = Anomaly(LOST_UPDATE, text, [read.txn for read in same])
                self.findings.kept.setdefault(LOST_UPDATE, []).append(anomaly)
