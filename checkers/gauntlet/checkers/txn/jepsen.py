"""Jepsen's histories for the checks of this package. `porcupine.formats.jepsen` has the rules."""

from __future__ import annotations

from collections.abc import Iterable

from porcupine.formats import jepsen
from porcupine.history import History
from porcupine.loading import keys_as_tags


def read(lines: Iterable[str], log: bool = False) -> History:
    """The transactions of a list-append or register history. log: it is a log, not EDN."""
    events = (jepsen.logged if log else jepsen.from_edn)(lines)
    return jepsen.history_of(jepsen.exchanges_of(events), "txn")


def read_objects(lines: Iterable[str], log: bool = False) -> History:
    """The operations of a set (add, remove, read), a counter (add, read) or a queue (enqueue, dequeue,
    drain)."""
    exchanges = jepsen.exchanges_of((jepsen.logged if log else jepsen.from_edn)(lines))
    return History(keys_as_tags(jepsen.keyed_history(exchanges, jepsen.object_call, jepsen.object_end)))
