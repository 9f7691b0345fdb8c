"""Checks that the register workload's revisions form one increasing counter across all keys.

What etcd guarantees, for every response that is linearizable and whose header revision is read together with
the content:

1. Each effective write owns one revision, and no two writes share one.
2. An operation called after another one returned never shows a smaller header revision; a write shows a
   greater one than anything answered before it was called.
3. The value at mod_revision M of a key is what the write with revision M wrote to that key.
4. A response at header revision H shows the key as of H: no write of the key lies between its mod_revision
   and H, and its mod_revision is not above H.

The per-key models cannot check 1 and 2 when two keys are involved. This check detects a member that loses
writes in a restart and then counts on from an older revision. Each rule takes one or two passes over sorted
operations.
"""

from __future__ import annotations

import heapq
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from gauntlet.checkers.compat.format1.models import Revisions, effective, observed, parts_of
from gauntlet.checkers.compat.format1.register import answer_of, is_serializable
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.run import Run
from gauntlet.checkers.verdict import CheckResult
from porcupine.history import Operation
from porcupine.labels import (
    FUTURE_READ,
    GARBAGE_READ,
    LOST_WRITE,
    REUSED,
    STALE_READ,
    WENT_BACK,
    WRONG_REVISION,
    describe_fully,
)
from porcupine.search import Verdict

# The stronger evidence comes first: an answer from an old revision follows from a revision given twice.
_FIRST_SHOWN = (REUSED, WENT_BACK, LOST_WRITE)
KEPT = 20


def _finding(label: str, text: str, operations: list[Operation]) -> Finding:
    operations.sort(key=lambda operation: operation.call_time_ns)
    return Finding.of("", label, text, *operations, part=_key(operations[-1]))


@dataclass(slots=True)
class _Writes:
    """Known effective writes by revision, and each key's revisions in order."""

    by_revision: dict[int, Operation] = field(default_factory=dict)
    by_value: dict[tuple[str, str | None], list[Operation]] = field(default_factory=dict)
    of_key: dict[str, list[int]] = field(default_factory=dict)


_WORDS = Revisions()


def _full(operation: Operation) -> str:
    return describe_fully(operation, _WORDS)


def _key(operation: Operation) -> str:
    return str(operation.call[1]) if isinstance(operation.call, tuple) else ""


def check_revisions(run: Run) -> CheckResult:
    """Checks that the revisions in the register workload's responses are unique, respect real time and match
    the values read.
    """
    operations = [operation for operation in run.history if _belongs(operation)]
    answered = [operation for operation in operations if answer_of(operation).revision is not None]
    writes = _Writes()
    violations: list[Finding] = []
    violations += _owners(operations, writes)
    violations += _real_time([operation for operation in answered if not is_serializable(operation)])
    violations += _contents(operations, writes)
    violations += _snapshots(operations, writes)
    violations.sort(key=lambda violation: violation.at_ns)
    details = _details(answered, operations, writes, violations)
    if violations:
        first = min(violations, key=lambda violation: (_rank(violation.label), violation.at_ns))
        summary = f"{first.label}: {len(violations)} contradiction{'s' if len(violations) > 1 else ''}"
        return CheckResult("revisions", Verdict.INVALID, summary, details, first.to_json())
    if not answered:
        return CheckResult("revisions", Verdict.UNKNOWN, "no answer carries a revision", details)
    summary = f"{len(answered)} answers agree on {len(writes.by_revision)} revisions"
    return CheckResult("revisions", Verdict.VALID, summary, details)


def _belongs(operation: Operation) -> bool:
    try:
        parts_of(operation)
    except ValueError:
        return False
    return operation.is_ok or operation.is_unknown


def _owners(operations: Sequence[Operation], writes: _Writes) -> Iterator[Finding]:
    """Yields a violation for each write that has the same revision as another (rule 1). Also fills `writes`,
    which the other rules use.
    """
    for operation in operations:
        _, value, _ = parts_of(operation)
        if value is not None:
            writes.by_value.setdefault((_key(operation), value), []).append(operation)
        revision = answer_of(operation).revision
        if not effective(operation) or revision is None:
            continue
        other = writes.by_revision.get(revision)
        if other is not None:
            text = f"{_full(other)} and {_full(operation)} were both given revision {revision}."
            yield _finding(REUSED, text, [other, operation])
            continue
        writes.by_revision[revision] = operation
        writes.of_key.setdefault(_key(operation), []).append(revision)
    for revisions in writes.of_key.values():
        revisions.sort()


def _real_time(answered: Sequence[Operation]) -> Iterator[Finding]:
    """Yields a violation for each response whose revision is too low, given the responses that had arrived
    before its call (rule 2).
    """
    running: list[tuple[int, int, int]] = []  # (return, position, revision)
    greatest, holder = -1, -1
    for position, operation in enumerate(answered):
        while running and running[0][0] < operation.call_time_ns:
            _, earlier, revision = heapq.heappop(running)
            if revision > greatest:
                greatest, holder = revision, earlier
        answer = answer_of(operation)
        revision = answer.revision if answer.revision is not None else -1
        if holder >= 0:
            yield from _order(answered[holder], operation, greatest, revision)
        if operation.return_time_ns is not None:
            heapq.heappush(running, (operation.return_time_ns, position, revision))


def _order(earlier: Operation, later: Operation, greatest: int, revision: int) -> Iterator[Finding]:
    writes = effective(later)
    if revision > greatest or (revision == greatest and not writes):
        return
    had = f"{_full(earlier)} had been answered at revision {greatest}"
    if not writes:
        text = f"{had}; {_full(later)}, called after that, was answered from the older revision {revision}."
        yield _finding(STALE_READ, text, [earlier, later])
    elif revision < greatest:
        text = f"{had}; {_full(later)}, called after that, was given revision {revision}."
        yield _finding(WENT_BACK, text, [earlier, later])
    elif not effective(earlier):
        text = f"{had}; {_full(later)}, called after that, was given the same revision."
        yield _finding(REUSED, text, [earlier, later])


def _contents(operations: Sequence[Operation], writes: _Writes) -> Iterator[Finding]:
    """Yields a violation for each value read that differs from what the write at its mod_revision wrote (rule
    3).

    A revision without a known write is attributed to the indeterminate write of the value that was seen
    there.
    """
    owner: dict[int, tuple[str, str | None, Operation]] = {}
    for revision, operation in writes.by_revision.items():
        _, value, _ = parts_of(operation)
        owner[revision] = (_key(operation), value, operation)
    for operation in operations:
        seen = observed(operation)
        if seen is None or seen[0] is None:
            continue
        value, revision = seen
        key = _key(operation)
        writers = writes.by_value.get((key, value), [])
        if not writers:
            text = f"{_full(operation)} saw a value that no operation wrote to {key}."
            yield _finding(GARBAGE_READ, text, [operation])
            continue
        known = owner.setdefault(revision, (key, value, writers[0]))
        if (known[0], known[1]) != (key, value):
            text = (
                f"{_full(operation)} shows a value at mod_revision {revision}, "
                f"but that revision had been given to {_full(known[2])}."
            )
            yield _finding(REUSED, text, [known[2], writers[0], operation])
            continue
        sure = [writer for writer in writers if effective(writer)]
        if len(writers) == 1 and sure and answer_of(sure[0]).revision != revision:
            text = f"{_full(operation)} saw the write {_full(sure[0])} under another revision."
            yield _finding(WRONG_REVISION, text, [sure[0], operation])


def _snapshots(operations: Sequence[Operation], writes: _Writes) -> Iterator[Finding]:
    """Yields a violation for each read that does not show the key as of its header revision (rule 4). A key
    may be absent because of a delete of unknown outcome.
    """
    unknown_deletes = {
        _key(operation)
        for operation in operations
        if operation.is_unknown and parts_of(operation)[0] == "delete"
    }
    for operation in operations:
        seen = observed(operation)
        header = answer_of(operation).revision
        if seen is None or header is None:
            continue
        value, mod_revision = seen
        if mod_revision > header:
            text = f"{_full(operation)} shows a mod_revision above the revision of the answer."
            yield _finding(FUTURE_READ, text, [operation])
            continue
        key = _key(operation)
        revisions = writes.of_key.get(key, [])
        position = bisect_right(revisions, header) - 1
        if position < 0 or revisions[position] <= mod_revision:
            continue
        last = writes.by_revision[revisions[position]]
        if value is None and (parts_of(last)[0] == "delete" or key in unknown_deletes):
            continue
        text = (
            f"{_full(operation)} was answered at revision {header}, which includes {_full(last)}, without it."
        )
        yield _finding(LOST_WRITE, text, [last, operation])


def _details(
    answered: Sequence[Operation],
    operations: Sequence[Operation],
    writes: _Writes,
    violations: Sequence[Finding],
) -> dict[str, Any]:
    revisions = sorted(writes.by_revision)
    gaps = revisions[-1] - revisions[0] + 1 - len(revisions) if revisions else 0
    unknown = sum(1 for each in operations if each.is_unknown and parts_of(each)[0] != "get")
    return {
        "answers": len(answered),
        "writes": len(revisions),
        "first_revision": revisions[0] if revisions else None,
        "last_revision": revisions[-1] if revisions else None,
        "revisions_without_known_write": gaps,
        "unknown_writes": unknown,
        "violations": len(violations),
        "labels": dict(Counter(sorted(each.label for each in violations))),
        "first_violations": [
            {"label": v.label, "text": v.text, "operations": v.operations} for v in violations[:KEPT]
        ],
    }


def _rank(label: str) -> int:
    return _FIRST_SHOWN.index(label) if label in _FIRST_SHOWN else len(_FIRST_SHOWN)
