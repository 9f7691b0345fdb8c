"""Formats transactions and values as short text for messages."""

from __future__ import annotations

from typing import Any

from gauntlet.checkers.txn.records import READ, Key, Micro, Txn
from porcupine.escape import printable
from porcupine.history import Operation
from porcupine.labels import moment

LONGEST = 8


def value_text(value: object) -> str:
    """Formats a value for a message. Of a long list it shows only the end, which has the newest elements."""
    if isinstance(value, tuple):
        if len(value) > LONGEST:
            return printable(f"[... {' '.join(map(str, value[-LONGEST:]))}] ({len(value)} elements)")
        return printable(f"[{' '.join(map(str, value))}]")
    return "nothing" if value is None else printable(str(value))


def micro_text(micro: Micro) -> str:
    f, key, value = micro
    return printable(f"{f} {key} {value_text(value) if f == READ else value}")


def operation_text(operation: Operation) -> str:
    """Formats a transaction's response, or its request if it has none: ``append x 1; r y [1 2]``."""
    call: Any = operation.call
    told: Any = operation.response if operation.is_ok and isinstance(operation.response, tuple) else ()
    micros = next((value for name, value in told if name == "txn"), call[1])
    return "; ".join(map(micro_text, micros))


def name(txn: Txn) -> str:
    return f"T{txn.operation.id}"


def full(txn: Txn) -> str:
    """Describes a transaction with its client, member, times and micro-operations.

    For example: ``T12 (client 3 on m1, 0.100000 s to 0.200000 s: append x 1; r y [])``.
    """
    operation = txn.operation
    member = operation.tags.get("member")
    where = f" on {member}" if member else ""
    if txn.ok and operation.return_time_ns is not None:
        when = f"{moment(operation, operation.call_time_ns)} to {moment(operation, operation.return_time_ns)}"
    else:
        when = f"called at {moment(operation, operation.call_time_ns)}, {operation.outcome.value}"
    micros = "; ".join(map(micro_text, txn.micro))
    return printable(f"{name(txn)} (client {operation.client}{where}, {when}: {micros})")


def read_text(txn: Txn, key: Key, value: object) -> str:
    return printable(f"{name(txn)} read {key} = {value_text(value)}")
