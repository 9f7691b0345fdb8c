"""The txns that change a key twice and that etcd accepts: etcd#22395 and etcd#16380."""

from __future__ import annotations

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.model.requests import Collision


def open_ended(collision: Collision) -> bool:
    """etcd takes a delete from a key on for an empty range."""
    return isinstance(collision.write, c.Delete) and collision.write.end == c.FROM_KEY


def in_a_later_txn(collision: Collision) -> bool:
    """etcd holds the puts of a nested txn only against the deletes that it has seen so far."""
    nested = isinstance(collision.putting, c.Txn) and isinstance(collision.other, c.Txn)
    return nested and collision.put_first and isinstance(collision.write, c.Delete)


def overlooked(collision: Collision) -> bool:
    return open_ended(collision) or in_a_later_txn(collision)
