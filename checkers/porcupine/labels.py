"""Classifies the anomaly in a non-linearizable history of reads and writes (`LastWriter` models).

Each rule looks for two or three operations that contradict each other whatever else happened.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from porcupine.dependence import returned
from porcupine.exhaustive import has_order
from porcupine.history import Operation, as_invoked, failure_of
from porcupine.model import ANYTHING, NOTHING, LastWriter, Model
from porcupine.shrink import writers_by_token

STALE_READ = "stale read"
LOST_WRITE = "lost write"
OVERWRITTEN = "read of an overwritten value"
GARBAGE_READ = "garbage read"
PHANTOM_WRITE = GARBAGE_READ  # an alias
ABORTED_READ = "aborted read"
FUTURE_READ = "read from the future"
NON_REPEATABLE = "non-repeatable read"
LOST_UPDATE = "lost update"
WRONG_REFUSAL = "wrong refusal"
REUSED = "revision reused"
WRONG_REVISION = "wrong revision"
WENT_BACK = "revision went back"


@dataclass(slots=True)
class Finding:
    label: str
    text: str
    operations: list[Operation]


def seconds(time_ns: float) -> str:
    return f"{time_ns / 1e9:.6f} s"


Describe = Callable[[Operation, Model[Any]], str]


def with_failure(operation: Operation, describe: Callable[[Operation], str]) -> str:
    """Returns the description of an operation, including the error if it is a read derived from a failure.

    For example: ``write(5) -> :not-found, so read() -> None``.
    """
    text, failure = describe(operation), failure_of(operation)
    if failure is None:
        return text
    invoked = describe(as_invoked(operation))
    if failure.call == operation.call:
        return f"{invoked} -> :{failure.error}"
    return f"{invoked} -> :{failure.error}, so {text}" + (" -> None" if operation.response is None else "")


def describe_briefly(operation: Operation, model: Model[Any]) -> str:
    """Describes an operation without its times, as in ``put('b') by client 3 on m2``."""
    member = operation.tags.get("member")
    where = f" on {member}" if member else ""
    return f"{with_failure(operation, model.describe)} by client {operation.client}{where}"


def describe_fully(operation: Operation, model: Model[Any]) -> str:
    """Describes an operation with its times, as in ``put('b') by client 3 on m2 (1.204110 s to 1.210377
    s)``.
    """
    when = moment(operation, operation.call_time_ns)
    if operation.is_ok and operation.return_time_ns is not None:
        when += f" to {moment(operation, operation.return_time_ns)}"
    else:
        when = f"called at {when}"
    return f"{describe_briefly(operation, model)} ({when})"


def moment(operation: Operation, time_ns: int) -> str:
    """Formats a time of the operation: in seconds, or as a line or event number if the history has no
    clock.
    """
    counted = operation.tags.get("times")
    return f"{counted} {time_ns}" if counted else seconds(time_ns)


class _Facts:
    """An index of the writers and readers of each value in a partition's whole history."""

    def __init__(self, operations: Sequence[Operation], model: LastWriter[Any], describe: Describe) -> None:
        self.model = model
        self.describe = describe
        self.operations = [operation for operation in operations if operation.is_ok or operation.is_unknown]
        self.writers = writers_by_token(self.operations, model)
        self.readers: dict[Hashable, list[Operation]] = {}
        for operation in self.operations:
            token = model.reads(operation)
            if operation.is_ok and token is not NOTHING and token is not ANYTHING:
                self.readers.setdefault(token, []).append(operation)

    def full(self, operation: Operation) -> str:
        return self.describe(operation, self.model)

    def token(self, token: Hashable) -> str:
        return self.model.describe_token(token)


def classify(
    operations: Sequence[Operation],
    small: Sequence[Operation],
    model: LastWriter[Any],
    describe: Describe = describe_fully,
) -> Finding | None:
    """Returns the first anomaly, such as a stale read, found in the shrunk history `small`, or None.

    An anomaly counts only if its operations are not linearizable by themselves.
    """
    facts = _Facts(operations, model, describe)
    readers = [
        operation
        for operation in small
        if operation.is_ok and model.reads(operation) not in (NOTHING, ANYTHING)
    ]
    for rule in (_garbage, _future, _misplaced, _lost_update, _overwritten, _went_back, _gone, _refusals):
        for finding in rule(facts, small, readers):
            finding.operations = list(dict.fromkeys(finding.operations))
            if has_order(finding.operations, model) is False:
                return finding
    return None


def _garbage(facts: _Facts, _small: Sequence[Operation], readers: Sequence[Operation]) -> Iterator[Finding]:
    initial = facts.model.initial_token()
    for reader in readers:
        token = facts.model.reads(reader)
        if token == initial:
            continue
        twin = next((each for each in facts.operations if facts.model.resembles(reader, each)), None)
        if token not in facts.writers and twin is not None:
            text = f"{facts.full(reader)} saw what {facts.full(twin)} wrote, but as {facts.token(token)}."
            yield Finding(WRONG_REVISION, text, [twin, reader])
        elif token not in facts.writers:
            text = f"{facts.full(reader)} saw {facts.token(token)}, which no operation of the history wrote."
            yield Finding(GARBAGE_READ, text, [reader])
        elif not any(facts.model.agrees(reader, writer) for writer in facts.writers[token]):
            writer = facts.writers[token][0]
            text = (
                f"{facts.full(reader)} saw at {facts.token(token)} what {facts.full(writer)} did not write."
            )
            yield Finding(GARBAGE_READ, text, [reader, writer])


def _future(facts: _Facts, _small: Sequence[Operation], readers: Sequence[Operation]) -> Iterator[Finding]:
    initial = facts.model.initial_token()
    for reader in readers:
        token = facts.model.reads(reader)
        writers = facts.writers.get(token, [])
        if token == initial or not writers:
            continue
        if all(writer.call_time_ns > returned(reader) for writer in writers):
            writer = min(writers, key=lambda each: each.call_time_ns)
            text = f"{facts.full(reader)} saw what {facts.full(writer)} had not yet written."
            yield Finding(FUTURE_READ, text, [reader, writer])


def _misplaced(facts: _Facts, small: Sequence[Operation], _readers: Sequence[Operation]) -> Iterator[Finding]:
    """Yields a finding for two operations with the same revision, or whose revisions contradict real time."""
    placed: list[tuple[int, Operation]] = []
    for operation in small:
        place = facts.model.sequence(operation)
        if place is None or not operation.is_ok:
            continue
        for other_place, other in placed:
            if other_place == place:
                text = f"{facts.full(other)} and {facts.full(operation)} were both given revision {place}."
                yield Finding(REUSED, text, [other, operation])
            first, second = sorted(((other_place, other), (place, operation)), key=lambda entry: entry[0])
            if returned(second[1]) < first[1].call_time_ns:
                text = (
                    f"{facts.full(second[1])} had been given revision {second[0]}; "
                    f"{facts.full(first[1])}, called after that, was given revision {first[0]}."
                )
                yield Finding(WENT_BACK, text, [second[1], first[1]])
        placed.append((place, operation))


def _lost_update(
    facts: _Facts, small: Sequence[Operation], readers: Sequence[Operation]
) -> Iterator[Finding]:
    """Yields a finding for two operations that replaced the same write, so that one missed the other."""
    initial = facts.model.initial_token()
    consumers: dict[Hashable, Operation] = {}
    for reader in readers:
        token = facts.model.reads(reader)
        if facts.model.writes(reader) in (NOTHING, token):
            continue
        sources = len(facts.writers.get(token, ())) + (token == initial)
        other = consumers.get(token)
        if other is not None and sources == 1:
            text = (
                f"{facts.full(other)} and {facts.full(reader)} both replaced {facts.token(token)}: "
                "only one of them can have found it there."
            )
            yield Finding(LOST_UPDATE, text, [other, reader])
        consumers[token] = reader


def _sources(facts: _Facts, token: Hashable) -> list[Operation | None]:
    """Returns the operations that wrote the value `token`, plus None if it is also the initial value."""
    sources: list[Operation | None] = list(facts.writers.get(token, ()))
    if token == facts.model.initial_token():
        sources.append(None)
    return sources


def _overwritten(
    facts: _Facts, small: Sequence[Operation], readers: Sequence[Operation]
) -> Iterator[Finding]:
    """Yields a stale-read or lost-write finding for each read of a value that was certainly overwritten.

    The finding names the last write that the reader should have seen. `readers` are the reads to examine, and
    `facts` indexes the whole history. `small`, the shrunk history, is not used.
    """
    for reader in readers:
        token = facts.model.reads(reader)
        sources = _sources(facts, token)
        missed = [
            each
            for each in facts.operations
            if each.is_ok
            and each is not reader
            and returned(each) < reader.call_time_ns
            and facts.model.writes(each) not in (NOTHING, token)
            and all(_follows(facts, each, source) for source in sources)
        ]
        if missed:
            yield _stale_or_lost(facts, reader, max(missed, key=returned), sources)


def _gone(facts: _Facts, _small: Sequence[Operation], readers: Sequence[Operation]) -> Iterator[Finding]:
    """Yields a finding for each read of a value that has several writers, none of which can explain the read.

    Each write had certainly been overwritten before the read was called, or was called after the read had
    returned. With repeated values, a stale read cannot be distinguished from a lost write.
    """
    certain = [each for each in facts.operations if each.is_ok and facts.model.writes(each) is not NOTHING]
    for reader in readers:
        token = facts.model.reads(reader)
        before = [
            source
            for source in _sources(facts, token)
            if source is None or (source is not reader and source.call_time_ns <= returned(reader))
        ]
        if not before:
            continue
        writers = [source for source in before if source is not None]
        last = max(writers, key=returned, default=None)
        over = -1 if last is None else returned(last)
        newer = [
            each
            for each in certain
            if (last is None or each.call_time_ns > over)
            and returned(each) < reader.call_time_ns
            and facts.model.writes(each) != token
        ]
        if not newer:
            continue
        first = min(newer, key=returned)
        origin = f"last written by {facts.full(last)}" if last is not None else "the initial state"
        text = (
            f"{facts.full(reader)} saw {facts.token(token)}, {origin}; "
            f"{facts.full(first)} had overwritten it and returned before the read was called."
        )
        yield Finding(OVERWRITTEN, text, [each for each in (last, first, reader) if each is not None])


def _follows(facts: _Facts, newer: Operation, source: Operation | None) -> bool:
    """Returns whether `newer` certainly took effect after `source`, where None is the initial state.

    The proof is real time, the value that `newer` replaced, or their sequence numbers.
    """
    if source is None or returned(source) < newer.call_time_ns:
        return True
    written = facts.model.writes(source)
    if facts.model.reads(newer) == written and len(_sources(facts, written)) == 1:
        return True
    first, second = facts.model.sequence(source), facts.model.sequence(newer)
    return first is not None and second is not None and first < second


def _stale_or_lost(
    facts: _Facts, reader: Operation, newer: Operation, sources: Sequence[Operation | None]
) -> Finding:
    token, written = facts.model.reads(reader), facts.model.writes(newer)
    witnesses = [other for other in facts.readers.get(written, ()) if other is not reader]
    still_there = any(returned(witness) >= reader.call_time_ns for witness in witnesses)
    origin = next((source for source in sources if source is not None), None)
    named = [each for each in (origin, newer, reader) if each is not None]
    before = f"written by {facts.full(origin)}" if origin is not None else "the initial state"
    story = f"{facts.full(reader)} saw {facts.token(token)}, {before}, after {facts.full(newer)} had returned"
    claimed = facts.model.claims(reader, newer)
    if claimed:
        return Finding(LOST_WRITE, f"{story}, and claimed a revision that includes it.", named)
    if claimed is False and not still_there:
        since = [
            other
            for other in facts.operations
            if other.is_ok and other is not newer and returned(other) >= reader.call_time_ns
        ]
        if any(facts.model.claims(other, newer) for other in since):
            return Finding(STALE_READ, f"{story}, and was served from a revision before it.", named)
        text = f"{story}. No later response came from a revision that includes it."
        return Finding(LOST_WRITE, text, named)
    if still_there:
        witness = next(each for each in witnesses if returned(each) >= reader.call_time_ns)
        text = f"{story}; the newer write was not lost: {facts.full(witness)} saw it."
        return Finding(STALE_READ, text, named)
    seen_before = [witness for witness in witnesses if returned(witness) < reader.call_time_ns]
    if seen_before and _missed_again(facts, newer, reader):
        text = f"{story}; it had been seen by {facts.full(seen_before[0])}, and never again."
        return Finding(LOST_WRITE, text, [*named, seen_before[0]])
    if seen_before:
        text = f"{story}; {facts.full(seen_before[0])} had seen it."
        return Finding(STALE_READ, text, [*named, seen_before[0]])
    if _replaced_later(facts, newer, reader):
        return Finding(STALE_READ, f"{story}.", named)
    return Finding(LOST_WRITE, f"{story}, and no client ever saw what it wrote.", named)


def _missed_again(facts: _Facts, newer: Operation, reader: Operation) -> bool:
    """Returns whether another read also missed the write `newer`, although nothing was written after it."""
    since = [each for each in facts.operations if each.call_time_ns > returned(newer) and each is not reader]
    return all(facts.model.writes(each) is NOTHING for each in since) and any(
        each.is_ok and facts.model.reads(each) not in (NOTHING, ANYTHING, facts.model.writes(newer))
        for each in since
    )


def _replaced_later(facts: _Facts, newer: Operation, reader: Operation) -> bool:
    """Returns whether the unobserved write `newer` may have been overwritten rather than lost.

    That requires a later write of another value, and that no other client read the same old value as `reader`
    after `newer` had returned.
    """
    token = facts.model.reads(reader)
    again = [
        other
        for other in facts.readers.get(token, ())
        if other is not reader and other.call_time_ns > returned(newer) and other.client != reader.client
    ]
    return not again and any(
        operation.call_time_ns > newer.call_time_ns
        and operation is not newer
        and facts.model.writes(operation) not in (NOTHING, token)
        for operation in facts.operations
    )


def _went_back(facts: _Facts, _small: Sequence[Operation], readers: Sequence[Operation]) -> Iterator[Finding]:
    """Yields a finding for two consecutive reads of which the later saw an older write than the earlier."""
    for later in readers:
        old = facts.model.reads(later)
        sources = _sources(facts, old)
        for earlier in readers:
            new = facts.model.reads(earlier)
            if new == old or returned(earlier) >= later.call_time_ns:
                continue
            if not _certainly_before(facts, sources, earlier, new):
                continue
            text = (
                f"{facts.full(earlier)} had seen {facts.token(new)}; after it had returned, "
                f"{facts.full(later)} saw {facts.token(old)} again, which is older."
            )
            yield Finding(NON_REPEATABLE, text, [earlier, later])


def _certainly_before(
    facts: _Facts, sources: Sequence[Operation | None], earlier: Operation, new: Hashable
) -> bool:
    """Returns whether all writes of the old value (`sources`) preceded the read `earlier` of the value
    `new`.
    """
    writers = facts.writers.get(new, [])
    for source in sources:
        if source is None:
            continue
        if returned(source) < earlier.call_time_ns and all(
            writer.call_time_ns > returned(source) for writer in writers
        ):
            continue
        seen = [
            reader
            for reader in facts.readers.get(facts.model.writes(source), ())
            if returned(reader) < earlier.call_time_ns
        ]
        if not seen:
            return False
    return True


def _refusals(facts: _Facts, small: Sequence[Operation], _readers: Sequence[Operation]) -> Iterator[Finding]:
    for operation in small:
        if operation.is_ok and facts.model.reads(operation) is ANYTHING:
            others = [other for other in small if other is not operation][:2]
            text = f"{facts.full(operation)} contradicts what was there"
            if others:
                text += ": " + ", and ".join(facts.full(other) for other in others)
            yield Finding(WRONG_REFUSAL, text + ".", [*others, operation])
