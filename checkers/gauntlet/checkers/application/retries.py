"""Finds writes that took effect without a response, and took effect again when the process retried them.

A harmless retry and a harmful one are the same requests, so these are only notes.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from gauntlet.checkers.application.traffic import Traffic
from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.words import call_words
from gauntlet.checkers.guarantees import Finding
from porcupine.history import Operation

FIX: Final = (
    "That is harmless if the write is idempotent and no other client writes its keys. Usual fix: write in a"
    " transaction that compares the key's mod revision, and read the key after a timeout."
)


def repeated_writes(traffic: Traffic) -> Iterator[Finding]:
    """Yields notes on writes that were retried after an unknown outcome and took effect more than once.

    Only the first is reported for each copy of the service and each set of keys.
    """
    noted = set()
    revisions: dict[int, set[int]] = defaultdict(set)  # by operation: those that it may have made
    for revision, authors in traffic.authors.items():
        for each in authors if traffic.known.tells(revision) else ():
            revisions[each.id].add(revision)
    for process, operations in traffic.calls.items():
        for attempts in _attempts(operations):
            possible = {revision for each in attempts for revision in revisions[each.id]}
            applied = [
                revision
                for revision in sorted(possible)
                if all(traffic.process(each.client) == process for each in traffic.authors[revision])
                and traffic.authors[revision][-1] in attempts
            ]
            keys = {key for revision in applied for key, _ in traffic.store.changes[revision]}
            if len(applied) > 1 and (subject := (process.name, frozenset(keys))) not in noted:
                noted.add(subject)
                brief = (
                    f"{process.name} repeated {call_words(c.call_of(attempts[0]))} after an unknown outcome"
                )
                story = f"{brief}. It took effect at revision {applied[0]} and again at {applied[1]}. {FIX}"
                yield Finding.of(
                    "retries", Code.RETRY_APPLIED_TWICE, story, *attempts, revision=applied[1], brief=brief
                )


def _attempts(operations: list[Operation]) -> Iterator[list[Operation]]:
    """Yields each series of identical writes, from one with an unknown outcome to the first that
    succeeded.
    """
    pending: dict[object, list[Operation]] = {}
    for operation in operations:
        call = operation.call
        if not isinstance(call, (c.Put, c.Delete, c.Txn)):
            continue
        if operation.is_unknown:
            pending.setdefault(call, []).append(operation)
        elif operation.is_ok and call in pending:
            yield [*pending.pop(call), operation]
    yield from (attempts for attempts in pending.values() if len(attempts) > 1)
