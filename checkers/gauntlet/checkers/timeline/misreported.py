"""Writes whose response has another revision than their event. That is one mistake, and it is named once.

Left as they are, each would also look like a lost write, a write applied twice, and two with one revision.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from dataclasses import replace
from typing import Final

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import puts
from gauntlet.checkers.etcd.watches import order
from gauntlet.checkers.run import Run
from porcupine.history import Operation

REPORTED: Final = "reported_revision"  # the tag of such a write


def correct_revisions(run: Run) -> None:
    """Gives them the revision of their event. Only for a put that no other request has."""
    revisions: dict[tuple[bytes, bytes], set[int]] = defaultdict(set)
    for event in (event for watcher in run.watches for each in watcher.deliveries for event in each.events):
        if event.value is not None:
            revisions[order(event.key), order(event.value)].add(event.mod_revision)
    requests = Counter((put.key, put.value) for each in run.history for put in puts(each.call))

    def corrected(operation: Operation) -> Operation:
        response, written = operation.response, [(put.key, put.value) for put in puts(operation.call)]
        if len(written) != 1 or requests[written[0]] > 1 or len(seen := revisions[written[0]]) != 1:
            return operation
        if not isinstance(response, (c.PutAnswer, c.TxnAnswer)) or response.revision in (
            None,
            real := min(seen),
        ):
            return operation
        if isinstance(response, c.TxnAnswer):
            inner = response.answers or ()
            if len(inner) != 1 or not isinstance(inner[0], c.PutAnswer):
                return operation
            response = response._replace(answers=(inner[0]._replace(revision=real),))
        tags = {**operation.tags, REPORTED: response.revision}
        return replace(operation, response=response._replace(revision=real), tags=tags)

    run.history = list(map(corrected, run.history))
