"""Requests drawn from their description: every field has a kind, and values meet."""

from __future__ import annotations

import random
from collections.abc import Iterator

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.workloads.api import RPCS
from gauntlet.workloads.requests import KINDS, Requests, World, kind_of, topics_in
from gauntlet.workloads.workload import Swarm
from google.protobuf.descriptor import Descriptor, FieldDescriptor


def fields(message: Descriptor, seen: set[str]) -> Iterator[FieldDescriptor]:
    if message.full_name in seen:
        return
    seen.add(message.full_name)
    for each in message.fields:
        yield each
        if each.message_type is not None:
            yield from fields(each.message_type, seen)


def test_every_field_that_is_drawn_has_a_kind_of_value() -> None:
    """A field that a new version brings fails here until somebody says what belongs into it."""
    seen: set[str] = set()
    for info in services.values():
        if info.service.endswith(("KV", "Watch", "Lease", "Auth", "Cluster", "Maintenance")):
            for each in fields(info.request.DESCRIPTOR, seen):
                if each.message_type is None and each.enum_type is None and each.type != each.TYPE_BOOL:
                    assert kind_of(each) in KINDS


def test_requests_follow_the_seed_and_are_about_few_keys() -> None:
    def draw(seed: int) -> list[bytes]:
        world = World(keys=[b"a", b"b"], leases=[7], members=[1])
        requests = Requests(world, Swarm(seed), random.Random(seed))
        paths = [path for path, info in services.items() if path.rpartition(".")[2] in RPCS and info.unary]
        return [requests.fill(services[path].request()).SerializeToString() for path in paths * 20]

    assert draw(3) == draw(3)
    assert draw(3) != draw(4)


def test_the_operand_of_a_compare_belongs_to_its_target() -> None:
    requests = Requests(World(keys=[b"a"]), Swarm(1), random.Random(1))
    for _ in range(200):
        compare = requests.fill(pb.Compare())
        name = pb.Compare.CompareTarget.Name(compare.target).lower()
        chosen = compare.WhichOneof("target_union")
        assert chosen.removesuffix("_revision") == name


def test_puts_that_keep_a_value_seldom_bring_another() -> None:
    both = kept = 0
    for seed in range(30):
        requests = Requests(World(keys=[b"a"]), Swarm(seed), random.Random(seed))
        for _ in range(100):
            put = requests.fill(pb.PutRequest())
            kept += put.ignore_value
            both += put.ignore_value and bool(put.value)
    assert kept > 10 * both > 0


def test_a_request_is_about_what_the_last_one_was_about() -> None:
    requests = Requests(World(keys=[b"a"]), Swarm(1), random.Random(1))
    requests.note(pb.PutRequest(key=b"k", value=b"1", lease=7))
    assert requests.topics == {"key": b"k", "lease": 7}
    requests.topics["revision"] = 40  # of the answer
    for _ in range(20):
        assert requests.fill(pb.RangeRequest(), "key").key == b"k"
        assert requests.fill(pb.LeaseTimeToLiveRequest(), "lease").ID == 7
        assert requests.fill(pb.LeaseGrantRequest(), "lease").ID == 7
        assert 39 <= requests.fill(pb.CompactionRequest(), "revision").revision <= 41
        watch = requests.fill(pb.WatchRequest(), "revision")
        assert not watch.HasField("create_request") or 39 <= watch.create_request.start_revision <= 41


def test_the_revision_behind_the_last_there_can_be_is_none() -> None:
    requests = Requests(World(keys=[b"a"]), Swarm(1), random.Random(1))
    requests.topics["revision"] = 2**63 - 1
    for _ in range(50):
        assert requests.fill(pb.CompactionRequest(), "revision").revision >= 2**63 - 2


def test_what_requests_can_be_about() -> None:
    assert topics_in(pb.CompactionRequest.DESCRIPTOR) == {"revision"}
    assert topics_in(pb.TxnRequest.DESCRIPTOR) == {"key", "revision", "lease"}
    assert topics_in(pb.MemberPromoteRequest.DESCRIPTOR) == {"member"}
    assert not topics_in(pb.StatusRequest.DESCRIPTOR)


def test_in_some_runs_txns_have_as_many_reads_as_a_member_takes_and_one_more() -> None:
    lengths = set()
    for seed in range(12):
        requests = Requests(World(keys=[b"a", b"b"]), Swarm(seed), random.Random(seed))
        for txn in (requests.fill(pb.TxnRequest()) for _ in range(100)):
            if len(txn.success) > 6:
                assert all(each.HasField("request_range") for each in txn.success)
                lengths.add(len(txn.success))
    assert lengths >= {128, 129}
