"""Compares a recorded response with the one that the model of etcd specifies.

Where the specification leaves a choice open, every choice is accepted. A field that was not recorded, or is
not known, is None and matches anything. Headers are not compared, because the caller has used them to choose
the state.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.words import pairs, text
from gauntlet.checkers.model.specification import Selection, field, passing, select
from gauntlet.checkers.model.state import Change


class WrongRange(NamedTuple):
    """The evidence for a wrong range response: the request, all key-value pairs that were in the range, and
    the response.

    `fields` names the wrong fields of a pair. For a streamed range, `pieces` is the number of pairs in each
    message.
    """

    call: c.Range
    found: Sequence[c.KV]
    response: c.RangeAnswer
    pieces: Sequence[int] = ()
    fields: tuple[str, ...] = ()


class Difference(NamedTuple):
    """One way in which a recorded response differs from the specified response.

    `expected` and `got` are text for a report. `label` is the label of `code`, or a more exact one.
    """

    code: Code
    label: str
    expected: str
    got: str
    evidence: WrongRange | None = None


def agrees(one: c.KV, other: c.KV) -> bool:
    """Returns whether two key-value pairs are equal in every field that is known (not None) in both."""
    return one == other or all(a is None or b is None or a == b for a, b in zip(one, other, strict=True))


def same_changes(one: Sequence[Change], other: Sequence[Change]) -> bool:
    """Returns whether two lists have the same changes in the same order, ignoring unknown (None) fields."""
    return len(one) == len(other) and all(
        a == b or (a.kv is not None and b.kv is not None and agrees(a.kv, b.kv))
        for a, b in zip(one, other, strict=True)
    )


def differences(call: Any, expected: Any, got: Any, pieces: Sequence[int] = ()) -> list[Difference]:
    """Returns the differences between the expected and the recorded response to `call`.

    Neither response may be an error. One kind of difference does not hide another. For a streamed range,
    `pieces` is the number of key-value pairs in each message.
    """
    if expected == got:
        return []
    if isinstance(call, c.Txn):
        return _txn(call, expected, got)
    if isinstance(call, c.Range):
        found = expected.found if isinstance(expected, Selection) else expected.kvs
        return [] if found is None else list(_range(WrongRange(call, found, got, pieces), expected))
    return [_difference(*found) for found in _other(call, expected, got)]


def _difference(code: Code, expected: object, got: object, evidence: WrongRange | None = None) -> Difference:
    return Difference(code, code, _words(expected), _words(got), evidence)


def _words(value: Any) -> str:
    if isinstance(value, (list, tuple)) and all(isinstance(item, c.KV) for item in value):
        return pairs(value)
    return repr(text(value)) if isinstance(value, bytes) else str(value)


def _txn(call: c.Txn, expected: Any, got: c.TxnAnswer) -> list[Difference]:
    if got.succeeded not in (None, expected.succeeded):
        success, failure = "the branch of success", "the branch of failure"
        due, taken = (success, failure) if expected.succeeded else (failure, success)
        return [_difference(Code.TXN_WRONG_BRANCH, due, taken)]
    if got.misfit is not None:
        return [_difference(Code.TXN_WRONG_RESPONSE_KIND, *got.misfit)]
    if got.answers is None:
        return []
    if len(got.answers) != len(expected.answers):
        return [_difference(Code.TXN_WRONG_RESPONSE_COUNT, len(expected.answers), len(got.answers))]
    branch = call.success if expected.succeeded else call.failure
    return [
        found
        for inner in map(differences, branch, expected.answers, got.answers, strict=False)
        for found in inner
    ]


def _range(evidence: WrongRange, expected: Any) -> Iterator[Difference]:
    call, got = evidence.call, evidence.response
    if got.count not in (None, expected.count):
        yield _wrong_count(evidence)
    elif got.kvs and call.count_only:
        yield _difference(Code.RANGE_IGNORED_COUNT_ONLY, "no keys", got.kvs)
    elif got.more not in (None, expected.more):
        yield _difference(Code.RANGE_WRONG_MORE, expected.more, got.more, evidence)
    elif got.kvs not in (None, expected.kvs):
        yield from _pairs(evidence, expected.kvs, got.kvs or ())


def _wrong_count(evidence: WrongRange) -> Difference:
    call, found, got = evidence[:3]
    if got.kvs and not call.count_only and not wrong_pairs(evidence):
        count = f"the right keys, but {got.count} in the field count"
        return _difference(Code.RANGE_WRONG_COUNT, f"a count of {len(found)}", count, evidence)
    return _by_numbers(Code.RANGE_WRONG_COUNT, evidence)


def _by_numbers(code: Code, evidence: WrongRange) -> Difference:
    """Returns a difference that states how many keys the range response has and should have, and names a
    missing key if possible.
    """
    call, found, got = evidence[:3]
    listed = {kv.key for kv in got.kvs or ()}
    lost = (f", among them {text(kv.key)}" for kv in found if kv.key not in listed)
    named = next(lost, "") if len(listed) == got.count and not call.count_only else ""
    return _difference(code, f"{len(found)} keys{named}", f"{got.count} keys", evidence)


def wrong_pairs(evidence: WrongRange) -> list[Difference]:
    """Returns the differences between the expected and the recorded key-value pairs of a range response.

    The comparison of whole responses (`differences`) omits these if the response's `count` or `more` is
    wrong.
    """
    call, found, got = evidence[:3]
    if got.kvs is None or call.count_only:
        return []
    is_short = len(got.kvs) == (got.count or 0) < len(found)
    return [
        _by_numbers(wrong.code, evidence) if is_short and wrong.code is Code.RANGE_MISSING_KEYS else wrong
        for wrong in _pairs(evidence, select(call, found, None).kvs or (), got.kvs)
    ]


def _pairs(evidence: WrongRange, expected: Sequence[c.KV], got: Sequence[c.KV]) -> Iterator[Difference]:
    call = evidence.call
    stored = {kv.key: kv for kv in passing(call, evidence.found)}
    reported = set()
    for kv in got:
        if kv.key not in stored:
            yield _difference(Code.RANGE_EXTRA_KEY, expected, got, evidence)
            return
        right = stored[kv.key]._replace(value=b"") if call.keys_only else stored[kv.key]
        if agrees(kv, right):
            continue
        values = zip(kv._fields, kv, right, strict=True)
        wrong = tuple(name for name, one, other in values if None not in (one, other) and one != other)
        if wrong not in reported:
            reported.add(wrong)
            label = f"range gave a wrong {' and '.join(wrong)}{' in keys_only' if call.keys_only else ''}"
            sides = _with_fields(right, wrong), _with_fields(kv, wrong)
            yield Difference(Code.RANGE_WRONG_FIELD, label, *sides, evidence._replace(fields=wrong))
    if len({kv.key for kv in got}) != len(got):
        yield _difference(Code.RANGE_DUPLICATE_KEY, expected, got, evidence)
    elif call.sort_target in c.SORT_TARGETS:
        due, order = ([field(stored[kv.key], call.sort_target) for kv in kvs] for kvs in (expected, got))
        if order != due:
            code = Code.RANGE_WRONG_ORDER if sorted(order) == sorted(due) else Code.RANGE_MISSING_KEYS
            yield _difference(code, expected, got, evidence)


def _with_fields(kv: c.KV, names: Sequence[str]) -> str:
    return f"{text(kv.key)} with {', '.join(f'{name} {_words(getattr(kv, name))}' for name in names)}"


def _other(call: Any, expected: Any, got: Any) -> Iterator[tuple[Code, object, object]]:
    match got:
        case c.PutAnswer():
            due, given = ([kv] if kv else [] for kv in (expected.prev_kv, got.prev_kv))
            if not _same_pairs(due, given):
                yield Code.PUT_WRONG_PREV_KV, due, given
        case c.DeleteAnswer():
            if got.deleted not in (None, expected.deleted):
                yield Code.DELETE_WRONG_COUNT, f"{expected.deleted} deleted", f"{got.deleted} deleted"
            elif got.prev_kvs is not None and not _same_pairs(expected.prev_kvs, got.prev_kvs):
                yield Code.DELETE_WRONG_PREV_KV, expected.prev_kvs, got.prev_kvs
        case c.GrantAnswer():  # the least TTL depends on the election timeout
            if call.id not in (0, got.id) or (got.ttl and not got.id):
                yield Code.WRONG_LEASE_ID, f"lease {call.id:x}", f"lease {got.id:x}"
            elif got.ttl is not None and got.ttl < max(call.ttl, 1):
                yield Code.WRONG_GRANTED_TTL, f"at least {max(call.ttl, 1)} s", f"{got.ttl} s"
        case c.KeepAliveAnswer() if (expected.ttl > 0) != (got.ttl > 0):
            yield Code.WRONG_GRANTED_TTL, f"{expected.ttl} s", f"{got.ttl} s"
        case c.TimeToLiveAnswer():
            if (expected.ttl < 0) != (got.ttl < 0):
                yield Code.WRONG_GRANTED_TTL, f"{expected.ttl} s", f"{got.ttl} s"
            elif expected.granted_ttl and got.granted_ttl not in (None, expected.granted_ttl):
                yield Code.WRONG_GRANTED_TTL, f"{expected.granted_ttl} s", f"{got.granted_ttl} s"
            elif got.keys is not None and tuple(sorted(got.keys)) != expected.keys:
                yield Code.WRONG_LEASE_KEYS, expected.keys, got.keys
        case c.LeasesAnswer() if tuple(sorted(got.ids)) != expected.ids:
            yield Code.LEASE_NOT_LISTED, expected.ids, got.ids


def _same_pairs(one: Sequence[c.KV], other: Sequence[c.KV]) -> bool:
    return len(one) == len(other) and all(map(agrees, one, other, strict=True))
