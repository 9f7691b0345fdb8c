"""Jepsen's bank: transfers move money between accounts, so every read of all accounts has the same total.

Calls: ``("transfer", details)``, and ``("read",)`` answered by (account, balance) pairs. This invariant holds
under snapshot isolation. Reads may be stale, and the transfers are not replayed.
"""

from __future__ import annotations

import math
from fractions import Fraction
from numbers import Real
from typing import Any

from porcupine.history import Operation
from porcupine.model import Model, Rejected


class Bank(Model[int]):
    """A model of Jepsen's bank test. Its state is the total of all balances, which never changes."""

    name = "bank"
    about = "Accounts whose balances always add up to the same total, and are never negative."

    def __init__(self, total: int = 100, allow_negative: bool = False) -> None:
        self.total = total
        self.allow_negative = allow_negative

    def init(self) -> int:
        return self.total

    def step(self, state: int, operation: Operation) -> int | Rejected:
        match operation.call:
            case ("read",) if operation.is_ok:
                balances: Any = operation.response
                for account, balance in balances:
                    if not isinstance(balance, Real):
                        return Rejected(f"account {account!r} has no balance", "a number", balance)
                    if balance < 0 and not self.allow_negative:
                        return Rejected(f"account {account!r} is overdrawn", "at least 0", balance)
                total = total_of(operation)
                return state if total == state else Rejected("the total is wrong", state, total)
            case ("read",) | ("transfer", *_):
                return state
        raise ValueError(f"not an operation of a bank: {operation.call!r}")

    def is_read(self, operation: Operation) -> bool:
        return True

    def describe(self, operation: Operation) -> str:
        if operation.call == ("read",) and operation.is_ok:
            return f"read() -> a total of {total_of(operation)}"
        return super().describe(operation)


def total_of(read: Operation) -> Any:
    """The sum of the balances that a successful read returned."""
    balances: Any = read.response
    amounts: list[Any] = [balance for _, balance in balances if isinstance(balance, Real)]
    total = sum(amounts)
    if isinstance(total, float) and math.isfinite(total):  # as decimals, so that 0.1 + 0.2 is 0.3
        return float(sum(Fraction(str(each)) if isinstance(each, float) else each for each in amounts))
    return total
