"""Summarizes a violation in one short sentence, for readers who read nothing else:

    m2 answered '3.16' for /config, 2.7 s after '5.27' had replaced it

The sentence states only what the finding's own operations show. If no template for the finding's code fits
them, the headline is the finding's `brief`, or else its label with its last two operations.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any, Final

from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.words import gap, text
from gauntlet.checkers.explain.administration import OF_MEMBERS
from gauntlet.checkers.verdict import Explanation
from porcupine.history import Operation

LONGEST_VALUE: Final = 24  # characters
LONGEST_CALL: Final = 70

Pair = tuple[bytes, bytes | None]
Pairs = dict[bytes, bytes | None]  # None: the key is absent


@dataclass(slots=True)
class _Said:
    """The values that a successful operation read (`shown`) and wrote (`written`), by key, with its
    revision.
    """

    operation: Operation
    revision: int | None = None
    shown: Pairs = field(default_factory=dict)
    written: Pairs = field(default_factory=dict)

    @property
    def who(self) -> str:
        return str(self.operation.tags.get("member") or "the store")

    def before(self, other: _Said) -> bool:
        """Returns whether this operation had returned before `other` was called."""
        returned = self.operation.return_time_ns
        return returned is not None and returned < other.operation.call_time_ns


def headline(explanation: Explanation, named: Sequence[Operation], history: Iterable[Operation]) -> str:
    """Returns a one-sentence summary of a violation. The explanation must already have its `story`, and
    `named` holds its operations in the order of their calls.
    """
    said = [found for operation in named if (found := _said(operation)) is not None]
    for rule in _RULES.get(explanation.get("code", ""), ()):
        for sentence in rule(said, history):
            return sentence
    return explanation.get("brief") or _plainly(explanation)


def shows_a_replaced_value(named: Sequence[Operation], history: Iterable[Operation]) -> bool:
    """Returns whether one of these operations has read a value after another of them had replaced it."""
    said = [found for operation in named if (found := _said(operation)) is not None]
    return any(_overwritten(said, history))


def _on_keys(operation: Operation) -> Operation | None:
    """Returns the operation if its call is one of the types in `etcd.calls`, on keys or leases, and otherwise
    None.
    """
    return operation if isinstance(operation.call, c.CALLS) else None


def _said(given: Operation) -> _Said | None:
    """Returns what the operation read and wrote, or None unless it is a successful call on keys or leases."""
    operation = _on_keys(given)
    if operation is None or not operation.is_ok:
        return None
    call, answer = c.call_of(operation), c.answer_of(operation)
    said = _Said(operation, c.shown_revision(call, answer))
    _read(said, call, answer)
    said.written.update(_writes(call, answer))
    return said


def _read(said: _Said, call: c.Call, answer: c.Answer) -> None:
    if isinstance(call, c.Range) and isinstance(answer, c.RangeAnswer) and not call.revision:
        if answer.kvs == () and call == c.Range(call.key, serializable=call.serializable):
            said.shown[call.key] = None
        told = () if call.keys_only else answer.kvs or ()
        said.shown.update({kv.key: kv.value for kv in told if kv.value is not None})
    elif isinstance(call, c.Txn) and isinstance(answer, c.TxnAnswer) and answer.succeeded is not None:
        branch = call.success if answer.succeeded else call.failure
        for each, got in zip(branch, answer.answers or (), strict=False):
            _read(said, each, got)


def _writes(call: c.Call, answer: c.Answer | None) -> Iterator[tuple[bytes, bytes | None]]:
    """Yields (key, new value) for each key that the call wrote, with None for a delete. Without a response,
    yields what the call would have written.
    """
    if isinstance(call, c.Put) and not call.ignore_value:
        yield call.key, call.value
    elif isinstance(call, c.Delete) and not call.end and (answer is None or c.effective(answer)):
        yield call.key, None
    elif isinstance(call, c.Txn):
        refused = isinstance(answer, c.TxnAnswer) and answer.succeeded is False
        for each in call.failure if refused else call.success:
            yield from _writes(each, None)


def _value(value: bytes | None) -> str:
    shown = text(value)
    return repr(shown if len(shown) <= LONGEST_VALUE else shown[: LONGEST_VALUE - 3] + "...")


def _answered(said: _Said, key: bytes) -> str:
    value = said.shown[key]
    if value is None:
        return f"{said.who} answered that there is no key {text(key)}"
    return f"{said.who} answered {_value(value)} for {text(key)}"


def _when(earlier: _Said, later: _Said, word: str = "after") -> str:
    """Formats the time from the return of `earlier` to the call of `later`, such as ``2.7 s after``."""
    first, second = earlier.operation, later.operation
    if first.return_time_ns is None or first.tags.get("times"):  # numbers of lines or events, no clock
        return word
    return gap(second.call_time_ns - first.return_time_ns, word)


# ---- One rule for each kind of contradiction; a rule that finds nothing to say leaves it to the next. ----


def _overwritten(said: Sequence[_Said], history: Iterable[Operation]) -> Iterator[tuple[_Said, bytes, _Said]]:
    """Yields (reader, key, writer) for each stale read: `writer` had given the key another value, and had
    returned, before `reader` was called.
    """
    for reader in reversed(said):
        earlier = sorted((write for write in said if write.written and write.before(reader)), key=_returned)
        written_since: dict[int, set[Pair]] = {}  # by the ID of an earlier write
        for key, value in reader.shown.items():
            others = (write for write in reversed(earlier) if write.written.get(key, value) != value)
            if (newer := next(others, None)) is None:
                continue
            if newer.operation.id not in written_since:
                written_since[newer.operation.id] = _written_after(newer, reader, history)
            if (key, value) not in written_since[newer.operation.id]:
                yield reader, key, newer


def _returned(said: _Said) -> int:
    return said.operation.return_time_ns or 0


def _written_after(write: _Said, reader: _Said, history: Iterable[Operation]) -> set[Pair]:
    """Returns the (key, value) pairs that were written after `write` and that `reader` could have seen.
    Reading one of them is no contradiction.
    """
    since, until = write.operation.call_time_ns, _returned(reader)
    pairs: set[Pair] = set()
    for operation in history:
        is_between = operation.call_time_ns <= until and since <= (operation.return_time_ns or -1)
        if is_between and (other := _said(operation)):
            has_later_revision = (other.revision or 0) > (write.revision or other.revision or 0)
            if write.before(other) or has_later_revision:
                pairs.update(other.written.items())
    return pairs


def _stale(said: Sequence[_Said], history: Iterable[Operation]) -> Iterator[str]:
    for reader, key, newer in _overwritten(said, history):
        written, when = newer.written[key], _when(newer, reader)
        if written is None:
            how = "it had been deleted"
        elif reader.shown[key] is None:
            how = f"{_value(written)} had been written"
        elif _value(written) == _value(reader.shown[key]):  # they differ beyond what is shown
            continue
        else:
            how = f"{_value(written)} had replaced it"
        yield f"{_answered(reader, key)}, {when} {how}"


def _asked_for(said: Sequence[_Said], _history: Iterable[Operation]) -> Iterator[str]:
    """Yields a headline if the last operation is a read of a past revision, whose data can be right although
    its header revision is wrong.
    """
    for read in said[-1:]:
        call = read.operation.call
        if isinstance(call, c.Range) and read.revision == call.revision > 0:
            yield (
                f"a read of the past revision {call.revision} on {read.who} has that revision in its header,"
                " where the newest belongs"
            )
        elif isinstance(call, c.Range) and call.revision > 0:
            yield (
                f"a read of the past revision {call.revision} on {read.who} has revision {read.revision} in"
                " its header, which was not the newest any more"
            )


def _older(said: Sequence[_Said], _history: Iterable[Operation]) -> Iterator[str]:
    """Yields a headline for each response with a lower revision than one that had returned before its
    call.
    """
    for later in reversed(said):
        for earlier in said:
            if earlier.revision is None or later.revision is None or not earlier.before(later):
                continue
            if earlier.revision > later.revision:
                did = "gave a write" if later.written else "answered from"
                when = _when(earlier, later)
                had = f"{when} {earlier.who} had answered at revision {earlier.revision}"
                yield f"{later.who} {did} revision {later.revision}, {had}"


def _reused(said: Sequence[_Said], _history: Iterable[Operation]) -> Iterator[str]:
    writers = [each for each in said if each.written and each.revision is not None]
    for first, second in pairwise(writers):
        if first.revision == second.revision:
            whose = f"both by {first.who}" if first.who == second.who else f"by {first.who} and {second.who}"
            yield f"two writes were given revision {first.revision}, {whose}"


def _early(said: Sequence[_Said], _history: Iterable[Operation]) -> Iterator[str]:
    for reader in said:
        for key, value in reader.shown.items():
            writer = next((each for each in said if (key, value) in each.written.items()), None)
            if writer is not None and reader.before(writer):
                yield f"{_answered(reader, key)}, {_when(reader, writer, 'before')} anybody wrote it"


_Rule = Callable[[Sequence[_Said], Iterable[Operation]], Iterator[str]]
_RULES: Final[Mapping[str, Sequence[_Rule]]] = {
    Code.STALE_RESPONSE.id: (_stale, _asked_for, _older),
    Code.REVISION_WENT_BACK.id: (_asked_for,),
    Code.REVISION_REUSED.id: (_older, _reused),
    Code.TWO_WRITES_WITH_ONE_REVISION.id: (_reused,),
    **{code.id: (_early,) for code in Code if code.name.startswith("RANGE_")},
}


def _plainly(explanation: Explanation) -> str:
    """Returns the fallback headline: the label with the last two operations, preferring those that got a
    response. For a finding that is not about operations, returns the first sentence of its text.
    """
    label = explanation.get("label")
    told = sorted(explanation["story"], key=lambda each: each.get("outcome") != "unknown")
    sentence = str(explanation.get("text")).partition(". ")[0].removesuffix(".")
    if not told or explanation.get("code") == Code.UNREQUESTED_WRITE.id:  # it names the writes before that
        return sentence.partition(", though ")[0]
    if explanation.get("guarantee") in (*OF_MEMBERS, "alarms"):  # a list is too long for a headline
        return f"{label}: {sentence}"
    if any("watcher" in record for record in explanation.get("records") or ()):
        return sentence.partition(", though ")[0]  # its operation is the write, which is not wrong
    if explanation.get("code") == Code.WRITE_APPLIED_TWICE.id:
        return f"revision {explanation.get('revision')} repeats {_briefly({'text': told[0]['text']})}"
    last = f"{label}: {_briefly(told[-1])}"
    others = len(explanation.get("operations") or told) - 2
    more = "" if len(told) < 3 else f" and {_briefly(told[0]) if others == 1 else f'{others} more'}"
    return last if len(told) == 1 else f"{last} contradicts {_briefly(told[-2])}{more}"


def _briefly(told: Mapping[str, Any]) -> str:
    said = str(told["text"])
    said = said if len(said) <= LONGEST_CALL else said[: LONGEST_CALL - 3] + "..."
    return f"{said} on {told['member']}" if told.get("member") else said
