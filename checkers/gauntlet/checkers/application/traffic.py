"""Attributes each recorded call, and each revision of the store, to a process of the application."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterator
from functools import cached_property
from typing import Final

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import deletes, puts
from gauntlet.checkers.model.compare import same_changes
from gauntlet.checkers.run import Process, Run
from gauntlet.checkers.timeline.known import known_store
from porcupine.history import Operation

WRITER: Final = "writer"  # the processes of --writer and --verify, which are not judged
VERIFIER: Final = "verify"


class Traffic:
    """A run's recorded application traffic, attributed to the processes that sent it.

    `calls` has the operations of each process, in the order in which it sent them.
    """

    def __init__(self, run: Run) -> None:
        self.run = run
        self.known = known_store(run)
        self.store = self.known.store
        self.calls: dict[Process, list[Operation]] = defaultdict(list)
        for operation in run.history:
            if (process := self.process(operation.client)) is not None:
                self.calls[process].append(operation)

    def process(self, client: Hashable) -> Process | None:
        """Returns the application process that `client` belongs to.

        Returns None for Gauntlet's own clients and for the commands of --writer and --verify.
        """
        process = self.run.processes.get(client)
        is_a_helper = process is not None and process.name in (WRITER, VERIFIER) and not self.run.scenario
        return None if is_a_helper else process

    def is_unnamed(self, process: Process | None) -> bool:
        """Returns whether `process` is the catch-all under which a pytest test's own etcd clients are
        recorded if they have no name. Those clients cannot be told apart.
        """
        return self.run.scenario is not None and (
            process is None or process.name == self.run.scenario.unnamed
        )

    def seen_ns(self, revision: int) -> int:
        """Returns the time at which any client first saw the store at `revision` or later, or 0 if none
        did.
        """
        seen = self.known.shown.first(revision)
        return 0 if seen is None else seen[0]

    @cached_property
    def authors(self) -> dict[int, list[Operation]]:
        """Maps each revision to the writes that may have created it.

        That is the acknowledged write with that revision, or else all matching writes of unknown outcome. The
        list is empty where a lease may have ended, and for the writes of the Lock and Election services.
        """
        acknowledged = {}
        unanswered: dict[bytes, list[Operation]] = defaultdict(list)
        for operation in self.run.history:
            if operation.is_ok and c.effective(answer := c.answer_of(operation)):
                acknowledged[answer.revision] = [operation]
            elif operation.is_unknown:
                for key in set(self._writable(operation)):
                    unanswered[key].append(operation)
        found = {}
        for revision, changes in self.store.changes.items():
            candidates = [] if self._may_be_expiry(revision) else unanswered.get(changes[0].key, [])
            found[revision] = [
                each for each in acknowledged.get(revision, candidates) if self._explains(each, revision)
            ]
        return found

    def _writable(self, operation: Operation) -> Iterator[bytes]:
        yield from (put.key for put in puts(operation.call))
        for key, end in deletes(operation.call):
            yield from self.store.keys(key, end)

    def _may_be_expiry(self, revision: int) -> bool:
        return all(
            kv is None and (before := self.store.get(key, revision - 1)) is not None and before.lease
            for key, kv in self.store.changes[revision]
        )

    def _explains(self, operation: Operation, revision: int) -> bool:
        if operation.call_time_ns > self.seen_ns(revision):
            return False
        changes = self.store.changes_of(self.known.model, c.call_of(operation), revision - 1)
        return same_changes(changes, self.store.changes[revision])
