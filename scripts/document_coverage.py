"""Writes the tables of "API coverage" in CONTRIBUTING.md: the calls and fields that runs leave out, and why.

python scripts/document_coverage.py            write them
python scripts/document_coverage.py --check    write nothing; exit 1 if there is a gap, or the page has others

Coverage is measured, not declared. Each workload lives for some steps with several seeds, on clients whose
etcd gives any answer that fits the request, and the fields it sets are noted. What nobody sets needs a reason
in EXCUSED.
"""

from __future__ import annotations

import asyncio
import random
import selectors
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from itertools import count
from pathlib import Path
from typing import Any, Final

from gauntlet.api.messages import services
from gauntlet.workloads.api import RPCS, Api
from gauntlet.workloads.client import Client
from gauntlet.workloads.maintenance import Maintenance
from gauntlet.workloads.registry import BUILT_IN
from gauntlet.workloads.requests import Requests, World
from gauntlet.workloads.workload import Place, Settings, Swarm, Workload
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

PAGE = Path(__file__).resolve().parent.parent / "CONTRIBUTING.md"
BEGIN, END = "<!-- Written by scripts/document_coverage.py -->\n", "<!-- End of it -->\n"
SEEDS, STEPS, CLIENTS = 8, 60, 2
DRAWS = 10 * SEEDS, 5  # seeds, and requests of each RPC with each, of the workload that draws them by itself

EXCUSED: Final = {
    "Health/Check": "covered by `gauntlet conformance`",
    "Health/List": "covered by `gauntlet conformance`",
    "Health/Watch": "covered by `gauntlet conformance`",
}
"""RPCs that no workload calls: why."""

CHECKED: Final = {
    "ResponseHeader": ("cluster responses etcd", "cluster_id member_id revision raft_term"),
    "KeyValue": ("etcd watch election responses", "key create_revision mod_revision version value lease"),
    "RangeResponse": ("etcd", "kvs more count"),
    "DeleteRangeResponse": ("etcd", "deleted prev_kvs"),
    "TxnResponse": ("etcd", "succeeded responses"),
    "WatchResponse": ("watch responses", "watch_id created canceled compact_revision cancel_reason events"),
    "Event": ("watch", "type"),
    "LeaseGrantResponse": ("responses lease", "ID TTL"),
    "LeaseKeepAliveResponse": ("responses lease", "ID TTL"),
    "LeaseTimeToLiveResponse": ("responses lease", "ID TTL grantedTTL keys"),
    "LeaseLeasesResponse": ("lease", "leases"),
    "LeaseStatus": ("lease", "ID"),
    "Member": ("cluster responses", "ID name peerURLs clientURLs isLearner"),
    **{
        f"Member{each}Response": ("cluster", "members")
        for each in ("Add", "Remove", "Update", "List", "Promote")
    },
    "AlarmResponse": ("cluster", "alarms"),
    "AlarmMember": ("cluster", "memberID alarm"),
    "StatusResponse": ("cluster responses", "leader raftIndex raftTerm raftAppliedIndex isLearner"),
    "HashKVResponse": ("cluster responses", "hash compact_revision hash_revision"),
    "SnapshotResponse": ("cluster", "remaining_bytes blob"),
    "AuthStatusResponse": ("auth", "enabled"),
    "AuthUserGetResponse": ("auth", "roles"),
    "AuthUserListResponse": ("auth", "users"),
    "AuthRoleGetResponse": ("auth", "perm"),
    "AuthRoleListResponse": ("auth", "roles"),
    "Permission": ("auth", "permType key range_end"),
    "LeaderKey": ("responses election", "name key rev lease"),
    "LockResponse": ("responses lock", "key"),
}
"""Message of a response -> checks, and the fields that they check. tests/mutants/test_altered_answers.py
alters each field and expects one of these checks to notice."""

_VERSION, _FILE = "a store may report any version", "depends on the member's storage engine"
UNCHECKED: Final = {
    "WatchResponse.fragment": "a server may split a response anywhere; `watch` checks the joined fragments",
    "LeaseGrantResponse.error": "etcd never sets it, and the API does not say what it means",
    "StatusResponse.errors": "free text; `cluster` checks alarms through `Alarm`",
    "StatusResponse.dbSizeQuota": "a setting of the member",
    "AuthStatusResponse.authRevision": "the API does not say which requests raise it",
    "AuthenticateResponse.token": "opaque; `auth` checks what it gives access to",
    "DowngradeInfo.enabled": "members end a downgrade by themselves",
    **dict.fromkeys(("StatusResponse.dbSize", "StatusResponse.dbSizeInUse", "HashResponse.hash"), _FILE),
    **dict.fromkeys(
        ("StatusResponse.version", "StatusResponse.storageVersion", "SnapshotResponse.version"), _VERSION
    ),
    **dict.fromkeys(("DowngradeResponse.version", "DowngradeInfo.targetVersion"), _VERSION),
    **dict.fromkeys(
        ("HealthCheckResponse.status", "HealthListResponse.statuses", "StatusesEntry.key"),
        "no workload calls it",
    ),
}
"""The other fields: why."""


class AnyAnswer:
    """A connection to an etcd that answers anything that fits. `seen` gets the requests."""

    def __init__(self, source: random.Random, seen: dict[str, set[str]]) -> None:
        self.token: str | None = None
        self.requires_leader = False
        self.random = source
        self.seen = seen
        self.revisions = count(2)

    async def call(self, path: str, request: Message, *, timeout: float | None = None) -> Any:
        self.note(path, request)
        await asyncio.sleep(0.05)  # some call as often as they can for a while
        return self.answer(services[path].response(), request)

    async def stream(self, path: str, *requests: Message, timeout: float | None = None) -> AnyStream:
        for request in requests:
            self.note(path, request)
        return AnyStream(self, path, list(requests))

    def note(self, path: str, request: Message) -> None:
        self.seen[_name(path)].update(_set_in(request))

    def answer(self, answer: Any, request: Any) -> Any:
        for each in answer.DESCRIPTOR.fields:
            if each.containing_oneof is not None:
                continue
            if not each.is_repeated:
                if each.message_type is not None:
                    self.answer(getattr(answer, each.name), request)
                else:
                    setattr(answer, each.name, self.value(each, request))
            elif each.message_type is None:
                getattr(answer, each.name).append(self.value(each, request))
            elif each.name != "responses":
                for _ in range(self.random.choice((0, 1, 3))):
                    self.answer(getattr(answer, each.name).add(), request)
        if answer.DESCRIPTOR.name == "StatusResponse":
            answer.leader = answer.header.member_id
        if answer.DESCRIPTOR.name == "TxnResponse":
            answer.succeeded |= not request.compare
            for one in request.success if answer.succeeded else request.failure:
                kind = one.WhichOneof("request")
                inner = getattr(answer.responses.add(), kind.replace("request", "response"))
                self.answer(inner, getattr(one, kind))
        return answer

    def value(self, each: FieldDescriptor, request: Any) -> Any:
        if each.name == "revision":
            return next(self.revisions)
        if each.name in ("key", "ID") and getattr(request, each.name, None):
            return getattr(request, each.name)
        if each.type == each.TYPE_BOOL:
            return self.random.random() < 0.5
        if each.type == each.TYPE_STRING:
            return str(self.random.randrange(1, 9))
        if each.type == each.TYPE_BYTES:
            return b"%d" % self.random.randrange(1, 9)
        return 0 if each.enum_type is not None else self.random.randrange(1, 9)


class AnyStream:
    """Says something ten times a second, and ends at some time."""

    def __init__(self, connection: AnyAnswer, path: str, asked: list[Message]) -> None:
        self.connection, self.path, self.asked = connection, path, asked

    async def send(self, request: Message) -> None:
        self.connection.note(self.path, request)
        self.asked.append(request)

    async def half_close(self) -> None: ...

    async def receive(self, timeout: float | None = None) -> Any:
        await asyncio.sleep(0.1)
        if self.connection.random.random() < 0.1:
            return None
        return self.connection.answer(services[self.path].response(), self.asked[-1] if self.asked else None)

    async def close(self) -> None: ...


class AnySpare:
    """A member that comes and goes. `value` of the answers has its URL now and then."""

    name, peer_url, running = "m4", "4", False

    async def join(self, cluster: Mapping[str, str]) -> None:
        self.running = True

    async def leave(self) -> None:
        self.running = False


class Nowhere:
    """The history of calls that nobody judges."""

    def __init__(self) -> None:
        self._numbers = count()

    def now(self) -> int:
        return next(self._numbers)

    number = now

    def write(self, line: Mapping[str, Any]) -> None: ...


class _Hurry(selectors.DefaultSelector):
    """Where the loop would wait, time passes at once."""

    passed = 0.0

    def select(self, timeout: float | None = None) -> Any:
        self.passed += timeout or 0.0
        return super().select(0)


class _Loop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        self.hurry = _Hurry()
        super().__init__(self.hurry)

    def time(self) -> float:
        return self.hurry.passed


async def _live(kind: type[Workload], seed: int, seen: dict[str, set[str]]) -> None:
    members, shared, numbers = ["m1", "m2", "m3"], dict[str, Any](), count()
    source = random.Random(seed)

    def connect(member: str) -> Client:
        return Client(next(numbers), member, AnyAnswer(source, seen), Nowhere(), 1.0)

    async def one(workload: Workload) -> None:
        left = iter(range(STEPS))

        async def turn() -> bool:
            await asyncio.sleep(0.01)
            return next(left, None) is not None

        await workload.live(turn)
        await workload.finish(workload.etcd)

    settings = Settings(seed, CLIENTS)
    places = [Place(number, members, connect, shared, [AnySpare()]) for number in range(CLIENTS)]
    await asyncio.gather(*(one(kind(connect("m1"), settings, place)) for place in places))


def asked(kind: type[Workload]) -> dict[str, set[str]]:
    """RPC -> the fields that the workload sets, as `Message.field`."""
    seen: dict[str, set[str]] = defaultdict(set)
    if kind is Api:
        _draw(seen)
    else:
        with asyncio.Runner(loop_factory=_Loop) as runner:
            for seed in range(1 if kind.stress else SEEDS):
                runner.run(_live(kind, seed, seen))
    return seen


def _draw(seen: dict[str, set[str]]) -> None:
    seeds, draws = DRAWS
    for seed in range(seeds):
        world = World(keys=[b"a", b"b"], leases=[7], members=[1], learners=[2], owned=[b"a/7"])
        requests = Requests(world, Swarm(seed), random.Random(seed))
        for path, info in services.items():
            if _name(path) in RPCS or _name(path) == "Watch/Watch":
                for _ in range(draws):
                    seen[_name(path)].update(_set_in(requests.fill(info.request())))


def _name(path: str) -> str:
    return path.rpartition(".")[2]


def _field(each: FieldDescriptor) -> str:
    return f"{each.containing_type.name}.{each.name}"


def _set_in(message: Message) -> Iterator[str]:
    for each, value in message.ListFields():
        yield _field(each)
        if each.message_type is not None:
            for inner in value if each.is_repeated else (value,):
                yield from _set_in(inner)


def _fields(message: Descriptor, seen: set[str]) -> Iterator[FieldDescriptor]:
    """Those of the message and of all that can be in it, each once."""
    seen.add(message.full_name)
    for each in message.fields:
        yield each
        if each.message_type is not None and each.message_type.full_name not in seen:
            yield from _fields(each.message_type, seen)


def _quoted(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def _responses(gaps: list[str]) -> Iterator[str]:
    """A field that holds one message stands for the fields of that message."""
    excused: dict[str, list[str]] = defaultdict(list)
    fields = (each for info in services.values() for each in _fields(info.response.DESCRIPTOR, set()))
    for name in dict.fromkeys(_field(each) for each in fields if each.is_repeated or not each.message_type):
        message, _, field = name.partition(".")
        _, checked = CHECKED.get(message, ("", ""))
        if field in checked.split():
            continue
        if name in UNCHECKED:
            excused[UNCHECKED[name]].append(name)
        else:
            gaps.append(name)
    yield from ("#### Fields of responses", "", "| not checked | why |", "|---|---|")
    yield from (f"| {_quoted(names)} | {reason} |" for reason, names in excused.items())
    yield ""


def tables() -> tuple[str, list[str]]:
    """The text, and what nobody asks for though nothing excuses it."""
    set_fields: dict[str, set[str]] = defaultdict(set)
    for kind in (*BUILT_IN, Maintenance):
        for rpc, fields in asked(kind).items():
            set_fields[rpc] |= fields
    lines = ["#### Requests", "", "| not called | why |", "|---|---|"]
    gaps: list[str] = []
    for info in services.values():
        rpc = _name(info.path)
        if rpc in set_fields:
            names = map(_field, _fields(info.request.DESCRIPTOR, set()))
            gaps += [f"{rpc}: {name}" for name in names if name not in set_fields[rpc]]
        elif rpc in EXCUSED:
            lines.append(f"| {rpc} | {EXCUSED[rpc]} |")
        else:
            gaps.append(rpc)
    lines += ["", *_responses(gaps)]
    return "\n".join(lines) + "\n", gaps


def main() -> int:
    old = PAGE.read_text(encoding="utf-8")
    before, _, rest = old.partition(BEGIN)
    _, _, after = rest.partition(END)
    text, gaps = tables()
    new = f"{before}{BEGIN}\n{text}{END}{after}"
    for gap in gaps:
        print(f"no workload or check covers {gap}", file=sys.stderr)
    if sys.argv[1:] == ["--check"]:
        if new != old:
            print(f"{PAGE.name} is not current: python scripts/document_coverage.py", file=sys.stderr)
        return int(bool(gaps) or new != old)
    PAGE.write_text(new, encoding="utf-8")
    return int(bool(gaps))


if __name__ == "__main__":
    sys.exit(main())
