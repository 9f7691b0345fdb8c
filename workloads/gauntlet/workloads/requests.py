"""Generates any etcd request from its protobuf descriptor, with meaningful random values for every field.

Each field has a kind (a key, a revision, a lease ...), and each kind has classes of values: recently used,
existing, boundary and invalid ones. Values are related to each other and to the cluster's latest responses,
because independent draws would never collide. How often a field is set and which classes occur is drawn once
per run (`Swarm`).

`kind_of` gives each field's kind, and raises an error for a field without one. So a new version of the API
makes a test fail instead of going unnoticed.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import cache
from itertools import accumulate
from typing import Any, Final, NamedTuple

from gauntlet.workloads.workload import Swarm
from google.protobuf.descriptor import Descriptor, FieldDescriptor, OneofDescriptor
from google.protobuf.message import Message

LARGEST: Final = 2**63 - 1
INTEGERS: Final = (0, 1, -1, 2, 3, 127, 2**31 - 1, 2**31, 2**53, 2**62, LARGEST, -(2**63))
DEEPEST: Final = 3  # txns within txns, that have something to do
MOST_OPERATIONS: Final = 128  # of a txn, unless members are told otherwise
ENCODABLE: Final = 50  # txns within txns: protobuf's libraries take 100 levels of messages
NOWHERE: Final = tuple(f"127.0.0.{number}:0" for number in range(1, 9))
"""Unreachable addresses for peer URLs, used if the run cannot reserve ports. Nothing can listen on port 0."""


@dataclass(slots=True)
class World:
    """The clients' shared knowledge of the cluster (keys, revisions, leases, members), used to generate
    requests.

    The range from `begin` to `end` holds all keys that may be touched.
    """

    begin: bytes = b"\0"
    end: bytes = b"\0"
    keys: list[bytes] = field(default_factory=list)
    revision: int = 1
    compacted: int = 0
    eventful: list[int] = field(default_factory=list)  # revisions with more than one change
    written: Counter[tuple[str, ...]] = field(default_factory=Counter)  # revisions, by their changes
    leases: list[int] = field(default_factory=list)
    members: list[int] = field(default_factory=list)
    addresses: dict[int, str] = field(default_factory=dict)  # where the first members reach each other
    learners: list[int] = field(default_factory=list)  # that were added in this run; nobody starts them
    owned: list[bytes] = field(default_factory=list)  # keys that locks and elections gave
    vacant: Sequence[str] = NOWHERE  # HOST:PORT that members may be told to dial


class Class(NamedTuple):
    """A category of values for one kind of request field, such as "in the future" for revisions.

    `weight` is its probability relative to the other categories of that kind, and `draw` generates a value.
    """

    name: str
    weight: float
    draw: Callable[[Requests], Any]


class Requests:
    """Generates random etcd requests for one client."""

    def __init__(self, world: World, swarm: Swarm, source: random.Random) -> None:
        self.world = world
        self.swarm = swarm
        self.random = source
        self.topics: dict[str, Any] = {}  # what this client's last call was about: topic -> value
        self._topic: str | None = None  # the one that the request has yet to take up
        self._near: bytes | None = None  # the key that this request is about
        self._put: set[bytes] = set()  # the keys that it puts
        self._key = b""  # the key field of the message being filled
        self._often: dict[FieldDescriptor, float] = {}  # what the run has drawn, looked up once
        self._classes: dict[str, tuple[tuple[Class, ...], list[float]]] = {}

    def fill(self, message: Message, topic: str | None = None) -> Any:
        """Sets random fields of `message` to random values, at this run's frequencies, and returns the
        message.

        `topic` is a key of `self.topics`, such as "lease", whose value from the last call the request should
        reuse.
        """
        self._near, self._topic, self._put = None, topic, set()
        self._fill(message, 0)
        if message.DESCRIPTOR.name == "TxnRequest":
            if self.random.random() < self.swarm.share("deep txns", (0.0, 0.0, 0.05)):
                self._deepen(message)
            elif self.random.random() < self.swarm.share("long txns", (0.0, 0.0, 0.05)):
                self._lengthen(message)
        return message

    def _lengthen(self, txn: Any) -> None:
        """Replaces the contents of `txn` with many copies of one range read, which is slow but needs no raft
        entry.

        A filter keeps the keys out of the response, which could otherwise have hundreds of megabytes.
        """
        txn.Clear()
        read = {"key": self.a_key(), "range_end": self.world.end, "min_mod_revision": LARGEST}
        serializable = self.random.random() < 0.5
        for _ in range(self.random.choice((30, MOST_OPERATIONS, MOST_OPERATIONS + 1))):
            txn.success.add(request_range={**read, "serializable": serializable})

    def _deepen(self, txn: Any) -> None:
        """Adds a deep chain of nested empty txns to `txn`.

        The deepest chains go in the branch that is not taken, because their response could not be decoded.
        """
        depth = self.random.choice((10, 30, ENCODABLE - 1, ENCODABLE))
        txn.ClearField("compare")
        way = "success" if depth < ENCODABLE - 1 else "failure"
        for _ in range(depth):
            txn = getattr(txn, way).add().request_txn
            txn.SetInParent()

    def note(self, request: Message) -> None:
        """Remembers the key, lease and other values of a request being sent, so that the next request can
        reuse them.
        """
        descriptor: Any = request.DESCRIPTOR
        self.topics = {"key": self._near} if self._near is not None else {}
        for each in descriptor.fields:
            topic = topic_of(each)
            if topic is not None and (value := getattr(request, each.name)):
                self.topics[topic] = value

    def _fill(self, message: Message, depth: int) -> None:
        descriptor: Any = message.DESCRIPTOR
        for each in descriptor.fields:
            if each.containing_oneof is None and (
                self.random.random() < self._share(each) or self._takes_up(each)
            ):
                self._set(message, each, depth)
        for oneof in descriptor.oneofs:
            self._choose(message, oneof, depth)
        if message.DESCRIPTOR.name == "PutRequest" and self.random.random() < 0.95:
            self._be_accepted(message)
        if getattr(message, "hashedPassword", "") and self.random.random() < 0.8:
            message.ClearField("password")  # or nobody looks at the hash

    def _takes_up(self, each: FieldDescriptor) -> bool:
        return self._topic is not None and topic_of(each) == self._topic

    def _be_accepted(self, put: Any) -> None:
        """Adjusts a put so that etcd accepts it.

        etcd refuses a put that sets a value or lease along with its `ignore_` flag, and a txn that puts a key
        twice.
        """
        others = [key for key in self.world.keys if key not in self._put]
        if put.key in self._put and others:
            put.key = self.random.choice(others)
        self._put.add(put.key)
        for name in ("value", "lease"):
            if getattr(put, f"ignore_{name}"):
                put.ClearField(name)

    def _share(self, each: FieldDescriptor) -> float:
        found = self._often.get(each)
        if found is None:
            found = self._often[each] = self._drawn_share(each)
        return found

    def _drawn_share(self, each: FieldDescriptor) -> float:
        name = each.full_name.partition(".")[2]
        if each.name in NARROWING:
            return self.swarm.share(name, (0.0, 0.0, 0.05, 0.3))
        if each.name == "success":
            return self.swarm.share(name, (0.5, 0.9, 1.0))
        if each.name == "peerURLs":
            return self.swarm.share(name, (0.5, 1.0, 1.0))
        return MOSTLY.get(name, MOSTLY.get(each.name, self.swarm.share(name)))

    def _set(self, message: Message, each: FieldDescriptor, depth: int) -> None:
        if not each.is_repeated:
            if each.message_type is not None:
                self._fill(getattr(message, each.name), depth + 1)
            else:
                setattr(message, each.name, self._value(message, each))
            return
        values = getattr(message, each.name)
        for _ in range(self.random.choice((1, 1, 1, 2, 2, 3, 5))):
            if each.message_type is not None:
                self._fill(values.add(), depth + 1)
            else:
                values.append(self._value(message, each))

    def _choose(self, message: Message, oneof: OneofDescriptor, depth: int) -> None:
        if message.DESCRIPTOR.name == "Compare":
            # The operand that belongs to the target.
            chosen = oneof.fields[message.target]  # type: ignore[attr-defined]  # a Compare has one
            setattr(message, chosen.name, self._value(message, chosen))
            return
        fields = [each for each in oneof.fields if depth < DEEPEST or each.name != "request_txn"]
        weights = [self.swarm.share(each.name, (1, 1, 4)) if each.name in SELDOM else 4 for each in fields]
        (chosen,) = self.random.choices(fields, weights)
        inner = getattr(message, chosen.name)
        inner.SetInParent()
        self._fill(inner, depth + 1)

    def _value(self, message: Message, each: FieldDescriptor) -> Any:
        if each.enum_type is not None:
            name = each.full_name.partition(".")[2]
            if name not in NAMED and self.random.random() < self.swarm.share("unnamed", (0.0, 0.0, 0.5)):
                return self.random.choice((len(each.enum_type.values), 99, -1))
            return self.random.choice(each.enum_type.values).number
        if each.type == FieldDescriptor.TYPE_BOOL:
            return True
        if each.name == "range_end":
            self._key = message.key  # type: ignore[attr-defined]  # it stands before its end
        if self._takes_up(each):
            topic, self._topic = self._topic, None
            return self._about(str(topic))
        return self.draw(kind_of(each))

    def _about(self, topic: str) -> Any:
        """Returns the value that the previous request used for `topic`, such as "key" or "lease", so that the
        next random request can reuse it. A revision is sometimes shifted by 1.
        """
        value = self.topics[topic]
        if topic == "revision":
            return min(max(0, value + self.random.choice((0, 0, 0, 0, -1, 1))), LARGEST)
        if topic == "key":
            self._near = value
        return value

    def draw(self, kind: str) -> Any:
        """Returns a random value for a request field of the given kind, such as "key" or "revision".

        A kind has categories of values, such as existing, boundary and invalid ones. Each but the usual one
        is disabled in some runs, and a rare one in most. Such values can crash clusters or get every request
        refused, which would hide other bugs.
        """
        if kind not in self._classes:
            first, *others = KINDS[kind]
            rare = 0.1 * sum(each.weight for each in KINDS[kind])
            weights = [
                each.weight
                * self.swarm.share(
                    f"{kind}: {each.name}", (0.0, 0.0, 3.0) if each.weight < rare else (0.0, 1.0, 1.0)
                )
                for each in others
            ]
            self._classes[kind] = KINDS[kind], list(accumulate((first.weight, *weights)))
        classes, weights = self._classes[kind]
        (chosen,) = self.random.choices(classes, cum_weights=weights)
        return chosen.draw(self)

    def draw_edge(self, kind: str) -> Any:
        """Returns an unusual value for a field of the given kind, drawn from any class of values but the
        usual one.
        """
        return self.random.choice(KINDS[kind][1:]).draw(self)

    # ---- keys ----

    def a_key(self) -> bytes:
        """Returns one of the known keys at random, often the same one that the current request already
        uses.
        """
        if self._near is None or self.random.random() >= self.swarm.share("same key", (0.0, 0.2, 0.5)):
            self._near = self.random.choice(self.world.keys)
        return self._near

    def beside_a_key(self) -> bytes:
        return self.a_key() + bytes([self.random.randrange(4)])

    def edge_key(self) -> bytes:
        """Returns a boundary key at random: the first possible key, the last, or the empty key."""
        return self.random.choice(
            (self.world.begin, b"" if self.world.end == b"\0" else self.world.begin, LAST)
        )

    def end_of_one(self) -> bytes:
        return self._key + b"\0"

    def end_of_prefix(self) -> bytes:
        return self._key[:-1] + bytes([min(255, self._key[-1] + 1)]) if self._key else b"\1"

    def another_end(self) -> bytes:
        return max(self.random.choice(self.world.keys), self._key + b"\0")

    # ---- numbers ----

    def recent_revision(self) -> int:
        newest = self.world.revision
        return self.random.randint(max(1, newest - 30), max(1, newest))

    def future_revision(self) -> int:
        return self.world.revision + self.random.choice((0, 1, 1, 2, 10, 200))

    def length(self) -> int:
        return self.random.choice((0, 1, 3, 100, 5000, 2**15 + 1, 2**16 + 1, 300_000))

    def of(self, values: Sequence[Any]) -> Any:
        return self.random.choice(values) if values else 0


LAST: Final = b"\xff"

KINDS: Final[dict[str, tuple[Class, ...]]] = {
    "key": (
        Class("one of a few", 90, Requests.a_key),
        Class("right behind one", 4, Requests.beside_a_key),
        Class("the first, the last, none", 2, Requests.edge_key),
        Class("long", 0.3, lambda draws: draws.a_key() + b"L" * draws.length()),
    ),
    "range end": (
        Class("all keys from there on", 25, lambda draws: draws.world.end),
        Class("none", 20, lambda _draws: b""),
        Class("just this key", 10, Requests.end_of_one),
        Class("of a prefix", 20, Requests.end_of_prefix),
        Class("another key", 30, Requests.another_end),
        Class("before the key", 5, lambda draws: draws.random.choice(draws.world.keys)),
    ),
    "value": (
        Class("text", 90, lambda draws: b"%d" % draws.random.randrange(10**6)),
        Class("very short", 8, lambda draws: draws.random.choice((b"", b"0", b"1"))),
        Class("long", 1, lambda draws: b"v" * draws.length()),
    ),
    "revision": (
        Class("recent", 30, Requests.recent_revision),
        Class("any", 15, lambda draws: draws.random.randint(1, max(1, draws.world.revision))),
        Class("of this client's last call", 20, lambda draws: draws.topics.get("revision", 0)),
        Class("a recent one with several changes", 25, lambda draws: draws.of(draws.world.eventful[-3:])),
        Class("in the future", 12, Requests.future_revision),
        Class(
            "around the compaction", 15, lambda draws: draws.world.compacted + draws.random.choice((-1, 0, 1))
        ),
        Class("an edge", 5, lambda draws: draws.random.choice(INTEGERS)),
    ),
    "lease": (
        Class("a recent one", 80, lambda draws: draws.of(draws.world.leases[-6:])),
        Class("any that was granted", 10, lambda draws: draws.of(draws.world.leases)),
        Class("an edge", 4, lambda draws: draws.random.choice(INTEGERS)),
    ),
    "new lease": (
        Class("chosen by the server", 6, lambda _draws: 0),
        Class("a small number", 2, lambda draws: draws.random.randrange(1, 99)),
        Class("an edge", 1, lambda draws: draws.random.choice(INTEGERS)),
    ),
    "seconds to live": (
        Class("long", 40, lambda draws: draws.random.choice((60, 600))),
        Class("short", 50, lambda draws: draws.random.choice((1, 2, 3))),
        Class("an edge", 10, lambda draws: draws.random.choice(INTEGERS)),
    ),
    "count": (
        Class("small", 90, lambda draws: draws.random.randrange(6)),
        Class("an edge", 6, lambda draws: draws.random.choice(INTEGERS)),
    ),
    "member": (
        Class("a member", 20, lambda draws: draws.of(draws.world.members)),
        Class("nobody", 1, lambda draws: draws.random.choice((0, 4711))),
    ),
    "learner": (
        Class("one that was added", 20, lambda draws: draws.of(draws.world.learners)),
        Class("nobody", 1, lambda _draws: 4711),
    ),
    "lock": (Class("one of a few", 1, lambda draws: draws.random.choice((b"lock/a", b"lock/b"))),),
    "owned key": (
        Class("of an owner", 9, lambda draws: draws.of(draws.world.owned) or b"lock/a/1"),
        Class("of nobody", 1, lambda _draws: b"lock/a/1"),
    ),
    "release": (
        Class("a release", 4, lambda draws: draws.random.choice(("3.5.0", "3.6.0", "3.7.0", "3.8.0"))),
        Class("nonsense", 1, lambda draws: draws.random.choice(("", "3", "x.y.z"))),
        Class("long", 1, lambda draws: f"3.{'9' * draws.length()}.0"),
    ),
    "name": (
        Class("one of a few", 90, lambda draws: f"n{draws.random.randrange(5)}"),
        Class("long", 5, lambda draws: "n" * draws.length()),
        Class("none", 2, lambda _draws: ""),
        Class(
            "not ASCII, or with signs", 5, lambda draws: draws.random.choice(("é", "名", "n/1", "n=", " "))
        ),
    ),
    "hash": (
        Class("Base64", 2, lambda draws: draws.random.choice(("YQ==", "JDJhJDA0JA=="))),
        Class("not Base64, or not ASCII", 1, lambda draws: draws.random.choice(("a", "=", "é", "名"))),
    ),
    "url": (
        Class("a URL", 4, lambda draws: f"http://{draws.random.choice(draws.world.vacant)}"),
        Class(
            "nonsense", 1, lambda draws: draws.random.choice(("", "/u0", "http://", f"ftp://{NOWHERE[0]}"))
        ),
    ),
}

_KIND_BY_FIELD: Final = {
    "range_end": "range end",
    "key": "key",
    "value": "value",
    "password": "name",
    "hashedPassword": "hash",
    "TTL": "seconds to live",
    "LeaseGrantRequest.ID": "new lease",
    "LeaseRevokeRequest.ID": "lease",
    "LeaseKeepAliveRequest.ID": "lease",
    "LeaseTimeToLiveRequest.ID": "lease",
    "lease": "lease",
    "limit": "count",
    "version": "count",
    "watch_id": "count",
    "Compare.lease": "lease",
    "ID": "member",
    "memberID": "member",
    "targetID": "member",
    "peerURLs": "url",
    "DowngradeRequest.version": "release",
    "MemberRemoveRequest.ID": "learner",
    "LockRequest.name": "lock",
    "UnlockRequest.key": "owned key",
    "CampaignRequest.name": "lock",
    "LeaderRequest.name": "lock",
    "LeaderKey.name": "lock",
    "LeaderKey.key": "owned key",
    "LeaderKey.rev": "revision",
}


def kind_of(each: FieldDescriptor) -> str:
    """Returns the kind of value that a request field holds, such as "key" or "lease".

    Raises ValueError for a field whose kind is not known.
    """
    name = each.full_name.partition(".")[2]
    kind = _KIND_BY_FIELD.get(name) or _KIND_BY_FIELD.get(each.name)
    if kind is None and "revision" in each.name:
        kind = "revision"
    if kind is None and each.type == FieldDescriptor.TYPE_STRING:
        kind = "name"
    if kind is None:
        raise ValueError(f"no kind of value is known for {name}")
    return kind


_TOPICS: Final = {
    **{kind: kind for kind in ("key", "revision", "lease", "name", "owned key")},
    "new lease": "lease",
    "learner": "learner",
    "member": "member",
}
"""The kinds of request field whose value a later call can reuse, each with the name under which it is
kept.
"""


@cache
def topic_of(each: FieldDescriptor) -> str | None:
    """Returns the kind of value, such as "key" or "lease", that this field can share between consecutive
    calls.

    Returns None for a field whose value is never reused.
    """
    plain = each.message_type is None and each.enum_type is None and each.type != FieldDescriptor.TYPE_BOOL
    return _TOPICS.get(kind_of(each)) if plain and not each.is_repeated else None


@cache
def topics_in(message: Descriptor) -> frozenset[str]:
    """Returns the kinds of reusable values, such as "key", in all fields of a request type, nested ones
    included.
    """
    found, left = set(), [message]
    seen = {message.full_name}
    while left:
        for each in left.pop().fields:
            if each.message_type is None:
                found.add(topic_of(each))
            elif each.message_type.full_name not in seen:
                seen.add(each.message_type.full_name)
                left.append(each.message_type)
    return frozenset(each for each in found if each is not None)


MOSTLY: Final = {
    **dict.fromkeys(("key", "TTL", "name", "role", "user", "targetID", "CompactionRequest.revision"), 1.0),
    **dict.fromkeys(("value", "ID", "password", "leader", "action", "alarm"), 0.9),
    "RangeRequest.range_end": 0.7,
    "MemberAddRequest.isLearner": 1.0,  # a voter that nobody starts takes a small cluster its quorum
}
"""The request fields that are always or usually set, each with its probability.

Without them, a request is refused at once or tests little.
"""

NARROWING: Final = frozenset(
    {
        *("min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"),
        *("count_only", "ignore_value", "ignore_lease"),
    }
)
"""The request fields that are rarely set, because each filters out much of a response or a request.

Several of them together leave nothing.
"""

NAMED: Final = frozenset(
    {"Compare.target", "Compare.result", "RangeRequest.sort_order", "RangeRequest.sort_target"}
)
"""The enum fields that get only declared values, because etcd's response to any other is undocumented."""

SELDOM: Final = frozenset({"request_txn", "request_delete_range", "progress_request", "cancel_request"})
"""The protobuf fields that most runs choose less often than the other alternatives of their oneof."""
