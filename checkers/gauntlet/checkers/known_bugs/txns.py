"""Recognizes the txns that change a key twice but that etcd wrongly accepts (etcd#22395 and etcd#16380)."""

from __future__ import annotations

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.model.requests import Collision


def open_ended(collision: Collision) -> bool:
    """Returns whether the colliding write deletes all keys from some key on. etcd's check for duplicate keys
    in a txn mistakes such a delete for an empty range.
    """
    return isinstance(collision.write, c.Delete) and collision.write.end == c.FROM_KEY


def in_a_later_txn(collision: Collision) -> bool:
    """Returns whether a put in one nested txn collides with a delete in a later one. etcd misses that,
    because it checks a nested txn's puts only against the deletes that it has seen so far.
    """
    nested = isinstance(collision.putting, c.Txn) and isinstance(collision.other, c.Txn)
    return nested and collision.put_first and isinstance(collision.write, c.Delete)


def overlooked(collision: Collision) -> bool:
    return open_ended(collision) or in_a_later_txn(collision)
