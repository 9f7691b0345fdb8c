"""Verifies and builds the evidence for a verdict on transactions.

For a valid verdict, the evidence is an order in which the transactions can be executed one after the other on
an empty store, with every read returning what was recorded. `refusal` verifies it. Transactions of unknown
outcome whose writes were never read are left out. `bound` says what else the order respects: "time" (no
transaction follows one that was called after it had returned), "process" (each client's own order), or
"nothing". Strict serializability needs the first.

For an invalid verdict, the evidence is a few transactions that show the anomaly by themselves (`part_of`).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from gauntlet.checkers.txn.anomalies import STRICT_SERIALIZABLE, Anomaly
from gauntlet.checkers.txn.cycles import find_cycles
from gauntlet.checkers.txn.graph import ALL, PLAIN, WITH_PROCESS
from gauntlet.checkers.txn.readings import read as readings
from gauntlet.checkers.txn.records import (
    APPEND,
    READ,
    WRITE,
    Key,
    Txn,
    Txns,
    Unsuitable,
    Value,
    read_txns,
)
from porcupine.history import Operation

LARGEST: Final = 200  # transactions of a part of the history
NOTHING, BY_PROCESS, BY_TIME = "nothing", "process", "time"
MASKS: Final = {NOTHING: PLAIN, BY_PROCESS: WITH_PROCESS, BY_TIME: ALL}


@dataclass(slots=True)
class Order:
    """A serial order of transactions that explains all reads. `bound` says what else it respects: real time
    ("time"), each client's own order ("process") or "nothing".
    """

    bound: str
    txns: list[Txn]


def needed(model: str) -> str:
    """Returns what a serial order must respect to prove the consistency model: BY_TIME (real time),
    BY_PROCESS (each client's order) or NOTHING.
    """
    if model == STRICT_SERIALIZABLE or (model.startswith("strong-") and "session" not in model):
        return BY_TIME
    return BY_PROCESS if model.startswith("strong-session") else NOTHING


# ---- the judge ----


def refusal(txns: Txns, order: Sequence[Txn], bound: str) -> str | None:
    """Verifies a serial order by replaying its transactions. Returns the reason why it is wrong, or None if
    it explains every response and respects `bound` (real time, client order or nothing).
    """
    placed = {txn.index for txn in order}
    if len(placed) != len(order):
        return "a transaction is placed twice"
    missing = next((txn for txn in txns.real if txn.ok and txn.index not in placed), None)
    if missing is not None:
        return f"transaction {missing.operation.id} is not placed"
    late = (
        _against_time(order) if bound == BY_TIME else _against_clients(order) if bound == BY_PROCESS else None
    )
    return late or _replay(order)


def _against_time(order: Sequence[Txn]) -> str | None:
    earliest: float = float("inf")
    for txn in reversed(order):
        operation = txn.operation
        if operation.call_time_ns > earliest:
            return f"transaction {operation.id} was called after one that is placed behind it had returned"
        if txn.ok and operation.return_time_ns is not None:
            earliest = min(earliest, operation.return_time_ns)
    return None


def _against_clients(order: Sequence[Txn]) -> str | None:
    latest: dict[object, int] = {}
    for txn in order:  # one of unknown outcome may happen late
        called, client = txn.operation.call_time_ns, txn.operation.client
        known = latest.get(client, called)
        if txn.ok and called < known:
            return f"transaction {txn.operation.id} is placed behind a later one of its client"
        latest[client] = max(known, called)
    return None


def _replay(order: Sequence[Txn]) -> str | None:
    lists: dict[Key, list[Value]] = {}
    registers: dict[Key, Value] = {}
    for txn in order:
        for f, key, value in txn.micro:
            if f == APPEND:
                lists.setdefault(key, []).append(value)
            elif f == WRITE:
                registers[key] = value
            elif txn.ok:
                held = tuple(lists[key]) if key in lists else registers.get(key, ())
                if (() if value is None else value) != held:
                    return f"transaction {txn.operation.id} read {key} = {value!r} where it was {held!r}"
    return None


def shows(operations: Sequence[Operation], name: str, which: str) -> bool:
    """Returns whether these operations by themselves show the anomaly `name` in the pass `which` (by values
    or by revisions).
    """
    try:
        reading = readings(read_txns(operations)).get(which)
    except Unsuitable, ValueError:
        return False
    if reading is None:
        return False
    return any(name in each.kept for each in reading.findings) or name in find_cycles(reading.graph).kept


def part_of(anomaly: Anomaly, which: str, txns: Txns) -> list[Txn]:
    """Returns a small set of transactions that shows the anomaly by itself, or an empty list if none is
    found.

    The set has the anomaly's own transactions and, if needed, those with the longest reads of their keys and
    those that wrote what they read.
    """
    own = {txn.operation.id: txn for txn in anomaly.txns}
    keys = {key for txn in own.values() for _, key, _ in txn.micro}
    seen = {pair for txn in own.values() for pair in read_pairs(txn)}
    writers = dict(own)
    longest: dict[Key, tuple[int, Txn]] = {}
    for txn in txns.real:
        for f, key, value in txn.micro:
            if f != READ and (key, value) in seen:
                writers[txn.operation.id] = txn
            elif key in keys and isinstance(value, tuple) and len(value) > longest.get(key, (0, txn))[0]:
                longest[key] = len(value), txn
    readers = {txn.operation.id: txn for _, txn in longest.values()}
    for candidate in (own, own | readers, writers | readers):
        kept = sorted(candidate.values(), key=lambda txn: txn.operation.call_time_ns)
        if len(kept) <= LARGEST and shows([txn.operation for txn in kept], anomaly.name, which):
            return kept
    return []


def read_pairs(txn: Txn) -> Iterator[tuple[Key, Value]]:
    for f, key, value in txn.micro if txn.ok else ():
        if f == READ:
            yield from ((key, each) for each in (value if isinstance(value, tuple) else (value,)))
