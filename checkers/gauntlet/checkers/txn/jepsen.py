"""Reads Jepsen histories for the transaction, set, counter and queue checks. The parsing rules are in
`porcupine.formats.jepsen`.
"""

from __future__ import annotations

from collections.abc import Iterable

from porcupine.formats import jepsen
from porcupine.history import History
from porcupine.loading import keys_as_tags


def read(lines: Iterable[str], log: bool = False) -> History:
    """Parses the transactions of a Jepsen list-append or register history. The input is EDN, or Jepsen's log
    if `log` is true.
    """
    events = (jepsen.logged if log else jepsen.from_edn)(lines)
    return jepsen.history_of(jepsen.exchanges_of(events), "txn")


def read_objects(lines: Iterable[str], log: bool = False) -> History:
    """Parses a Jepsen history of a set (add, remove, read), a counter (add, read) or a queue (enqueue,
    dequeue, drain). The input is EDN, or Jepsen's log if `log` is true.
    """
    exchanges = jepsen.exchanges_of((jepsen.logged if log else jepsen.from_edn)(lines))
    return History(keys_as_tags(jepsen.keyed_history(exchanges, jepsen.object_call, jepsen.object_end)))
