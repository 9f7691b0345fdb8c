"""Evaluates a txn's compares over key ranges, reading each key only once however many compares there are.

The boundaries of all ranges split the keys into parts, and for each part it is enough to know the minimum and
the maximum of the compared field. So a compare queries a tree over the parts, and reads no key. NOT_EQUAL
needs more: for each value that it names, the parts that contain the value are recorded.

A compare holds for a range if it holds for each of its keys. An empty range compares as zero, except that a
compare of the value fails: on the wire, the value of a missing key cannot be told from an empty one.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable
from functools import cache
from itertools import pairwise
from typing import Any

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.reference.mvcc import long_reads, operations
from gauntlet.reference.mvcc.decoded import Compare
from gauntlet.reference.steps import Steps
from google.protobuf import descriptor_pb2, message_factory

_TO_THE_END = b"\x00"
# The field of a pair that each target is about, and what a pair without it has there.
_FIELDS: dict[int, tuple[str, int | bytes]] = {
    pb.Compare.VERSION: ("version", 0),
    pb.Compare.CREATE: ("create_revision", 0),
    pb.Compare.MOD: ("mod_revision", 0),
    pb.Compare.VALUE: ("value", b""),
    pb.Compare.LEASE: ("lease", 0),
}


@cache
def _columns() -> Any:
    """Returns a variant of the KeyValue message class in which every field is repeated.

    It parses any number of concatenated pairs in one call.
    """
    file = descriptor_pb2.FileDescriptorProto(name="columns.proto")
    message = file.message_type.add()
    mvccpb.KeyValue.DESCRIPTOR.CopyToProto(message)
    for field in message.field:
        field.label = field.LABEL_REPEATED
    return message_factory.GetMessages([file])[message.name]


def judge(view: long_reads.View, compares: Iterable[Compare]) -> Steps[dict[Compare, bool]]:
    """Evaluates range compares against `view` in steps, and returns whether each holds."""
    questions = dict.fromkeys(compares, False)
    if not questions:
        return questions
    parts = _Parts(questions)
    for key, end in _cut(questions):
        for first, last in view.store.index.parts(key, end, long_reads.STEP):
            if pairs := view.range(first, last).encoded:
                parts.add(first, pairs)
            yield
    for number, question in enumerate(questions):
        questions[question] = parts.hold(question)
        if number % long_reads.STEP == 0:
            yield
    return questions


def _cut(questions: Iterable[Compare]) -> Iterable[tuple[bytes, bytes]]:
    """Yields, in order, the disjoint ranges that result from splitting the compares' ranges at every
    boundary.
    """
    begin: dict[bytes, int] = {}  # how many more ranges there are from here on
    for key, end, *_ in questions:
        if end == _TO_THE_END or key < end:
            begin[key] = begin.get(key, 0) + 1
            if end != _TO_THE_END:
                begin[end] = begin.get(end, 0) - 1
    within = 0
    for key, end in pairwise([*sorted(begin), _TO_THE_END]):
        within += begin[key]
        if within:
            yield key, end


class _Parts:
    """Summaries of consecutive key ranges (parts), from which a txn's range compares are evaluated.

    Only the fields that the compares target are summarized.
    """

    def __init__(self, questions: Iterable[Compare]) -> None:
        self._starts: list[bytes] = []
        self._spans: dict[int, _Spans] = {}
        for question in questions:
            if question.target in _FIELDS:
                spans = self._spans.setdefault(question.target, _Spans())
                if question.result == pb.Compare.NOT_EQUAL:
                    spans.where.setdefault(question.wanted, [])

    def add(self, start: bytes, pairs: list[bytes]) -> None:
        """Records the minimum and maximum of each compared field in the next key range, so that a txn's
        compares need not read its keys again. The range begins at `start`. Its encoded `pairs` must not be
        empty.
        """
        columns = _columns().FromString(b"".join(pairs))
        for target, spans in self._spans.items():
            name, absent = _FIELDS[target]
            values = getattr(columns, name)[:]
            spans.add(len(self._starts), values if len(values) == len(pairs) else [*values, absent])
        self._starts.append(start)

    def hold(self, question: Compare) -> bool:
        key, end, target, result, wanted = question
        low = bisect_left(self._starts, key)
        high = len(self._starts) if end == _TO_THE_END else bisect_left(self._starts, end)
        spans = self._spans.get(target)
        if spans is None or low >= high:
            return target != pb.Compare.VALUE and operations.relation(result, 0, wanted)
        if result == pb.Compare.NOT_EQUAL:
            places = spans.where[wanted]
            at = bisect_left(places, low)
            return at == len(places) or places[at] >= high
        least, most = spans.over(low, high)
        return operations.relation(result, least, wanted) and operations.relation(result, most, wanted)


class _Spans:
    """A segment tree with the minimum and maximum of one field, for any run of consecutive key ranges.

    `where` maps each value that a NOT_EQUAL compare names to the indices of the ranges that contain it.
    """

    def __init__(self) -> None:
        self.where: dict[Any, list[int]] = {}
        self._levels: list[list[tuple[Any, Any]]] = [[]]  # each half as long as the one before it

    def add(self, place: int, values: list[Any]) -> None:
        self._levels[0].append((min(values), max(values)))
        for value in self.where.keys() & values:
            self.where[value].append(place)

    def over(self, low: int, high: int) -> tuple[Any, Any]:
        while len(self._levels[-1]) > 1:
            below = self._levels[-1]
            self._levels.append([_joined(below[at : at + 2]) for at in range(0, len(below), 2)])
        found = []
        for level in self._levels:
            if low & 1:
                found.append(level[low])
                low += 1
            if high & 1:
                high -= 1
                found.append(level[high])
            if low >= high:
                break
            low, high = low // 2, high // 2
        return _joined(found)


def _joined(spans: list[tuple[Any, Any]]) -> tuple[Any, Any]:
    return min(least for least, _ in spans), max(most for _, most in spans)
