"""Defines `Run`, the input of every check: a run's calls, watches, headers and errors, and what is known
about its cluster.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Hashable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from functools import wraps
from typing import Any, Final, NamedTuple

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.watches import Watcher
from gauntlet.checkers.facts import DEFAULTS, NUMBERS, Facts
from gauntlet.checkers.facts import UNLIMITED as UNLIMITED
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.model.specification import Model
from porcupine.history import Operation

Fields = Mapping[str, Any]
CARRIED: Final = "carried"  # the tag of an operation that is another epoch's own
PROCESS: Final = "process"  # the object of an operation that starts a member; its key is the peer URL
REBUILD: Final = "rebuild"  # its key for a disaster recovery; the response is the ID of the member kept, or 0


class Header(NamedTuple):
    """The header of one response or stream message, describing the member at some moment between the times
    `call` and `back`. A field is 0 if the member did not report it.
    """

    id: int  # of the line in the history
    member: str
    call: int
    back: int
    cluster_id: int
    member_id: int
    revision: int
    raft_term: int
    of_events: bool  # does it stand on what a watcher was told of keys?


WATCH_REFUSED, WATCH_CANCELLED = "watch refused", "watch cancelled"


class Failure(NamedTuple):
    """A recorded error: a failed call, a stream that ended with responses pending, or a watch that the server
    ended.

    For such a watch, `code` is `WATCH_REFUSED` or `WATCH_CANCELLED`, and `request` has two fields. `pending`
    lists the create requests that the failure may refer to. `provoked` is whether the client had cancelled
    the watch or chosen an ID that was in use.
    """

    id: int  # of the line in the history
    rpc: str
    member: str
    called: int
    back: int
    code: str
    message: str
    request: Fields
    call: Any  # the request as one of `etcd.calls`
    tags: Fields


class Process(NamedTuple):
    """One process of the application under test. `life` counts how often it had been restarted."""

    name: str
    life: int


class Undecoded(NamedTuple):
    """A record of an application's traffic that could not be decoded, so that its requests are missing from
    the history.
    """

    member: str
    process: str
    at_ns: int
    reason: str


class Load(NamedTuple):
    """Describes the workload's share of a history: which clients are the workload's and which are the
    harness's, and whether the workload's calls succeeded.
    """

    name: str
    clients: Collection[Hashable]
    answered: bool  # any of its calls or streams
    probes: Collection[Hashable] = ()  # clients that give calls up at once: that says nothing of the service
    triers: Collection[Hashable] = ()  # the clients of the liveness trials
    missing: Sequence[tuple[str, str]] = ()  # (workload, RPC) that had to succeed in its steps, and did not
    end_ns: int = UNLIMITED  # when the final checks began


class ScenarioClients(NamedTuple):
    """Identifies the clients that belong to a scenario, a test that makes its own requests step by step."""

    own: Collection[Hashable]
    unnamed: str
    """The process name under which the test's own clients are recorded. They may use any number of client
    libraries.
    """
    has_a_restore: bool
    """Whether the history covers only the part of the scenario before or after a restore of the cluster."""


@dataclass(slots=True)
class Run:
    """The records of a run, which a check reads. Times are ns since the run began.

    `history`: the etcd calls, sorted by call time. `objects`: higher-level operations that clients composed
    of those calls. `headers`: the headers of all responses, in order of arrival. `leader_changes`: when etcd
    elected leaders, or None if that was not recorded. `clock` gives seconds (`time.monotonic`); with one, a
    check gives up after `seconds` and says unknown. `memory` gives the most bytes that the process has held
    so far.
    """

    history: Sequence[Operation] = ()
    watches: Sequence[Watcher] = ()
    objects: Sequence[Operation] = ()
    headers: Sequence[Header] = ()
    faults: Sequence[Fields] = ()
    leader_changes: Sequence[int] | None = None
    rivals: Sequence[Fields] = ()
    """One record for each time that several members claimed to be the leader at once.

    `at_ns` is the time. `terms` maps the members' names to their terms, beginning with the member that has
    claimed leadership for longest.
    """
    election_ms: int | None = None
    """The longest election time-out that a member has, where that is known."""
    clock: Callable[[], float] | None = None
    seconds: float | None = 120.0
    memory: Callable[[], int] | None = None
    direct: bool = False
    """Whether Gauntlet manages the cluster. If not, others may change its members, users and alarms."""
    known: Callable[..., str | None] | None = None
    """A callback that returns the name of the cluster's known bug that explains a finding, or None if there
    is none (`guarantees.Known`).
    """
    notes: dict[str, Any] = field(default_factory=dict)
    """Free-form data about the run, for checks that users write."""
    others_compact: bool = False
    """Whether the store may have been compacted without a request in the history."""
    own_prefix: bytes | None = None
    """The key prefix that only this run writes to, if unrecorded clients write to the store too. None if the
    history has every write.
    """
    within: Callable[[float, Callable[[], Any]], Any] | None = None
    """A callback that runs a function with an approximate time limit in seconds. It returns the function's
    result, or None if the function had to be stopped.
    """
    failures: Sequence[Failure] = ()
    processes: Mapping[Hashable, Process] = field(default_factory=dict)
    """Maps each client of the application under test to the process that the client belongs to."""
    undecoded: Sequence[Undecoded] = ()
    """Records of the application's traffic that could not be decoded. If there are any, the checks of the
    history give an unknown verdict.
    """
    omitted: Mapping[int, int] = field(default_factory=dict)
    """Maps a request's ID in the history to the size in bytes of its values that were recorded only as a
    digest.
    """
    continued: bool = False
    """Whether this is an epoch (part) of a long run that inherits keys, leases and members from the previous
    epoch.
    """
    model: Model = field(default_factory=Model)
    """The model of etcd that specifies what the store should return."""
    flags: Sequence[str] | None = None
    """The command-line flags of all members, or None if the members are configured elsewhere."""
    load: Load | None = None
    """Identifies the workload's clients, in a history that also has the calls of other clients."""
    locks: Sequence[tuple[str | bytes, str | bytes]] = ()
    """The locks and elections of the application under test, each as (name, key prefix that it guards)."""
    isolation: str | None = None
    """The consistency model for the check `txn`."""
    locate: bool = False
    """Whether to search for a linearization even after a rule has shown a violation, so that the report can
    show how far a valid order gets.
    """
    refine: Callable[[Finding], None] | None = None
    """A callback that gives a finding a more specific code if it shows the circumstances of a known bug
    (`known_bugs`).
    """
    leaders: Sequence[tuple[int, str]] = ()
    """The observed leaders, each as (time from which it led, member name). The name is empty while no member
    was seen to lead.
    """
    begin_ns: int = 0
    """For an epoch (part) of a long run, the time from which its history is complete."""
    end_ns: int = UNLIMITED
    """For an epoch (part) of a long run, the time from which the next epoch's history is complete. This
    epoch's history is cut off a little later.
    """
    end_revision: int = UNLIMITED
    """For an epoch (part) of a long run, the revision after which the next epoch has every revision."""
    holders: Sequence[Fields] = ()
    """The holders of the application's locks before this epoch (part) of a long run, as the `application`
    check of the previous epoch reported them.
    """
    traits: Collection[str] = ()
    """The names of the ways in which the store is allowed to differ from etcd (`traits.apply_traits`)."""
    recovered: Sequence[Fields] = ()
    """Records of how the application under test recovered after each phase of faults, as in members.json."""
    facts: Facts | None = field(default=None, kw_only=True)
    """What is known of the cluster and of each member's settings. A run that is made by hand has none."""
    stalls: Sequence[tuple[str, int, int]] = field(default=(), kw_only=True)
    """The periods in which a member of Gauntlet's own cluster was unresponsive although no fault stopped it,
    each as (member name, start time, end time).
    """
    snapshots: Callable[[str], Sequence[int] | None] = field(
        default=lambda _member: (), kw_only=True, repr=False, compare=False
    )
    """Returns the times at which a member installed a snapshot, or None if its log does not tell."""
    distinct_members: bool = field(default=False, kw_only=True)
    """True if every endpoint of an external cluster led to one member for the whole run, and no two
    endpoints led to the same member. It is false behind a load balancer."""
    scenario: ScenarioClients | None = field(default=None, kw_only=True)
    """Identifies the test's own clients if the run is a scenario (a scripted test), and is otherwise None."""
    derived: dict[object, Any] = field(default_factory=dict, init=False, repr=False, compare=False)
    """The cache for the results of functions that are decorated with `once`."""

    def limit(self, flag: str, default: int) -> tuple[int, int]:
        """Returns the smallest and the largest value that any member may have for a numeric flag, or (0,
        UNLIMITED) if that is unknown.
        """
        setting, facts = flag.lstrip("-").replace("-", "_"), current_facts(self)
        if facts and setting in NUMBERS and default == getattr(DEFAULTS, setting):
            return facts.bounds(setting)
        given = re.findall(rf"{flag}(\S*)", " ".join(self.flags or ()).lower().replace("_", "-"))
        if self.flags is None or not all(re.fullmatch("=[1-9][0-9]*", value) for value in given):
            return 0, UNLIMITED
        values = [default, *(int(value[1:]) for value in given)]
        return min(values), max(values)

    def models(self) -> tuple[Model, Model]:
        """Returns two etcd models, with the strictest and the most lenient request limits that any member may
        have.

        Limits that `self.model` sets explicitly are kept. If it is a subclass of `Model`, only the lenient
        model uses that subclass, so the store may accept what the subclass accepts but does not have to.
        """
        narrowest, widest = {}, {}
        for name in ("max_txn_ops", "max_request_bytes"):
            if getattr(self.model, name) == (default := getattr(Model(), name)):
                narrowest[name], widest[name] = self.limit(name.replace("_", "-"), default)
        return Model(**asdict(self.model) | narrowest), replace(self.model, **widest)

    @property
    def knows_members(self) -> bool:
        """Whether the `member` tag of a call identifies one server process. Behind a load balancer it does
        not.
        """
        return self.direct or self.distinct_members

    @property
    def private(self) -> bool:
        """Whether the history has every request that the cluster got during the run."""
        return self.direct and self.own_prefix is None

    @property
    def alone(self) -> bool:
        """Whether the history has every request that the cluster ever got."""
        return self.private and not self.continued

    def is_at_a_border(self, operation: Operation) -> bool:
        """Returns whether the operation began in an earlier epoch of a long run or ends in the next. The
        other epoch may then have evidence that this one lacks.
        """
        return operation.call_time_ns < self.begin_ns or (operation.return_time_ns or 0) >= self.end_ns

    def of_workload(self) -> Run:
        """Returns a copy of the run with only the calls and watches of the workload or the application.

        Gauntlet's own probes, administration, faults, trials and final reads are left out. If the history
        does not record which clients are the workload's, everything is kept.
        """
        own = None if self.load is None else set(map(str, self.load.clients))

        def is_own(client: Hashable) -> bool:
            return own is None or str(client) in own or str(client).rpartition("/")[0] in own  # of a stream

        return replace(
            self,
            history=[each for each in self.history if is_own(each.client)],
            watches=[each for each in self.watches if is_own(each.client)],
            objects=[each for each in self.objects if is_own(each.client)],
        )

    def answered(self, what: type | str) -> Iterator[tuple[Operation, Any, Any]]:
        """Yields (operation, request, response) for each successful call of the given kind.

        `what` is a class of `etcd.calls`, or the name of an RPC that has no class there, such as
        "Cluster/MemberList". For an RPC name, the request and the response are the raw fields from the
        history.
        """
        kind = what if isinstance(what, type) else c.Other
        for operation in self.history:
            if not (isinstance(operation.call, kind) and operation.is_ok):
                continue
            call: Any = operation.call
            if isinstance(operation.response, c.Refused):
                continue
            if kind is what:
                yield operation, call, operation.response
            elif call.rpc == what:
                yield operation, call.request, operation.response


def current_facts(run: Run) -> Facts | None:
    """Returns the run's facts about its cluster, or None if it has none or if `run.flags` was changed so that
    they no longer match.
    """
    flags = None if run.flags is None else tuple(run.flags)
    return run.facts if isinstance(run.facts, Facts) and run.facts.flags == flags else None


def began_new(run: Run) -> bool:
    """Returns whether the history begins on a cluster without users, alarms, compactions or added members."""
    return run.alone and not (run.facts and run.facts.used_before)


def error_of(operation: Operation) -> Fields:
    """Returns the `code` and `message` of the operation's error, or an empty mapping if it had none."""
    error = operation.tags.get("error")
    return error if isinstance(error, Mapping) else {}


def once[T](derive: Callable[[Run], T]) -> Callable[[Run], T]:
    """Decorates a function of a run so that its result is cached in `run.derived`. Several checks can then
    share the result, whichever runs first.
    """

    @wraps(derive)
    def remembered(run: Run) -> T:
        if remembered not in run.derived:
            run.derived[remembered] = derive(run)
        result: T = run.derived[remembered]
        return result

    return remembered
