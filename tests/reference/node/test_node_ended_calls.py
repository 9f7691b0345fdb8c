"""What a member still does, and holds, for calls that have ended or that come by the hundred."""

from __future__ import annotations

import weakref
from collections.abc import Callable
from typing import Any

from gauntlet.api import errors
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.types import Context
from gauntlet.reference.services.base import Quota
from gauntlet.reference.services.guard import Guard
from gauntlet.reference.services.kv import KvService
from gauntlet.reference.services.maintenance import MaintenanceService


def kv_of(cluster: Any) -> KvService:
    node = next(iter(cluster.members.values())).node
    return KvService(node, Guard(node), Quota(node, 1 << 30), 128)


def test_a_put_whose_call_has_ended_is_never_proposed(world: Callable[..., Any]) -> None:
    cluster = world(3)
    kv, calls = kv_of(cluster), {b"early": Context(), b"wanted": Context(), b"late": Context()}
    answers: list[object] = []
    for key in (b"early", b"wanted"):
        kv.put(calls[key], pb.PutRequest(key=key), answers.append)
    calls[b"early"].cancel()
    cluster.tick()
    assert (kv.node.leader, len(kv.node.proposals), answers) == (0, 1, [errors.CANCELED])
    cluster.leader()
    kv.put(calls[b"late"], pb.PutRequest(key=b"late"), lambda _: None)
    calls[b"late"].cancel()
    cluster.settle()
    assert [pair.key for pair in kv.node.machine.store.range(b"\0", b"\0").kvs] == [b"wanted"]


def test_a_large_read_is_let_go_of_when_its_call_ends(world: Callable[..., Any]) -> None:
    def reply(_: object) -> None:
        raise AssertionError

    cluster, call, held = world(3), Context(), weakref.ref(reply)
    call.request_bytes = 100_000
    kv_of(cluster).range(call, pb.RangeRequest(key=bytes(100_000)), reply)
    del reply
    assert held() is not None
    call.cancel()
    assert held() is None
    cluster.leader()


def test_a_hundred_calls_to_defragment_make_two_runs(world: Callable[..., Any]) -> None:
    cluster = world(1)
    member, runs, answers = cluster.leader(), [], []
    member.defragment = runs.append
    service = MaintenanceService(member.node, Guard(member.node), "3.7.4", 1 << 30)
    for _ in range(100):
        service.defragment(Context(), pb.DefragmentRequest(), answers.append)
    for answered in (1, 100):
        cluster.settle()
        runs.pop()(None)
        assert answers == [pb.DefragmentResponse()] * answered
    cluster.settle()
    assert not runs
