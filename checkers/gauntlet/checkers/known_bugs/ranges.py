"""Recognizes two known etcd bugs in ranges (etcd#22209 and etcd#22612): sorting after the limit is applied,
and missing leases in keys-only responses.
"""

from __future__ import annotations

from collections.abc import Sequence

from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.model.compare import WrongRange, differences
from gauntlet.checkers.model.specification import select


def wrong_range(wrong: WrongRange, finding: Finding) -> Code | None:
    call = wrong.call
    if wrong.fields:
        return Code.RANGE_KEYS_ONLY_WRONG_LEASE if _only_without_leases(wrong) else None
    if call.sort_target == "key" or call.sort_order != "none" or call.filters or call.count_only:
        return None
    misordered = finding.has(Code.RANGE_WRONG_ORDER, Code.RANGE_MISSING_KEYS)
    if (misordered and _cut_then_sorted(call, wrong.found, wrong.response.kvs or ())) or _by_piece(wrong):
        return Code.RANGE_SORTED_AFTER_LIMIT
    return None


def _only_without_leases(wrong: WrongRange) -> bool:
    from_the_index = wrong.call.keys_only and wrong.call.sort_target != "value"
    leases = (kv.lease for kv in wrong.response.kvs or ())
    return from_the_index and wrong.fields == ("lease",) and not any(leases)


def _fits(call: c.Range, found: Sequence[c.KV], kvs: tuple[c.KV, ...]) -> bool:
    """Returns whether `kvs` has the keys, in the right order, that the range request should select from
    `found`. Wrong fields are ignored, because they are reported separately.
    """
    wrong = differences(call, select(call, found, None), c.RangeAnswer(None, kvs))
    return all(difference.code is Code.RANGE_WRONG_FIELD for difference in wrong)


def _cut_then_sorted(call: c.Range, found: Sequence[c.KV], kvs: tuple[c.KV, ...]) -> bool:
    """Returns whether `kvs` matches etcd's known bug of reading one pair more than the limit, and sorting
    only those pairs.
    """
    return 0 < call.limit < len(found) and _fits(call, found[: call.limit + 1], kvs)


def _by_piece(wrong: WrongRange) -> bool:
    """Returns whether a streamed range is what results if etcd sorts each piece separately, after applying
    the limit, and begins each piece after the last key of the previous one.
    """
    call, left, response = wrong.call, wrong.found, wrong.response
    sent, more = 0, True
    for size in wrong.pieces:
        piece, request = (response.kvs or ())[sent : sent + size], call._replace(limit=size)
        if not (more and (_fits(request, left, piece) or _cut_then_sorted(request, left, piece))):
            return False
        sent, more = sent + size, len(left) > size
        left = [kv for kv in left if not piece or kv.key > piece[-1].key]
    count = sent + (len(left) if more else 0)
    ended = (response.count, response.more) == (count, more) and (not more or sent == call.limit)
    return bool(wrong.pieces) and ended
