"""Generates requests with every pair of options, both alone and at each position in a transaction.

The options are the fields in the API's descriptors, so those of a new version are covered automatically. Each
request sets one or two of them, and sometimes a third: more would leave the response empty.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import combinations, product
from typing import Any, Final

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.conformance.sequences.random_values import LONG_TTL, Names
from gauntlet.harness.conformance.sequences.steps import COMPACTED, NOW, Call, Step, Wait, call, watch
from gauntlet.workloads.client import compare, delete, get, put, txn
from gauntlet.workloads.requests import INTEGERS, kind_of
from google.protobuf.descriptor import FieldDescriptor

BEGIN, END = b"o/", b"o0"
_FIRST, _SCRATCH = BEGIN + b"a", BEGIN + b"x"
_LETTERS: Final = "abcdefgh"  # of the store's keys, of which f is deleted
_WRITES: Final = 14  # that fill the store
_EDGES: Final = 0.1  # their share among limits and revision filters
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
"""Functions that wrap an operation in a txn, each at a different position.

The positions are: alone, in the failure branch, in a branch that is not taken, in a nested txn, and after a
write.
"""


def store(names: Names) -> Part:
    """Returns writes that fill the store in random order, so keys, values, versions and revisions sort
    differently.
    """
    random = names.random
    steps: Part = [call("Lease/LeaseGrant", ID=lease, TTL=LONG_TTL) for lease in names.leases[:2]]
    steps.append(call("KV/DeleteRange", key=BEGIN, range_end=END))
    steps += [call("KV/Put", key=b"absent/before"), call("KV/Compact", revision=NOW)]
    letters = [*_LETTERS, *random.choices(_LETTERS, k=_WRITES - len(_LETTERS))]
    for letter in random.sample(letters, _WRITES):
        lease = names.leases[0] if letter in "bc" else 0
        value = b"%d" % random.randrange(10)
        steps.append(call("KV/Put", key=BEGIN + letter.encode(), value=value, lease=lease))
    return [*steps, call("KV/DeleteRange", key=BEGIN + b"f")]


def _revision_of_a_write(names: Names) -> int:
    return COMPACTED + names.random.randint(1, _WRITES)


def values_of(field: FieldDescriptor, names: Names) -> Sequence[Any]:
    """Returns a few non-default test values for a request field, one of each kind, the most ordinary first.

    For `revision`, these are a past write's, a compacted and a future revision. `names` supplies random keys,
    leases and values.
    """
    random = names.random
    if field.enum_type is not None:
        numbers = [value.number for value in field.enum_type.values]
        return [*([number] for number in numbers), numbers] if field.is_repeated else numbers[1:]
    if field.type == field.TYPE_BOOL:
        return [True]
    if field.name in ("revision", "start_revision"):
        return [_revision_of_a_write(names), COMPACTED - 1, NOW + 100]
    match kind_of(field):
        case "revision" | "count" if random.random() < _EDGES:
            return [random.choice([number for number in INTEGERS if number])]
        case "revision":
            return [_revision_of_a_write(names)]
        case "count":
            return [random.randint(1, 3)]
        case "range end":
            return [END, BEGIN + random.choice(_LETTERS[2:]).encode()]
        case "lease":
            return [names.leases[1], names.unused_lease()]
        case "value":
            return [names.value()]
        case kind:
            return [names.requests.draw(kind)]


def pairs(request: Any, names: Names, fixed: Sequence[str] = ("key",)) -> Iterator[Fields]:
    """Yields dicts of the request's optional fields to set, for pairwise testing: none, each alone, each
    pair, and some random triples.

    Singles and pairs come with every combination of their test values. `names` supplies random keys, leases
    and values, and the fields in `fixed` are left out.
    """
    fields = [field for field in request.DESCRIPTOR.fields if field.name not in fixed]
    for size in range(3):
        for chosen in combinations(fields, size):
            for values in product(*(values_of(field, names) for field in chosen)):
                yield {field.name: value for field, value in zip(chosen, values, strict=True)}
    for chosen in combinations(fields, 3):
        if names.random.random() < 0.25:
            yield {field.name: _any_value_of(field, names) for field in chosen}


def _any_value_of(field: FieldDescriptor, names: Names) -> Any:
    """Returns a random value for the field.

    A revision is always one that the store has, or the store would not look at the other options.
    """
    values = values_of(field, names)
    return values[0] if "revision" in field.name else names.random.choice(values)


def reads(names: Names) -> Iterator[Part]:
    """Yields groups of steps that read with every pair of options, as Range, as RangeStream and in txns.

    Each way of sending gets its own data and option values, because most bugs of a pair show only for some.
    """
    ways: list[Callable[[pb.RequestOp], Call]] = [
        lambda operation: Call("KV/Range", operation.request_range),
        lambda operation: Call("KV/RangeStream", operation.request_range),
        *_PLACES,
    ]
    for way in ways:
        yield store(names)
        for fields in pairs(pb.RangeRequest, names, fixed=("key", "range_end")):
            yield [way(get(_FIRST, END, **fields))]
    yield store(names)
    for fields in pairs(pb.RangeRequest, names, fixed=("key", "range_end")):
        yield [call("KV/Range", key=BEGIN + names.random.choice(_LETTERS).encode(), **fields)]


def ways_to_read(key: bytes, names: Names) -> Iterator[Call]:
    """Yields steps that read the key in every way: with each option, as a stream, and within txns.

    The read appears at each possible position in a txn.
    """
    operation = get(key)
    yield Call("KV/Range", operation.request_range)
    yield Call("KV/RangeStream", operation.request_range)
    for field in pb.RangeRequest.DESCRIPTOR.fields:
        if field.name != "key":
            yield call("KV/Range", key=key, **{field.name: values_of(field, names)[0]})
    for place in _PLACES:
        yield place(operation)
    local = get(key, serializable=True)
    yield call("KV/Txn", success=[local, operation])
    yield call("KV/Txn", compare=[_FALSE], success=[local], failure=[operation])


def comparisons(names: Names) -> Iterator[Part]:
    """Yields txns that use each compare target and operator on an existing key, a missing key and ranges.

    The operands lie both below and above the stored values.
    """
    random = names.random
    operands: Mapping[str, Sequence[Any]] = {
        "version": (0, 1, random.randint(2, 3)),
        "create": (0, _revision_of_a_write(names), _revision_of_a_write(names)),
        "mod": (0, _revision_of_a_write(names), _revision_of_a_write(names)),
        "value": (b"", *(b"%d" % digit for digit in random.sample(range(10), 2))),
        "lease": (0, names.leases[0]),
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


def writes(names: Names) -> Iterator[Part]:
    """Yields puts and deletes with every pair of options, on a missing key and on keys with and without a
    lease.
    """
    below = _SCRATCH + b"/1"
    states = [
        [delete(_SCRATCH)],
        [put(_SCRATCH, b"old"), put(below)],
        [put(_SCRATCH, b"old", lease=names.leases[0])],
    ]
    operations = [put(_SCRATCH, **fields) for fields in pairs(pb.PutRequest, names)]
    operations += [delete(_SCRATCH, **fields) for fields in pairs(pb.DeleteRangeRequest, names)]
    for operation, state in product(operations, states):
        alone = Call("KV/DeleteRange", operation.request_delete_range)
        if operation.HasField("request_put"):
            alone = Call("KV/Put", operation.request_put)
        for request in (alone, *(place(operation) for place in names.random.sample(_PLACES, 2))):
            yield [call("KV/Txn", success=state), request]


def watches(names: Names) -> Iterator[Part]:
    """Yields steps that create a watch for every pair of options, followed by writes.

    The watches thus get both past events and live puts and deletes.
    """
    for number, fields in enumerate(pairs(pb.WatchCreateRequest, names), start=1000):
        if "watch_id" in fields:
            fields["watch_id"] = number
        yield [watch(key=BEGIN + b"b", **fields)]
    yield [Wait(_CATCH_UP_SECONDS)]
    yield [call("KV/Txn", success=[delete(BEGIN + b"b"), put(BEGIN + b"c", b"new")])]
    yield [call("KV/Put", key=BEGIN + b"b", value=b"again")]
    revoke = call("Lease/LeaseRevoke", ID=names.leases[0])
    yield [revoke, call("KV/Put", key=BEGIN + b"b"), Wait(_CATCH_UP_SECONDS)]
