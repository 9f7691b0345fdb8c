"""Makes a finding readable by itself. It adds the client, member, content and times of each operation that
the finding names, and the faults that were active then.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd.calls import CALLS, Other
from gauntlet.checkers.etcd.words import operation_words, text
from gauntlet.checkers.explain.accused import wrong_operation
from gauntlet.checkers.explain.administration import earlier_changes, other_words
from gauntlet.checkers.explain.headline import headline
from gauntlet.checkers.guarantees import active
from gauntlet.checkers.object_words import WORDS
from gauntlet.checkers.run import Run
from gauntlet.checkers.txn.records import is_txn
from gauntlet.checkers.txn.words import operation_text
from gauntlet.checkers.verdict import Explanation, expectations_of
from porcupine import explain
from porcupine.history import Operation
from porcupine.labels import moment, with_failure
from porcupine.models.keyed import On

_WITH_FIX = (Code.WRITE_UNDER_LOST_LOCK.id, Code.WRITE_WITHOUT_LOCK.id)  # their text ends with the usual fix
_OF_LOGS = {code.id: str(code) for code in (Code.CRASH_IN_LOG, Code.DATA_RACE)}
_OF_SUMS = (Code.SUM_TOO_SMALL.id, Code.SUM_TOO_LARGE.id)  # they rest on more operations than can be named


def describe(operation: Operation) -> str:
    """Formats an operation and its response as text, whichever model it belongs to."""
    call = operation.call
    if isinstance(call, Other):
        return other_words(operation)
    if isinstance(call, CALLS):
        return operation_words(operation)
    if is_txn(operation):
        return with_failure(operation, operation_text)
    if isinstance(call, On):
        return f"{with_failure(replace(operation, call=call.call), WORDS.describe)} on {call.key!r}"
    return with_failure(operation, WORDS.describe)


def subject(operation: Operation) -> tuple[str, Hashable]:
    """Returns (the operation's name, its key). The key is None if the operation has no single key."""
    call: Any = operation.call
    if is_txn(operation):
        return "txn", None
    if isinstance(call, CALLS):
        key = getattr(call, "key", None)
        return type(call).__name__.lower(), text(key) if isinstance(key, bytes) else None
    if isinstance(call, Other):
        return call.rpc, None
    if isinstance(call, On):
        inner: Any = call.call
        return str(inner[0]), call.key
    if not isinstance(call, tuple) or not call:
        return str(call), None
    key = operation.tags.get("key")
    return str(call[0]), key if isinstance(key, str) else None


def tell(explanation: Explanation, run: Run) -> None:
    """Completes a finding's explanation in place, for display.

    It adds ``story`` (the operations, in the order of their calls),
    ``headline`` (a summary in one short sentence) and ``faults``, and names the faults in the text. A finding
    about members, alarms or permissions also gets the earlier ``changes`` to them.
    """
    wanted = set(explanation.get("operations") or ())
    every = (*run.history, *run.objects) if wanted else ()
    named = [operation for operation in every if operation.id in wanted]
    told = [_told(operation, run.faults) for operation in named]
    explanation["story"] = told
    if changes := earlier_changes(explanation, named, run):
        explanation["changes"] = [_told(operation, run.faults) for operation in changes]
    if "headline" not in explanation:
        explanation["headline"] = headline(explanation, named, run.history)
    if not explanation.get("faults"):
        during = list(dict.fromkeys(fault for each in told for fault in each["faults"]))
        explanation["faults"] = during
        if during:
            explanation["text"] = f"{explanation['text']} Faults active then: {', '.join(during)}."


def _told(operation: Operation, faults: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    called, returned = operation.call_time_ns, operation.return_time_ns
    return {
        "id": operation.id,
        "client": operation.client if isinstance(operation.client, int | str) else str(operation.client),
        "member": operation.tags.get("member"),
        "text": describe(operation),
        "outcome": operation.outcome.value,
        "called": moment(operation, called),
        "returned": None if returned is None else moment(operation, returned),
        "faults": active(faults, called, returned if returned is not None else called),
    }


def what_was_due(explanation: Explanation) -> str:
    """Returns the heading for an explanation's list of expectations. For a linearizability search, they are
    the operations that it could not place next.
    """
    searched = "explained_operations" in explanation
    return (
        "what could have come next, and why it could not" if searched else "what was due, and what was given"
    )


def in_words(explanation: Explanation) -> list[str]:
    """Formats an explanation as lines of text: the headline, a table of the operations, and what was
    expected. The long text is included only where it adds to the headline and the table.
    """
    label = explanation.get("damage") or explanation.get("label", "no label")
    if of_a_log := _OF_LOGS.get(explanation.get("code", "")):  # whose label repeats its headline
        label = explanation.get("damage") or of_a_log
    told, wrong = explanation.get("story") or (), wrong_operation(explanation)
    headline = explanation.get("headline") or explanation.get("text", "")
    expectations = explanation.get("expectations") or ()
    mark = "^ wrong"
    if wrong is not None and len(expectations) == 1 and "explained_operations" not in explanation:
        mark, expectations = f"^ wrong: it should have been {expectations[0]['expected']}", ()
    lines = [f"{label}: {headline.removeprefix(f'{label}: ')}"]
    adds = (len(told) < 2 and mark == "^ wrong") or explanation.get("code") in (*_WITH_FIX, *_OF_SUMS)
    if adds and explanation.get("text", "").rstrip(".") != headline.rstrip("."):
        lines += ["", explanation["text"]]
    if told:
        lines += ["", "the operations:", *_table(told, wrong, mark)]
    if changes := explanation.get("changes"):
        lines += ["", "the last changes before that:", *_table(changes)]
    if expectations:
        lines += ["", f"{what_was_due(explanation)}:"]
    for each in expectations:
        lines.append(
            f"  {each['description']}: {each['reason']}; expected {each['expected']}, got {each['got']}"
        )
    return lines


def _table(told: Sequence[Mapping[str, Any]], wrong: int | None = None, mark: str = "") -> Iterator[str]:
    """Yields a table row for each operation in `told`: its ID, time, member (or else client) and description.

    `mark` is printed below the operation with the ID `wrong`. A last line lists the faults that were active.
    """
    cells = [(f"#{row['id']}", _when(row), row.get("member") or f"client {row['client']}") for row in told]
    widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
    for row, own in zip(told, cells, strict=True):
        start = "".join(f"  {cell:<{width}}" for cell, width in zip(own, widths, strict=True))
        yield f"{start}  {row['text']}"
        if row["id"] == wrong:
            yield f"{' ' * len(start)}  {mark}"
    if faults := dict.fromkeys(fault for row in told for fault in row["faults"]):
        yield f"  faults then: {', '.join(faults)}"


def _when(row: Mapping[str, Any]) -> str:
    """Formats an operation's call and return times as a range. Seconds are given to a tenth of a
    millisecond.
    """
    called, returned = row["called"], row["returned"]
    if not called.endswith(" s"):  # the numbers of lines or events
        return f"{called} to {returned}" if returned else f"from {called}"
    start = float(called.removesuffix(" s"))
    return f"{start:.4f}-{float(returned.removesuffix(' s')):.4f} s" if returned else f"from {start:.4f} s"


def explained(explanation: explain.Explanation) -> Explanation:
    """Converts an explanation from the linearizability checker `porcupine` to JSON, with operations given by
    their IDs.
    """
    return {
        "code": explanation.label.replace(" ", "-"),
        "label": explanation.label,
        "text": explanation.text,
        "operations": [operation.id for operation in explanation.operations],
        "expectations": expectations_of(explanation),
        "shrunk": [operation.id for operation in explanation.shrunk],
        "explained_operations": explanation.placed,
        "part": None if explanation.part is None else str(explanation.part),
    }
