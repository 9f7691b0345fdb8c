"""Explains why a history is not linearizable: a label, the contradicting operations, expected and actual.

The label is derived from the shrunk history, where only what matters is left. The whole history then
separates similar anomalies, such as a stale read (another read still sees the new value) and a lost write (no
read does).

Labels: ``stale read``, ``lost write``, ``garbage read``, ``read from the future``, ``non-repeatable
read``, ``read of an overwritten value``, ``lost update``, ``wrong refusal``, ``revision reused``, ``revision
went back``, ``wrong revision``, ``aborted read`` (of what only a failed operation would have written),
``answer contradicts itself``, and ``no order`` where none of them fits.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from porcupine.history import Operation
from porcupine.labels import ABORTED_READ, Describe, Finding, classify, describe_fully
from porcupine.model import ANYTHING, NOTHING, LastWriter, Model, Rejected
from porcupine.provenance import failed_writes_seen
from porcupine.search import SearchResult
from porcupine.shrink import Shrunk

NAMED_IN_WORDS = 4


@dataclass(slots=True)
class Expectation:
    """The response that the model expected of an operation that could have come next, and the actual one."""

    operation: Operation
    description: str
    reason: str
    expected: str
    got: str


@dataclass(slots=True)
class Explanation:
    """Why a history is invalid, in words and by the operations that contradict each other."""

    label: str
    text: str
    """One or two sentences that describe the violation and name the operations involved."""
    operations: list[Operation]
    """The operations that contradict each other, sorted by call time. There are usually two or three."""
    expectations: list[Expectation] = field(default_factory=list)
    shrunk: list[Operation] = field(default_factory=list)
    """A reduced version of the history that is still not linearizable."""
    placed: int = 0
    """The number of operations in the longest prefix of the partition that the search could linearize."""
    part: Hashable = None
    confirmed: str = ""
    """The method that confirmed that the shrunk history is not linearizable, such as "every order tried"
    (`Shrunk.confirmed`). Empty if there is no shrunk history.
    """


def explain(
    operations: Sequence[Operation],
    model: Model[Any],
    found: SearchResult,
    shrunk: Shrunk | None,
    part: Hashable = None,
    describe: Describe = describe_fully,
) -> Explanation:
    """Builds the explanation of a non-linearizable partition. `describe` formats operations for its text."""
    account = shrunk.found if shrunk is not None else found
    small = shrunk.operations if shrunk is not None else []
    # What the smaller history leaves out may have made another answer right.
    expectations = expected_next(found, model) or expected_next(
        account, model, shrunk.recorded if shrunk is not None else {}
    )
    finding: Finding | None = None
    if isinstance(model, LastWriter):
        finding = classify(operations, small or list(found.contradiction), model, describe)
        finding = finding or _contradicts_itself(account, shrunk, model, describe)
    if finding is None:
        finding = _no_order(account, shrunk, expectations, model, describe)
    finding = _aborted_read(finding, operations, model, describe) or finding
    return Explanation(
        finding.label,
        finding.text,
        sorted(finding.operations, key=lambda operation: operation.call_time_ns),
        expectations,
        small,
        len(found.order),
        part,
        confirmed=shrunk.confirmed if shrunk is not None else "",
    )


def expected_next(
    found: SearchResult, model: Model[Any], recorded: Mapping[int, Operation] | None = None
) -> list[Expectation]:
    """Returns the expected and actual response of each operation that blocks the search where it got stuck.

    These are the operations that could come next, but that the model rejects in every state reached there.
    """
    answers: dict[int, list[Rejected]] = {}
    pending: dict[int, Operation] = {}
    accepted: set[int] = set()
    for end in found.dead_ends:
        for operation in end.pending:
            pending[id(operation)] = operation
            answer = model.step(end.state, operation)
            if isinstance(answer, Rejected):
                answers.setdefault(id(operation), []).append(answer)
            else:
                accepted.add(id(operation))
    expectations = []
    for key, operation in pending.items():
        if key in accepted or key not in answers:
            continue
        rejections = answers[key]
        given, operation = operation, (recorded or {}).get(key, operation)
        expected = dict.fromkeys(
            _shown(model.told(rejection.expected, given, operation)) for rejection in rejections
        )
        expectations.append(
            Expectation(
                operation,
                model.describe(operation),
                rejections[0].reason,
                " or ".join(expected),
                _shown(model.told(rejections[0].got, given, operation)),
            )
        )
    return expectations


def _shown(value: object) -> str:
    """Returns `repr(value)`, or the value unquoted if it is already a model's description in words."""
    return value if isinstance(value, str) and " " in value else repr(value)


def _aborted_read(
    finding: Finding, operations: Sequence[Operation], model: Model[Any], describe: Describe
) -> Finding | None:
    """Returns an "aborted read" finding to replace `finding`, or None if that label does not apply.

    It applies if one of the finding's last operations saw a value that only a failed operation tried to
    write.
    """
    for reader in finding.operations[-NAMED_IN_WORDS:]:
        for seen in failed_writes_seen(reader, operations, model):
            if seen.only_source:
                read, write = describe(reader, model), describe(seen.writer, model)
                text = f"{read} saw {seen.value!r}, but {write} failed."
                return Finding(ABORTED_READ, text, [seen.writer, reader])
    return None


def _contradicts_itself(
    found: SearchResult, shrunk: Shrunk | None, model: LastWriter[Any], describe: Describe
) -> Finding | None:
    """Returns a finding for a self-contradictory response, or None if there is none.

    Such a response names the value that it saw, yet the model rejects it in the very state that has this
    value.
    """
    recorded = shrunk.recorded if shrunk is not None else {}
    for end in found.dead_ends:
        for operation in end.pending:
            seen = model.reads(operation)
            if not operation.is_ok or seen is NOTHING or seen is ANYTHING or seen != model.token(end.state):
                continue
            answer = model.step(end.state, operation)
            if isinstance(answer, Rejected):
                operation = recorded.get(id(operation), operation)
                said = describe(operation, model)
                text = f"{said} saw {model.describe_token(seen)}; from there {answer.reason}."
                return Finding("answer contradicts itself", text, [operation])
    return None


def _no_order(
    found: SearchResult,
    shrunk: Shrunk | None,
    expectations: Sequence[Expectation],
    model: Model[Any],
    describe: Describe,
) -> Finding:
    small = shrunk.operations if shrunk is not None else []
    blocked = found.frontier
    if blocked is not None and shrunk is not None:
        blocked = shrunk.recorded.get(id(blocked), blocked)
    named = list(small) if 0 < len(small) <= NAMED_IN_WORDS else []
    if blocked is not None and blocked not in named:
        named.append(blocked)
    sentences = []
    if blocked is not None:
        sentences.append(f"No order explains {describe(blocked, model)}")
    own = next((each for each in expectations if each.operation is blocked), None)
    if own is not None:
        sentences[-1] += f": {own.reason} (expected {own.expected}, got {own.got})"
    if len(named) > 1:
        others = [describe(operation, model) for operation in named if operation is not blocked]
        sentences.append("It contradicts " + ", and ".join(others))
    text = ". ".join(sentences) or "No order explains the operations"
    return Finding("no order", text + ".", list(dict.fromkeys((*small, *named))))


name = describe_fully  # an alias
