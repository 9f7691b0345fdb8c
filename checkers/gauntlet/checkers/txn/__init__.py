"""Finds transactional anomalies in list-append and register histories, and explains each with a short
dependency cycle.
"""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import TYPE_CHECKING, Any

from gauntlet.checkers.txn.anomalies import MODELS, STRICT_SERIALIZABLE, forbidden, refuted
from gauntlet.checkers.txn.jepsen import read as read_jepsen
from gauntlet.checkers.txn.jepsen import read_objects as read_jepsen_objects

if TYPE_CHECKING:
    from gauntlet.checkers.txn.checking import check_transactions

__all__ = [
    "MODELS",
    "STRICT_SERIALIZABLE",
    "check_transactions",
    "forbidden",
    "read_jepsen",
    "read_jepsen_objects",
    "refuted",
]


def __getattr__(name: str) -> Callable[..., Any]:
    """Imports `check_transactions` lazily, because most importers only need to describe a transaction and not
    to run the check.
    """
    if name != "check_transactions":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    check: Callable[..., Any] = import_module(f"{__name__}.checking").check_transactions
    return check
