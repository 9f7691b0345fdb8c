"""Every pair of a request's options, in every place where the request can stand.

The options are the fields in the API's descriptors, so those of a new version are covered as they come. Each
request sets one or two of them, and at times a third: more would leave nothing of the response.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import combinations, product
from random import Random
from typing import Any, Final

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.conformance.sequences.changes import LEASES, LONG_TTL
from gauntlet.harness.conformance.sequences.steps import COMPACTED, NOW, Call, Step, Wait, call, watch
from gauntlet.workloads.client import compare, delete, get, put, txn
from gauntlet.workloads.requests import kind_of
from google.protobuf.descriptor import FieldDescriptor

BEGIN, END = b"o/", b"o0"
_FIRST, _SCRATCH = BEGIN + b"a", BEGIN + b"x"
_MIDDLE: Final = COMPACTED + 4  # of the revisions that `store` writes
_VALUES: Final[Mapping[str, Sequence[Any]]] = {
    "range end": (END, BEGIN + b"d"),
    "revision": (_MIDDLE,),
    "count": (2,),
    "lease": (LEASES[1], 4711),
    "value": (b"new",),
}
"""By the kind of a field."""
_READ_REVISIONS: Final = (_MIDDLE, COMPACTED - 1, NOW + 100)
_TRUE: Final = compare(b"absent", "version", "=", 0)
_FALSE: Final = compare(b"absent", "version", ">", 0)
_CATCH_UP_SECONDS: Final = 0.25  # members serve watchers that are behind ten times a second

Fields = dict[str, Any]
Part = list[Step]

_PLACES: Final[Sequence[Callable[[pb.RequestOp], Call]]] = (
    lambda operation: call("KV/Txn", success=[operation]),
    lambda operation: call("KV/Txn", compare=[_FALSE], failure=[operation, get(BEGIN, END)]),
    lambda operation: call("KV/Txn", compare=[_TRUE], success=[get(_FIRST)], failure=[operation]),
    lambda operation: call("KV/Txn", success=[txn([_FALSE], [get(_FIRST)], [operation])]),
    lambda operation: call("KV/Txn", success=[put(BEGIN + b"cc", b"early"), operation]),
)
"""Alone in a txn, in the other branch, in one that is not taken, in an inner txn, and after a write."""


def store() -> Part:
    """Keys whose names, values, versions and revisions all sort differently."""
    steps: Part = [call("Lease/LeaseGrant", ID=lease, TTL=LONG_TTL) for lease in LEASES[:2]]
    steps += [call("KV/Put", key=b"absent/before"), call("KV/Compact", revision=NOW)]
    for name, value in zip("dbfaecbdbe", "3815926047", strict=True):
        lease = LEASES[0] if name in "bc" else 0
        steps.append(call("KV/Put", key=BEGIN + name.encode(), value=value.encode(), lease=lease))
    return [*steps, call("KV/DeleteRange", key=BEGIN + b"f")]


def values_of(field: FieldDescriptor) -> Sequence[Any]:
    """Returns the values that are tried, beside the default."""
    if field.enum_type is not None:
        numbers = [value.number for value in field.enum_type.values]
        return [*([number] for number in numbers), numbers] if field.is_repeated else numbers[1:]
    if field.type == field.TYPE_BOOL:
        return (True,)
    if field.name in ("revision", "start_revision"):
        return _READ_REVISIONS
    return _VALUES[kind_of(field)]


def pairs(request: Any, random: Random, fixed: Sequence[str] = ("key",)) -> Iterator[Fields]:
    """Yields no option, each one, and each two, with every combination of their values."""
    options = {field.name: values_of(field) for field in request.DESCRIPTOR.fields if field.name not in fixed}
    for size in range(3):
        for names in combinations(options, size):
            for values in product(*(options[name] for name in names)):
                yield dict(zip(names, values, strict=True))
    for names in combinations(options, 3):
        if random.random() < 0.25:
            yield {
                name: random.choice(options[name][:1] if "revision" in name else options[name])
                for name in names
            }


def reads(random: Random) -> Iterator[Part]:
    for fields in pairs(pb.RangeRequest, random, fixed=("key", "range_end")):
        operation = get(_FIRST, END, **fields)
        yield [Call("KV/Range", operation.request_range)]
        yield [Call("KV/RangeStream", operation.request_range)]
        yield [call("KV/Range", key=BEGIN + b"b", **fields)]
        for place in _PLACES:
            yield [place(operation)]


def ways_to_read(key: bytes) -> Iterator[Call]:
    """Yields a read of the key with each option, as a stream, and at each place of a transaction."""
    operation = get(key)
    yield Call("KV/Range", operation.request_range)
    yield Call("KV/RangeStream", operation.request_range)
    for field in pb.RangeRequest.DESCRIPTOR.fields:
        if field.name != "key":
            yield call("KV/Range", key=key, **{field.name: values_of(field)[0]})
    for place in _PLACES:
        yield place(operation)
    local = get(key, serializable=True)
    yield call("KV/Txn", success=[local, operation])
    yield call("KV/Txn", compare=[_FALSE], success=[local], failure=[operation])


def comparisons(random: Random) -> Iterator[Part]:
    """Each target and result, over a key, a missing one and ranges, with operands on both sides."""
    operands: Mapping[str, Sequence[Any]] = {
        "version": (0, 1, 3),
        "create": (0, COMPACTED + 2, _MIDDLE),
        "mod": (0, _MIDDLE, COMPACTED + 9),
        "value": (b"", b"4", b"5"),
        "lease": (0, LEASES[0]),
    }
    spans = [(BEGIN + b"b", b""), (BEGIN + b"f", b""), (_FIRST, BEGIN + b"c"), (BEGIN + b"b", BEGIN + b"e")]
    spans.append((BEGIN + b"f", BEGIN + b"g"))
    for (target, values), result, (key, end) in product(operands.items(), ("=", "!=", "<", ">"), spans):
        for value in values:
            condition = compare(key, target, result, value, end)
            inner = txn([condition], [get(key)])
            places = [
                call("KV/Txn", compare=[_TRUE, condition]),
                call("KV/Txn", compare=[condition, _TRUE], success=[put(_SCRATCH)]),
                call("KV/Txn", success=[txn([_FALSE], [txn([_TRUE])]), inner]),
                call("KV/Txn", compare=[_FALSE], success=[txn([_TRUE])], failure=[inner, txn([_FALSE])]),
            ]
            yield [random.choice(places)]


def writes(random: Random) -> Iterator[Part]:
    """Each meets a key that is missing, one with a lease, and one without."""
    below = _SCRATCH + b"/1"
    states = [
        [delete(_SCRATCH)],
        [put(_SCRATCH, b"old"), put(below)],
        [put(_SCRATCH, b"old", lease=LEASES[0])],
    ]
    operations = [put(_SCRATCH, **fields) for fields in pairs(pb.PutRequest, random)]
    operations += [delete(_SCRATCH, **fields) for fields in pairs(pb.DeleteRangeRequest, random)]
    for operation, state in product(operations, states):
        alone = Call("KV/DeleteRange", operation.request_delete_range)
        if operation.HasField("request_put"):
            alone = Call("KV/Put", operation.request_put)
        for request in (alone, *(place(operation) for place in random.sample(_PLACES, 2))):
            yield [call("KV/Txn", success=state), request]


def watches(random: Random) -> Iterator[Part]:
    """The watchers get the history, and then puts and deletes as they happen."""
    for number, fields in enumerate(pairs(pb.WatchCreateRequest, random), start=1000):
        if "watch_id" in fields:
            fields["watch_id"] = number
        yield [watch(key=BEGIN + b"b", **fields)]
    yield [Wait(_CATCH_UP_SECONDS)]
    yield [call("KV/Txn", success=[delete(BEGIN + b"b"), put(BEGIN + b"c", b"new")])]
    yield [call("KV/Put", key=BEGIN + b"b", value=b"again")]
    yield [call("Lease/LeaseRevoke", ID=LEASES[0]), call("KV/Put", key=BEGIN + b"b"), Wait(_CATCH_UP_SECONDS)]
