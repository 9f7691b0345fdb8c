"""Every field of every request shows in its words. The cases are generated from the API's descriptors."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.api.messages.plain import plain
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.words import answer_words, call_words
from gauntlet.checkers.explain.story import describe
from gauntlet.workloads.client import PATHS
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message
from support.history_lines import call, run_of, watcher

Path = tuple[FieldDescriptor, ...]
DEEPEST = 5  # fields in a path: those of a request in a txn in a txn
UNARY = [rpc for rpc, path in PATHS.items() if services[path].unary]


def paths(message: Descriptor, above: Path = ()) -> Iterator[Path]:
    """Yields the way to each field that is no message."""
    for field in message.fields if len(above) < DEEPEST else ():
        if field.message_type is None:
            yield (*above, field)
        else:
            yield from paths(field.message_type, (*above, field))


def values(field: FieldDescriptor) -> list[object]:
    if field.enum_type is not None:
        return [value.number for value in field.enum_type.values if value.number or field.is_repeated]
    return [{field.TYPE_BOOL: True, field.TYPE_BYTES: b"x", field.TYPE_STRING: "x"}.get(field.type, 7)]


def request_with(kind: type[Message], path: Path, value: object) -> dict:
    """value: None leaves the last field of the path unset."""
    request = inner = kind()
    *above, last = path
    for field in above:
        inner = getattr(inner, field.name).add() if field.is_repeated else getattr(inner, field.name)
        inner.SetInParent()
    if isinstance(inner, pb.Compare) and last.containing_oneof:  # only the operand of its target counts
        inner.target = pb.Compare.CompareTarget.Value(last.name.removesuffix("_revision").upper())
    if value is not None and last.is_repeated:
        getattr(inner, last.name).append(value)
    elif value is not None:
        setattr(inner, last.name, value)
    return plain(request)


def unshown(kind: type[Message], words) -> list[str]:
    """Returns the fields of which two values have the same words."""
    found = []
    for path in paths(kind.DESCRIPTOR):
        variants = [words(request_with(kind, path, value)) for value in (None, *values(path[-1]))]
        if len(set(variants)) < len(variants):
            found.append(".".join(field.name for field in path))
    return found


@pytest.mark.parametrize("rpc", UNARY)
def test_each_field_of_a_request_changes_its_words(rpc):
    def words(request):
        return describe(run_of(call(rpc, 1, request)).history[0])

    assert unshown(services[PATHS[rpc]].request, words) == []


def test_each_option_of_a_watch_changes_its_words():
    def words(request):
        return str(run_of(watcher(request)).watches[0].request)

    assert unshown(pb.WatchCreateRequest, words) == ["watch_id"], "a watcher is named by its stream"


def test_the_cases_reach_into_nested_txns():
    names = [".".join(field.name for field in path) for path in paths(pb.TxnRequest.DESCRIPTOR)]
    assert "failure.request_txn.success.request_range.max_mod_revision" in names


def test_comparisons_that_are_left_out_are_counted():
    txn = c.Txn(compare=(c.Compare(b"k", "version", "=", 1),) * 5)
    assert call_words(txn).endswith("version of k = 1 and 2 more then nothing)")


def test_a_count_without_keys_is_shown():
    assert answer_words(c.RangeAnswer(4, (), count=9)) == "count 9 (revision 4)"
