"""A cluster in this process: members that speak gRPC, share one store, and can be told to misbehave."""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import grpc
import grpc.aio
import pytest
import support
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb

# These are imported here, not in the fixture: pytester forgets what a test imports first.
from gauntlet.harness import targets, testing  # noqa: F401
from gauntlet.harness.settings import find_target_class, pytest_layers  # noqa: F401
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.targets import (
    NETWORK,
    Member,
    MemberDied,
    Target,
    TargetError,
    TargetOptions,
)


@dataclass
class Store:
    """One copy of the keys, with etcd's revisions, and everything that happened to them."""

    revision: int = 1
    keys: dict[bytes, mvccpb.KeyValue] = field(default_factory=dict)
    events: list[mvccpb.Event] = field(default_factory=list)

    def header(self) -> pb.ResponseHeader:
        return pb.ResponseHeader(revision=self.revision)

    def within(self, key: bytes, end: bytes) -> list[bytes]:
        if not end:
            return [key] if key in self.keys else []
        return sorted(each for each in self.keys if each >= key and (end == b"\0" or each < end))

    def range(self, request: pb.RangeRequest) -> pb.RangeResponse:
        kvs = [self.keys[key] for key in self.within(request.key, request.range_end)]
        return pb.RangeResponse(header=self.header(), kvs=kvs, count=len(kvs))

    def put(self, request: pb.PutRequest) -> pb.PutResponse:
        self.revision += 1
        old = self.keys.get(request.key)
        kv = mvccpb.KeyValue(
            key=request.key,
            value=request.value,
            mod_revision=self.revision,
            create_revision=self.revision if old is None else old.create_revision,
            version=1 if old is None else old.version + 1,
        )
        self.keys[request.key] = kv
        self.events.append(mvccpb.Event(type=mvccpb.Event.PUT, kv=kv))
        return pb.PutResponse(header=self.header())

    def delete(self, request: pb.DeleteRangeRequest) -> pb.DeleteRangeResponse:
        gone = self.within(request.key, request.range_end)
        self.revision += bool(gone)
        for key in gone:
            del self.keys[key]
            kv = mvccpb.KeyValue(key=key, mod_revision=self.revision)
            self.events.append(mvccpb.Event(type=mvccpb.Event.DELETE, kv=kv))
        return pb.DeleteRangeResponse(header=self.header(), deleted=len(gone))

    def txn(self, request: pb.TxnRequest) -> pb.TxnResponse:
        compare = request.compare[0]
        found = self.keys.get(compare.key)
        succeeded = (0 if found is None else found.mod_revision) == compare.mod_revision
        if succeeded:
            inner = pb.ResponseOp(response_put=self.put(request.success[0].request_put))
        else:
            inner = pb.ResponseOp(response_range=self.range(request.failure[0].request_range))
        return pb.TxnResponse(header=self.header(), succeeded=succeeded, responses=[inner])


SOON = 10  # calls until a fake dies; the slowest machine makes more of them in a short run


class FakeMember(Member):
    server: grpc.aio.Server


class NoLinks:
    """Nothing is ever broken here."""

    async def unclean(self) -> list[str]:
        return []


METHODS: dict[str, dict[str, tuple[type, str]]] = {
    "etcdserverpb.KV": {
        "Range": (pb.RangeRequest, "range"),
        "Put": (pb.PutRequest, "put"),
        "DeleteRange": (pb.DeleteRangeRequest, "delete"),
        "Txn": (pb.TxnRequest, "txn"),
    },
    "etcdserverpb.Maintenance": {
        "Status": (pb.StatusRequest, "status"),
        "HashKV": (pb.HashKVRequest, "hash_kv"),
    },
}


class FakeTarget(Target):
    """`fake`, or `fake:BEHAVIOUR` with one of
    stale      the last member answers reads as if nothing had ever been written
    differs    the last member has another hash
    dies       the last member ends by itself after some operations
    refuses    every member refuses everything
    unhealthy  after the load no member serves
    broken     does not start
    """

    def __init__(self, spec: str, options: TargetOptions) -> None:
        super().__init__(spec, options)
        self.behaviour = self.spec.argument
        self.store = Store()
        self.calls = 0
        self.stopped = False
        self._links = NoLinks()  # type: ignore[assignment]  # the part of Links that a plan without faults needs

    @property
    def capabilities(self) -> frozenset[str]:
        return frozenset((NETWORK,))

    async def start(self) -> None:
        for name in self.member_names:
            data = self.options.directory / f"{name}.data"
            data.mkdir(parents=True, exist_ok=True)
            (data / "db").write_text("keys and values")
            (self.options.directory / f"{name}.log").write_text("what it said")
        if self.behaviour == "broken":
            raise TargetError("the fake is broken", detail="a line of its log")
        for name in self.member_names:
            server = grpc.aio.server()
            for service, methods in METHODS.items():
                handlers = {
                    method: grpc.unary_unary_rpc_method_handler(
                        self._handler(name, what),
                        request_deserializer=request.FromString,
                        response_serializer=lambda answer: answer.SerializeToString(),
                    )
                    for method, (request, what) in methods.items()
                }
                server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(service, handlers),))
            watch = grpc.stream_stream_rpc_method_handler(
                self._watch,
                request_deserializer=pb.WatchRequest.FromString,
                response_serializer=lambda answer: answer.SerializeToString(),
            )
            server.add_generic_rpc_handlers(
                (grpc.method_handlers_generic_handler("etcdserverpb.Watch", {"Watch": watch}),)
            )
            port = server.add_insecure_port("127.0.0.1:0")
            await server.start()
            member = FakeMember(name, f"127.0.0.1:{port}", f"127.0.0.1:{port}", None)
            member.server = server
            self.members[name] = member
            self.versions[name] = "3.7.4"

    async def stop(self) -> None:
        self.stopped = True
        for member in self.members.values():
            assert isinstance(member, FakeMember)
            await member.server.stop(0.1)

    def check(self) -> None:
        if self.behaviour == "dies" and self.calls > SOON:
            raise MemberDied("m3 died with signal 11", detail="the end of its log")

    async def wait_healthy(self, timeout: float) -> None:
        self.check()
        if self.behaviour == "unhealthy":
            raise TargetError("m3 does not serve", detail="the end of its log")

    async def _watch(self, requests: Any, _context: Any) -> AsyncIterator[pb.WatchResponse]:
        """The events of a range from a revision on, as they happen."""
        async for request in requests:
            wanted = request.create_request
            yield pb.WatchResponse(header=self.store.header(), created=True)
            told = 0
            while not self.stopped:
                for event in self.store.events[told:]:
                    told += 1
                    key, end = event.kv.key, wanted.range_end
                    is_within = key == wanted.key or (key > wanted.key and (end == b"\0" or key < end))
                    if is_within and event.kv.mod_revision >= wanted.start_revision:
                        yield pb.WatchResponse(header=self.store.header(), events=[event])
                await asyncio.sleep(0.01)

    def _handler(self, member: str, what: str) -> Callable[[Any, Any], Any]:
        last = member == self.member_names[-1]

        async def handle(request: Any, context: grpc.aio.ServicerContext[Any, Any]) -> Any:
            self.calls += 1
            if self.behaviour == "refuses" and what not in ("status", "hash_kv"):
                await context.abort(grpc.StatusCode.UNAVAILABLE, "etcdserver: no leader")
            if what == "status":
                own = pb.ResponseHeader(revision=self.store.revision, member_id=int(member[1:]))
                return pb.StatusResponse(header=own, leader=1, raftTerm=2)
            if what == "hash_kv":
                odd = last and self.behaviour == "differs"
                return pb.HashKVResponse(
                    header=self.store.header(), hash=7 if odd else 6, compact_revision=-1
                )
            stale = what == "range" and last and self.behaviour == "stale"
            return getattr(Store() if stale else self.store, what)(request)

        return handle


@pytest.fixture
def fakes(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[FakeTarget]]:
    """Registers FakeTarget as `fake` while the test lasts; the list has those that were started."""
    started: list[FakeTarget] = []

    class Fake(FakeTarget):
        accepts = ("flags", "env", "tls")

        async def start(self) -> None:
            if self.behaviour == "refuses":  # waiting longer cannot change its response
                monkeypatch.setattr("gauntlet.harness.engine.liveness.post_fault_trials.PATIENCE", (0.25,))
                monkeypatch.setattr("gauntlet.harness.engine.steps.load_under_faults.OVERTIME", 0.0)
                monkeypatch.setattr("gauntlet.harness.engine.steps.connect.WATCH_SECONDS", 0.1)
            started.append(self)
            await super().start()

    monkeypatch.setitem(sys.modules, "fake_target", SimpleNamespace(Fake=Fake))
    monkeypatch.setattr(find_target_class, "registered_targets", lambda: {"fake": "fake_target:Fake"})
    TargetSpec.parse.cache_clear()
    yield started
    TargetSpec.parse.cache_clear()


@pytest.fixture
def etcd_target() -> str:
    """Real etcd, where there is a binary."""
    return f"etcd:{support.etcd()}"


WriteRun = Callable[..., Path]


@pytest.fixture
def write_run(tmp_path: Path) -> WriteRun:
    """Writes a run directory: history lines as dicts (or raw text), members.json, the plan's fields."""

    def write(
        history: list[dict[str, Any]] | str,
        members: dict[str, Any] | None = None,
        faults: list[dict[str, Any]] | str = "",
        **plan: Any,
    ) -> Path:
        path = tmp_path / "run"
        path.mkdir()
        text = history if isinstance(history, str) else "".join(f"{json.dumps(line)}\n" for line in history)
        (path / "history.jsonl").write_text(text, encoding="utf-8")
        text = faults if isinstance(faults, str) else "".join(f"{json.dumps(line)}\n" for line in faults)
        (path / "faults.jsonl").write_text(text, encoding="utf-8")
        (path / "members").mkdir()
        (path / "members" / "m1.log").write_text("ready to serve client requests\n", encoding="utf-8")
        fields = {"target": "fake", "workload": "register", "seed": 3, "state": "complete", **plan}
        (path / "plan.json").write_text(json.dumps(fields), encoding="utf-8")
        healthy = {
            "died": [],
            "unhealthy": None,
            "recovery_seconds": 0.1,
            "hashes": {
                "revision": 9,
                "members": {name: {"hash": 5, "compact_revision": -1} for name in ("m1", "m2")},
                "equal": True,
            },
        }
        (path / "members.json").write_text(json.dumps({**healthy, **(members or {})}), encoding="utf-8")
        return path

    return write


@pytest.fixture
def operation() -> Callable[..., dict[str, Any]]:
    """One line of a history: `operation(id, "KV/Put", start, end, request, response)`, times in ms."""

    def make(
        id: int,
        rpc: str,
        start: int,
        end: int,
        request: dict[str, Any],
        response: dict[str, Any] | None = None,
    ) -> dict[str, Any]:
        answered = response is not None
        return {
            "id": id,
            "client": id,
            "member": f"m{id % 3 + 1}",
            "rpc": rpc,
            "request": {"key": "/gauntlet/register/0", **request},
            "call_ns": start * 10**6,
            "return_ns": end * 10**6,
            "outcome": "ok" if answered else "failed",
            **({"response": response} if answered else {"error": {"code": "UNAVAILABLE", "message": "gone"}}),
        }

    return make
