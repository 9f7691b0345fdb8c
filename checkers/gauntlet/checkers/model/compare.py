"""What etcd answers to a read or a write, given the store at a revision; and where a given answer differs.

The rules are those of etcd's documentation. Where it leaves something open (the order of pairs that a range
sorts as equal), every answer that fits is right. What an answer does not carry (None) agrees with anything.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.words import pairs, text
from gauntlet.checkers.timeline.store import View


class Difference(NamedTuple):
    """`label` names the kind of mistake, without its values."""

    label: str
    expected: str
    got: str
    code: str = ""  # where the label is no `Code`


def _plain(found: Difference | None) -> bool:
    """Is it wrong in another way than the two in which released etcd is? Those must hide nothing else."""
    exact = Code.RANGE_KEYS_ONLY_WRONG_LEASE.id, Code.RANGE_SORTED_AFTER_LIMIT.id
    return found is not None and found.code not in exact


def _differ(label: str, expected: object, got: object) -> Difference:
    return Difference(label, _words(expected), _words(got))


def _words(value: object) -> str:
    if isinstance(value, bytes):
        return repr(text(value))
    if isinstance(value, (list, tuple)) and (not value or isinstance(value[0], c.KV)):
        return pairs(value)
    if isinstance(value, (list, tuple)):
        return ", ".join(text(each) if isinstance(each, bytes) else str(each) for each in value[:5])
    return str(value)


def check(view: View, call: c.Request, answer: Any) -> Difference | None:
    """Carries the call out on the view, whole, and says where the answer is another one."""
    if isinstance(call, c.Range):
        return _range(view, call, answer)
    if isinstance(call, c.Put):
        before = _put(view, call)
        if before is None and (call.ignore_value or call.ignore_lease):
            return Difference(Code.PUT_IGNORED_MISSING_KEY, "a refusal", "no error")
        return _previous(Code.PUT_WRONG_PREV_KV, call.prev_kv, [answer.prev_kv], [before])
    if isinstance(call, c.Delete):
        return _delete(view, call, answer)
    return _txn(view, call, answer, _path(view, call))


def carry_out(view: View, call: c.Call) -> None:
    """Does to the view what the call does, whatever was answered."""
    if isinstance(call, c.Put):
        _put(view, call)
    elif isinstance(call, c.Delete):
        for kv in view.range(call.key, call.end):
            view.set(kv.key, None)
    elif isinstance(call, c.Txn):
        _branch(view, call, _path(view, call))


# ---- txns ----

_Path = tuple[bool, tuple["_Path", ...]]
"""Which way a txn goes, and its inner txns on that way: decided on the state before, for all of them."""


def _path(view: View, txn: c.Txn) -> _Path:
    succeeded = all(holds(view, compare) for compare in txn.compare)
    inner = txn.success if succeeded else txn.failure
    return succeeded, tuple(_path(view, each) for each in inner if isinstance(each, c.Txn))


_ABSENT: Final = c.KV(b"", b"", 0, 0, 0, 0)


def holds(view: View, compare: c.Compare) -> bool:
    """A compare holds for every key of its range; of no key at all it sees zeros, and no value."""
    found = view.range(compare.key, compare.end)
    if not found:
        return compare.target != "value" and related(compare, _ABSENT)
    return all(related(compare, kv) for kv in found)


def _branch(view: View, txn: c.Txn, path: _Path) -> None:
    inner = iter(path[1])
    for each in txn.success if path[0] else txn.failure:
        if isinstance(each, c.Txn):
            _branch(view, each, next(inner))
        else:
            carry_out(view, each)


def _txn(view: View, txn: c.Txn, answer: Any, path: _Path) -> Difference | None:
    found = None
    requests = txn.success if path[0] else txn.failure
    if answer.succeeded is not None and answer.succeeded != path[0]:
        found = _differ(Code.TXN_WRONG_BRANCH, _way(path[0]), _way(answer.succeeded))
    elif answer.misfit is not None:
        found = _differ(Code.TXN_WRONG_RESPONSE_KIND, *answer.misfit)
    elif answer.answers is not None and len(answer.answers) != len(requests):
        found = _differ(Code.TXN_WRONG_RESPONSE_COUNT, len(requests), len(answer.answers))
    if found is not None or answer.answers is None:
        _branch(view, txn, path)
        return found
    inner = iter(path[1])
    for request, given in zip(requests, answer.answers, strict=True):
        if isinstance(request, c.Txn):
            wrong = _txn(view, request, given, next(inner))
        else:
            wrong = check(view, request, given)
        found = found if _plain(found) else wrong or found
    return found


def _way(succeeded: bool) -> str:
    return "its compares hold" if succeeded else "its compares do not hold"


# ---- writes ----


def _put(view: View, call: c.Put) -> c.KV | None:
    before = view.get(call.key)
    revision = view.revision + 1
    value, lease = call.value, call.lease
    view.refused = view.refused or (before is None and (call.ignore_value or call.ignore_lease))
    created: int | None = revision
    version: int | None = 1
    if before is not None:
        created, version = before.create_revision, None if before.version is None else before.version + 1
        value = before.value or b"" if call.ignore_value else value
        lease = before.lease or 0 if call.ignore_lease else lease
    view.set(call.key, c.KV(call.key, value, created, revision, version, lease))
    return before


def _delete(view: View, call: c.Delete, answer: c.DeleteAnswer) -> Difference | None:
    gone = view.range(call.key, call.end)
    for kv in gone:
        view.set(kv.key, None)
    if answer.deleted is not None and answer.deleted != len(gone):
        return _differ(Code.DELETE_WRONG_COUNT, f"{len(gone)} deleted", f"{answer.deleted} deleted")
    if answer.prev_kvs is None:
        return None
    return _previous(Code.DELETE_WRONG_PREV_KV, call.prev_kv, answer.prev_kvs, gone)


def _previous(
    code: Code, asked: bool, got: Sequence[c.KV | None], due: Sequence[c.KV | None]
) -> Difference | None:
    given = [kv for kv in got if kv is not None]
    wanted = [kv for kv in due if kv is not None] if asked else []
    if len(given) != len(wanted) or not all(map(agrees, given, wanted)):
        return _differ(code, wanted, given)
    return None


# ---- ranges ----

_FIELDS: Final = ("key", "value", "create_revision", "mod_revision", "version", "lease")


def agrees(got: c.KV, due: c.KV) -> bool:
    """Equal in all that is told."""
    return got == due or all(a is None or b is None or a == b for a, b in zip(got, due, strict=True))


def _range(view: View, call: c.Range, answer: c.RangeAnswer) -> Difference | None:
    if answer.revision is not None and call.revision > answer.revision:
        return _differ(Code.RANGE_OF_FUTURE_REVISION, "a refusal", f"revision {answer.revision}")
    if 0 < call.revision < view.store.first:
        return None  # of a time before all that is known
    there = view.at(call.revision).range(call.key, call.end)
    if answer.count is not None and answer.count != len(there):
        listed = {kv.key for kv in answer.kvs or ()}
        lost = (f", among them {text(kv.key)}" for kv in there if kv.key not in listed)
        named = next(lost, "") if len(listed) == answer.count and not call.count_only else ""
        return _differ(Code.RANGE_WRONG_COUNT, f"{len(there)} keys{named}", f"{answer.count} keys")
    if answer.kvs is None:
        return None
    if call.count_only:
        if answer.kvs:
            return _differ(Code.RANGE_IGNORED_COUNT_ONLY, "no keys", answer.kvs)
        return _differ(Code.RANGE_WRONG_MORE, False, True) if answer.more else None
    passing = [kv for kv in there if _passes(call, kv)] if call.filters else there
    target = call.sort_target
    due = passing
    if target != "key" or call.sort_order == "descend":
        due = sorted(passing, key=lambda kv: element(kv, target), reverse=call.sort_order == "descend")
    more = 0 < call.limit < len(due)
    if more:
        due = due[: call.limit]
    if answer.more is not None and answer.more != more:
        return _differ(Code.RANGE_WRONG_MORE, more, answer.more)
    got = answer.kvs
    if tuple(due) == got:
        return None
    known = {kv.key: kv for kv in passing}
    no_lease = None
    for kv in got:
        right = known.get(kv.key)
        if right is None:
            return _differ(Code.RANGE_EXTRA_KEY, due, got)
        if call.keys_only:
            right = right._replace(value=b"")
        if not agrees(kv, right):
            told = zip(_FIELDS, kv, right, strict=True)
            wrong = [(name, a, b) for name, a, b in told if None not in (a, b) and a != b]
            about = " in keys_only" if call.keys_only else ""
            label = f"range gave a wrong {' and '.join(name for name, _, _ in wrong)}{about}"
            meant, told_so = (
                f"{text(kv.key)} with {', '.join(f'{each[0]} {_words(each[side])}' for each in wrong)}"
                for side in (2, 1)
            )
            only_lease = call.keys_only and agrees(kv._replace(lease=right.lease), right)
            if not only_lease or target == "value" or any(each.lease for each in (() if no_lease else got)):
                return Difference(label, meant, told_so, Code.RANGE_WRONG_FIELD.id)
            no_lease = no_lease or Difference(label, meant, told_so, Code.RANGE_KEYS_ONLY_WRONG_LEASE.id)
    if len({kv.key for kv in got}) != len(got):
        return _differ(Code.RANGE_DUPLICATE_KEY, due, got)
    elements = [element(known[kv.key], target) for kv in got]
    wanted = [element(kv, target) for kv in due]
    if elements != wanted:
        same = sorted(elements) == sorted(wanted)
        label = Code.RANGE_WRONG_ORDER if same else Code.RANGE_MISSING_KEYS
        read = there[: call.limit + 1]
        cut_first = (
            more
            and _sorts_without_order(call)
            and all(kv.key <= read[-1].key for kv in got)
            and elements == sorted(element(kv, target) for kv in read)[:-1]
        )
        return _differ(label, due, got)._replace(code=Code.RANGE_SORTED_AFTER_LIMIT.id if cut_first else "")
    return no_lease


def _sorts_without_order(call: c.Range) -> bool:
    return call.sort_target != "key" and call.sort_order == "none" and not (call.filters or call.count_only)


def sorted_by_piece(view: View, call: c.Range, answer: c.RangeAnswer, sizes: Sequence[int]) -> bool:
    """Is it the stream that results if each piece is cut before it is sorted, and the next begins behind its
    last key?"""
    kvs, start, sent, more = answer.kvs or (), call.key, 0, True
    for size in sizes:
        piece, asked = kvs[sent : sent + size], call._replace(key=start, limit=size)
        if not more or _plain(_range(view, asked, c.RangeAnswer(answer.revision, piece))):
            return False
        more = len(view.at(call.revision).range(start, call.end)) > size
        start, sent = piece[-1].key + b"\0" if piece else start, sent + size
    rest = len(view.at(call.revision).range(start, call.end)) if more else 0
    ended = (answer.count, answer.more) == (sent + rest, more) and (not more or sent == call.limit)
    return ended and _sorts_without_order(call)


def _passes(call: c.Range, kv: c.KV) -> bool:
    mod, create = kv.mod_revision or 0, kv.create_revision or 0
    return (
        (not call.min_mod_revision or mod >= call.min_mod_revision)
        and (not call.max_mod_revision or mod <= call.max_mod_revision)
        and (not call.min_create_revision or create >= call.min_create_revision)
        and (not call.max_create_revision or create <= call.max_create_revision)
    )


def element(kv: c.KV, target: str) -> bytes | int:
    """What a range is sorted by."""
    match target:
        case "key":
            return kv.key
        case "value":
            return kv.value or b""
        case "version":
            return kv.version or 0
        case "create":
            return kv.create_revision or 0
    return kv.mod_revision or 0


def related(compare: c.Compare, kv: c.KV) -> bool:
    """Does the compare hold for this pair?"""
    wanted: Any = compare.value  # a number, or bytes, as what it is compared with
    held: Any
    if compare.target == "value":
        held = kv.value or b""
    elif compare.target == "lease":
        held = kv.lease or 0
    else:
        held = element(kv, compare.target)
    match compare.result:
        case "=":
            return bool(held == wanted)
        case "!=":
            return bool(held != wanted)
        case ">":
            return bool(held > wanted)
    return bool(held < wanted)
