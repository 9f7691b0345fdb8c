"""The steps of a sequence. They are data, and mean the same on every target.

Rules:
1. Any step can be left out and the others can still be taken, so a sequence can be shrunk.
2. A request names no real revision, member ID or address. It has the stand-ins below, which `resolve`
   replaces when the request is sent.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any, Final, Literal

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.harness.faults.fault import ROOT
from gauntlet.workloads.client import PATHS, put
from google.protobuf import text_format
from google.protobuf.message import Message

NOW: Final = 1 << 40
"""A placeholder for the store's newest revision in a request. `NOW - 3` is three revisions earlier."""
COMPACTED: Final = 1 << 41
"""A placeholder for the last compaction's revision in a request. `COMPACTED + 1` is the next revision."""
_REACH: Final = 1 << 20  # the largest distance from either of them
LEARNER: Final = 1 << 44
"""A placeholder in a request for the ID of the learner that was added last."""
VACANT: Final = tuple(f"vacant-{number}:1" for number in range(8))
"""Placeholders for peer addresses at which no member is ever started."""

FIRST: Final = "m1"
_MEMBER_FIELDS: Final = frozenset(("ID", "memberID", "targetID"))
_LONGEST_TEXT: Final = 300  # characters of a request in a report


class Transport(StrEnum):
    """How the client of a sequence reaches the members."""

    GRPCIO = "grpcio"
    WIRE = "Gauntlet's own gRPC client"
    TLS = "gRPC with mutual TLS"
    JSON = "the JSON gateway"


@dataclass(frozen=True, slots=True)
class Call:
    """A step that sends one request. Requests of `Watch/Watch` go to a stream that stays open.

    `user` is root by default, who logs in only while authentication is on. An empty `user` never logs in.
    """

    rpc: str
    request: Message
    member: str = FIRST
    user: str = ROOT
    by_gateway: bool = False

    def __str__(self) -> str:
        words = text_format.MessageToString(self.request, as_one_line=True).split(" ")
        request = " ".join(_name_of(int(word)) if word.isdigit() else word for word in words)
        if len(request) > _LONGEST_TEXT:
            request = f"{request[:_LONGEST_TEXT]} ..."
        user = "" if self.user == ROOT else f" as {self.user or 'nobody'}"
        return f"{self.member}: {self.rpc} {{{request}}}{user}{' in JSON' if self.by_gateway else ''}"


@dataclass(frozen=True, slots=True)
class Send:
    """A step that sends a request without waiting for the response, even if its member is down or cut off."""

    call: Call

    def __str__(self) -> str:
        return f"{self.call}, without waiting"


@dataclass(frozen=True, slots=True)
class Fill:
    """A step that sends a write whose size is relative to one of its member's current limits.

    With the limit `bytes`, it is a put of `key` whose value exceeds the request size limit by `excess`. With
    `operations`, it is a txn that puts keys below `key`, and has `excess` more operations than a txn may
    have.
    """

    limit: Literal["bytes", "operations"]
    excess: int
    key: bytes
    value: bytes
    member: str = FIRST

    def sized(self, limit: int) -> Call:
        """Returns the put or txn of this step, given the member's `limit` in bytes or operations."""
        size = max(1, limit + self.excess)
        if self.limit == "bytes":
            step = call("KV/Put", key=self.key, value=self.value.ljust(size, b"."))
        else:
            step = call("KV/Txn", success=[put(b"%b/%d" % (self.key, n), self.value) for n in range(size)])
        return replace(step, member=self.member)

    def __str__(self) -> str:
        return f"{self.member}: write at {self.key!r}, with the limit of {self.limit} {self.excess:+}"


@dataclass(frozen=True, slots=True)
class Follow:
    """A step that starts a watch which resumes after a lost connection, as in etcd's clients."""

    key: bytes
    range_end: bytes
    member: str = FIRST

    def __str__(self) -> str:
        return f"{self.member}: watch from {self.key!r} to {self.range_end!r}, and resume when cut off"


@dataclass(frozen=True, slots=True)
class Renew:
    """A step that keeps a lease alive until it is gone, and reopens its stream if that breaks."""

    lease: int
    member: str = FIRST

    def __str__(self) -> str:
        return f"{self.member}: keep lease {self.lease} alive, and resume when cut off"


@dataclass(frozen=True, slots=True)
class Observe:
    """A step that observes an election until the stream breaks or the sequence's round ends."""

    name: str
    member: str = FIRST

    def __str__(self) -> str:
        return f"{self.member}: observe {self.name!r}"


@dataclass(frozen=True, slots=True)
class Contend:
    """A step that calls the lock or election service with one lease. The call may be left waiting."""

    action: Literal["lock", "unlock", "campaign", "proclaim", "resign"]
    name: str
    lease: int
    member: str = FIRST

    def __str__(self) -> str:
        return f"{self.member}: {self.action} {self.name!r} with lease {self.lease}"


@dataclass(frozen=True, slots=True)
class AwaitExpiry:
    """A step that waits until a short lease has expired."""

    lease: int
    member: str = FIRST

    def __str__(self) -> str:
        return f"{self.member}: wait until lease {self.lease} has expired"


@dataclass(frozen=True, slots=True)
class AwaitSpace:
    """A step of a test sequence that waits until a compaction has freed the space of the deleted keys.

    It waits only if the store holds a single key and is compacted up to its current revision.
    """

    def __str__(self) -> str:
        return "wait until the compaction has freed the space of the deleted keys"


@dataclass(frozen=True, slots=True)
class AwaitVersion:
    """A step that waits until each member's storage version equals the oldest release that any member
    runs.
    """

    def __str__(self) -> str:
        return "wait until the cluster has the version of its oldest member"


@dataclass(frozen=True, slots=True)
class Http:
    """A step that sends an HTTP request which changes nothing.

    The model does not know such requests, so only a comparison of two targets judges the response.
    """

    method: str
    path: str
    body: bytes | None = None
    member: str = FIRST

    def __str__(self) -> str:
        return f"{self.member}: {self.method} {self.path} {(self.body or b'').decode()}".rstrip()


@dataclass(frozen=True, slots=True)
class CheckHealth:
    """A step that checks that the member's /health responses agree with the raised alarms."""

    member: str = FIRST

    def __str__(self) -> str:
        return f"{self.member}: compare /health with the alarms"


@dataclass(frozen=True, slots=True)
class ChangeFlags:
    """A step that gives a member extra flags, after the cluster's own, from its next start on."""

    member: str
    flags: tuple[str, ...]

    def __str__(self) -> str:
        return f"give {self.member} {' '.join(self.flags)} from its next start on"


@dataclass(frozen=True, slots=True)
class SwitchAuth:
    """A step that turns authentication on or off, if needed. The user root is created on first use."""

    on: bool

    def __str__(self) -> str:
        return f"turn authentication {'on' if self.on else 'off'}"


@dataclass(frozen=True, slots=True)
class Wait:
    seconds: float

    def __str__(self) -> str:
        return f"wait {self.seconds:g} s"


@dataclass(frozen=True, slots=True)
class Lead:
    """A step that transfers the leadership to `member`."""

    member: str

    def __str__(self) -> str:
        return f"make {self.member} the leader"


@dataclass(frozen=True, slots=True)
class Begin:
    """A step of a generated test sequence that starts the fault named `fault` with the given parameters.

    The fault lasts until a step ends it (`End`) or inspects all members' data (`Audit`). Requests for a
    member that it takes down or cuts off go to another member meanwhile. With `under_load`, a client writes
    from just before the fault until it ends. `prepares` marks a fault that only sets the scene: it comes
    before the state changes in its round of the sequence, and so tests none of them.
    """

    fault: str
    params: Mapping[str, Any]
    under_load: bool = False
    prepares: bool = False

    def __str__(self) -> str:
        words = [f"begin the fault {self.fault}"]
        if "members" in self.params:
            words.append(f"at {', '.join(self.params['members'])}")
        if others := [f"{name}={value}" for name, value in self.params.items() if name != "members"]:
            words.append(f"({', '.join(others)})")
        if self.under_load:
            words.append("during writes")
        return " ".join(words)


@dataclass(frozen=True, slots=True)
class End:
    """A step that heals a fault, which restarts the members that the fault has taken down.

    With `by_snapshot`, it first makes the other members drop the log entries that the fault's member lacks,
    so that this member needs a snapshot.
    """

    fault: str
    by_snapshot: bool = False

    def __str__(self) -> str:
        if self.by_snapshot:
            return f"end the fault {self.fault}, once its member needs a snapshot"
        return f"end the fault {self.fault}"


@dataclass(frozen=True, slots=True)
class Audit:
    """A step that reads and uses all replicated state at every member, to reveal any damage.

    The past events of `member`, the member under test, are also watched again. With `repeats`, every RPC
    whose last call has failed is tried again.
    """

    member: str = FIRST
    repeats: bool = True

    def __str__(self) -> str:
        return f"audit, after the recovery of {self.member}"


Step = (
    Call
    | Send
    | Fill
    | Follow
    | Renew
    | Observe
    | Contend
    | AwaitExpiry
    | AwaitSpace
    | AwaitVersion
    | Http
    | CheckHealth
    | ChangeFlags
    | SwitchAuth
    | Wait
    | Lead
    | Begin
    | End
    | Audit
)


def call(rpc: str, user: str = ROOT, /, **fields: Any) -> Call:
    """Returns the step for a request with these fields, as in `call("KV/Put", key=b"a")`."""
    return Call(rpc, services[PATHS[rpc]].request(**fields), user=user)


def watch(user: str = ROOT, /, **fields: Any) -> Call:
    """Returns the step that creates a watcher with these fields."""
    return Call("Watch/Watch", pb.WatchRequest(create_request=pb.WatchCreateRequest(**fields)), user=user)


@dataclass(frozen=True, slots=True)
class Entry:
    """A step with its place in a sequence: the numbers of its `round`, and of its `part` (a group of related
    steps).
    """

    step: Step
    round: int
    part: int


@dataclass(frozen=True, slots=True)
class Script:
    """A sequence of steps, and the configuration of the cluster that it runs on.

    `aims_crashes`: a simulated member crashes at a sync or a send, and not at once.
    `transport`: None is the target's usual one.
    `changes`: the names of the state changes that each round makes.
    `omissions`: descriptions of what was left out for this target.
    `faults_are_drawn`: the sequence does not rely on any one fault, so one without effect is only noted.
    `needs_defaults`: the settings of the members that must not be randomized.
    `begins_on`: the release of etcd that the members run until a fault upgrades them to the target.
    """

    entries: Sequence[Entry]
    seed: int
    nodes: int = 1
    flags: tuple[str, ...] = ()
    aims_crashes: bool = False
    transport: Transport | None = None
    env: tuple[str, ...] = ()
    changes: Mapping[int, Sequence[str]] = field(default_factory=dict)
    omissions: tuple[str, ...] = ()
    faults_are_drawn: bool = False
    needs_defaults: tuple[str, ...] = ()
    begins_on: str = ""

    @property
    def steps(self) -> list[Step]:
        return [entry.step for entry in self.entries]


@dataclass(frozen=True, slots=True)
class Values:
    """The real revisions, learner ID and addresses that replace the placeholders in a test sequence's
    requests.

    `addresses` maps each placeholder for an unused peer address (`VACANT`) to a real one.
    """

    revision: int
    compacted: int
    learner: int
    addresses: Mapping[str, str]


def resolve(request: Message, values: Values) -> Any:
    """Returns a copy of the request with placeholders, such as `NOW`, replaced by the real `values`."""
    copy = type(request)()
    copy.CopyFrom(request)
    _resolve(copy, values)
    return copy


def _resolve(message: Message, values: Values) -> None:
    for descriptor, value in message.ListFields():
        if descriptor.message_type is not None:
            for inner in value if descriptor.is_repeated else [value]:
                _resolve(inner, values)
        elif descriptor.name == "peerURLs":
            for place, url in enumerate(value):
                scheme, _, address = url.partition("://")
                if address in values.addresses:
                    value[place] = f"{scheme}://{values.addresses[address]}"
        elif descriptor.name in _MEMBER_FIELDS and value == LEARNER:
            setattr(message, descriptor.name, values.learner)
        elif isinstance(value, int):
            for stand_in, revision in ((NOW, values.revision), (COMPACTED, values.compacted)):
                if abs(value - stand_in) < _REACH:
                    setattr(message, descriptor.name, max(1, revision + value - stand_in))


def _name_of(number: int) -> str:
    """Returns a number as text, or its name if it is a placeholder, as in `NOW-3`."""
    for stand_in, name in ((NOW, "NOW"), (COMPACTED, "COMPACTED")):
        if abs(number - stand_in) < _REACH:
            return name if number == stand_in else f"{name}{number - stand_in:+}"
    return "LEARNER" if number == LEARNER else str(number)
