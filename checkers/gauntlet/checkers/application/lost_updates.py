"""Finds lost updates: a process read a key, another wrote it, and the first overwrote it unconditionally.

The last writer may be meant to win, so these are only notes.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from gauntlet.checkers.application.traffic import Traffic
from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import puts
from gauntlet.checkers.etcd.words import text
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.run import Process
from porcupine.history import Operation

FIX: Final = (
    "That is harmless if the new value does not depend on the one that was read. Usual fix: write in a"
    " transaction that compares the key's mod revision with that of the read, and start again if it fails."
)

_Lost = tuple[bytes, Operation, Operation, int, Operation]
"""A lost update: the key, the read, another client's write, its revision, and the overwriting write."""


def lost_updates(traffic: Traffic) -> Iterator[Finding]:
    """Yields a note on the first lost update of each copy of the service under test that had any.

    A lost update is an unconditional write of a key that another client changed after the writer read it.
    """
    lost: dict[str, list[_Lost]] = defaultdict(list)
    for process in traffic.calls:
        lost[process.name] += _overwritten(traffic, process)
    for name, found in lost.items():
        for key, read, other, changed, write in found[:1]:
            writer = traffic.process(other.client)
            revisions = _revision(read), changed, _revision(write)
            brief = f"{name} overwrote {text(key)}, which had changed since it read it"
            how_often = f" It did so {len(found):,} times." if len(found) > 1 else ""
            story = (
                f"{name} read {text(key)} at revision {revisions[0]}, {writer.name if writer else 'a client'}"
                f" wrote it at {revisions[1]}, and {name} overwrote that at {revisions[2]} without a"
                f" comparison.{how_often} {FIX}"
            )
            yield Finding.of(
                "updates", Code.UPDATE_LOST, story, read, other, write, revision=revisions[2], brief=brief
            )


def _revision(operation: Operation) -> int:
    return c.answer_of(operation).revision or 0


def _overwritten(traffic: Traffic, process: Process) -> Iterator[_Lost]:
    reads: dict[bytes, Operation] = {}
    for operation in traffic.calls[process]:
        call, response = operation.call, operation.response
        if isinstance(call, c.Range) and isinstance(response, c.RangeAnswer):
            if not (call.end or call.revision):
                reads[call.key] = operation
            continue
        for put in puts(call):
            read = reads.pop(put.key, None)
            if read is None or not (operation.is_ok and c.effective(c.answer_of(operation))):
                continue
            last = traffic.store.changed(put.key, _revision(operation) - 1) or 0
            if last > _revision(read) and not (isinstance(call, c.Txn) and call.compare):
                others = traffic.authors.get(last, ())
                if others and all(traffic.process(each.client) != process for each in others):
                    yield put.key, read, others[-1], last, operation
