"""The base class of faults. One class says what a fault does, to which members, and how its effect shows.

    class Kill(ProcessFault):
        "Members are killed (SIGKILL) and started again on their data."

Rules:
1. The first sentence of the docstring says what the fault does: the command line, the page and the record of
   a run show it. The name is that of the class: ClientCut is `client-cut`.
2. `draw` is pure: it takes a seeded random source and the members' names, and returns JSON values, whose
   names include their units. `leader` and `follower` stand for a member that has this role when the fault
   starts.
3. start -> took_effect -> heal, each once; heal may come any time after start began, also when start failed
   halfway, and leaves nothing of the fault behind. It may be called again after it raised.
4. A fault that was applied has not necessarily taken effect: took_effect compares what can be seen from
   outside with how it was before. A limit that was never reached took no effect. `proof` describes the
   evidence.
5. A fault that the target or the moment does not allow raises Refused from start and has changed nothing.
"""

from __future__ import annotations

import asyncio
import re
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cache
from random import Random
from typing import TYPE_CHECKING, Any, ClassVar, Final

from gauntlet.api.errors import RpcError
from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.faults.declaration import Assumption, declaration_of, is_built_in
from gauntlet.harness.faults.member_roles import FOLLOWER, ROLES, assign_roles, wait_for_leader
from gauntlet.harness.faults.member_roles import LEADER as LEADER
from gauntlet.harness.targets.base import (
    Target,
    examination_of,
)
from gauntlet.harness.targets.capabilities import BACKEND_LINKS, Capabilities
from gauntlet.harness.targets.deadlines import deadlines_of
from gauntlet.harness.targets.links import PEER, Links

if TYPE_CHECKING:
    from gauntlet.harness.application.connection_faults import Gate
    from gauntlet.harness.application.process import Copy
    from gauntlet.harness.application.traffic_trigger_state import Moments
    from gauntlet.harness.faults.observers.status_poller import MemberObserver
    from gauntlet.workloads.client import Client

LEADER_SECONDS: Final = 3.0  # until somebody leads, where no leader has ever been seen
ROOT: Final = "root"  # the user, its role and its password, on clusters of ours
MEMBERS: Final = "members"
USERS: Final = "users"
APPLICATION: Final = "application"  # a capability of runs that wrap a command

Causes = tuple[Effect, ...] | None
Params = Mapping[str, Any]  # JSON values only; drawn by the plan, recorded as they are
AwaitQuorum = Callable[["Fault", Collection["Fault"], bool], Coroutine[Any, Any, None]]
"""A function that waits until the members that the faults have left alone serve requests.

It takes a fault, a live view of all active faults, and whether the fault lasts until the function returns. It
raises TargetError if those members are a quorum and do not serve.
"""


class Refused(Exception):
    """Raised by a fault that cannot be injected, with the reason in one line."""


def as_meant[T](fault: T) -> T:
    """Returns a view of a fault or its class that hides users' attributes whose names clash with Gauntlet's.

    See `porcupine.subclasses`.
    """
    from porcupine import subclasses  # loads the whole checker, which help and Tab must not wait for

    return subclasses.as_meant(fault)


def _nobody() -> str | None:
    return None


def _no_client(_member: str) -> Client:
    raise Refused("there is no client to do it")


async def _no_look(_member: str) -> None:
    pass


def _no_clients(_root: bool) -> None:
    """Does nothing. It is the default of `FaultContext.as_root`, for when there are no clients to log in."""


def _going_on() -> asyncio.Event:
    event = asyncio.Event()
    event.set()
    return event


@dataclass(frozen=True, slots=True)
class FaultContext:
    """Gives a fault access to the cluster and its clients."""

    target: Target
    leader: Callable[[], str | None] = _nobody
    connect: Callable[[str], Client] = _no_client
    """Returns a client of the named member, whose calls are recorded in the history."""
    load: asyncio.Event = field(default_factory=_going_on)
    """An event that is set while the load may run. Clearing it pauses the run's clients."""
    down: set[str] = field(default_factory=set)
    """The members that a process fault currently keeps down or paused."""
    reserved: dict[str, str] = field(default_factory=dict)
    """Who currently has the exclusive right to change the cluster's membership, or its users.

    The keys are "members" and "users". A value is a fault's ID, or "the workload".
    """
    as_root: Callable[[bool], None] = _no_clients
    """Makes all clients of the run log in as root from their next call on (True), or be anonymous again
    (False).
    """
    copies: list[Copy] = field(default_factory=list)
    """The processes of the application under test. The one that has gone longest without a fault comes
    first.
    """
    copy_links: Links | None = None
    """The network links from each process of the application under test to each member."""
    moments: Moments | None = None
    """Follows the application's traffic, for the faults that this traffic triggers."""
    scripted: bool = False
    """Whether a scenario injects the faults. Then each fault has to show its effect, even while another is
    active.
    """
    holding: dict[str, list[str]] = field(default_factory=dict)
    """Maps a fault's ID to the members of an external cluster that it keeps out of the quorum until
    healed.
    """
    may_lose_quorum: bool = False
    """Whether a fault may cost an external cluster its quorum when another member is already missing."""
    look_at: Callable[[str], Awaitable[None]] = _no_look
    """Reads a member's state into the history. Use it for a running member that healing will restart."""

    def need_all_members(self) -> None:
        """Raises `Refused` if another fault currently keeps any member down."""
        if self.down:
            raise Refused(f"{', '.join(sorted(self.down))} is held by another fault")


@dataclass(frozen=True, slots=True, kw_only=True)
class RunContext(FaultContext):
    """A `FaultContext` with the extras that a run gives the injector, such as the observer of members.

    A program that drives a `Schedule` by itself can use a plain `FaultContext`.
    """

    observer: MemberObserver
    await_quorum: AwaitQuorum
    named_clients: dict[str, Gate] = field(default_factory=dict)
    """The connections of each client that a scenario has named."""
    may_put: bool = True
    """Whether faults may send KV/Put. It is False if the store's profile leaves that RPC out."""


def observer_of(context: FaultContext) -> MemberObserver | None:
    return context.observer if isinstance(context, RunContext) else None


class Fault(ABC):
    """The base class of faults; an instance is one fault of one run. `id` is unique in the run and names its
    toxics."""

    kind: ClassVar[str]
    """The fault's category, such as `network`, `client`, `process`, `machine` or `admin`."""
    needs: ClassVar[str]
    """The capability that the target must have, such as `peer network` or `process`."""
    whom: ClassVar[str] = "one"
    """How many members the fault hits: `one`, `minority`, `majority` or `all`.

    If it lists several words, one is chosen at random.
    """
    seconds: ClassVar[tuple[float, float]] = (0.5, 4.0)
    """The fault's shortest and longest duration."""
    overhead: ClassVar[float] = 0.0
    """The seconds that the fault usually takes beyond its duration, for example for members to restart."""
    least_members: ClassVar[int] = 1
    """The size of the smallest cluster that the fault applies to."""
    takes_down: ClassVar[bool] = False
    """Whether the affected members stop serving while the fault lasts."""
    causes: ClassVar[Causes] = None
    """Declares everything that the fault can do, such as restart a member, so that the checks know which
    anomalies to blame on the fault and not on the store.

    The effects apply to the links that the fault hits or, if there are none, to its members. The checks
    tolerate nothing else. With None, they tolerate any effect at any member, unless one of the flags
    `only_holds`, `keeps_leader` and `noticeable` rules it out. A user's subclass does not inherit a built-in
    fault's value.
    """
    only_holds: ClassVar[bool] = False
    """Whether the fault leaves the members' processes and files intact, as a network partition does.

    If so, the checks do not accept the fault as an explanation for lost state.
    """
    keeps_leader: ClassVar[bool] = False
    """Whether the members stay connected to each other during the fault.

    If so, the checks do not accept the fault as an explanation for a response from a deposed leader.
    """
    noticeable: ClassVar[bool] = False
    """Whether a member can detect the damage that the fault does to its files.

    If so, the checks do not accept the fault as an explanation for a corrupt store.
    """
    heals_after: ClassVar[tuple[str, ...]] = ()
    """The kinds of faults that must end first within a phase, because this fault cannot heal during them."""
    first: ClassVar[bool] = False
    """Whether a schedule begins with this fault, because it finds the most bugs."""
    alone: ClassVar[bool] = False
    """Whether the fault must not overlap others, and so needs its own phase of the schedule."""
    in_groups: ClassVar[bool] = True
    """Whether selecting a group of faults, such as `all`, includes this fault if it is of the group's kind.

    If not, the user has to ask for the fault by name.
    """
    joins: ClassVar[bool] = False
    """Whether the fault is added to the phases of other faults instead of getting its own.

    The rest of the schedule is then the same on a target that does not support this fault.
    """
    flags: ClassVar[tuple[str, ...]] = ()
    """The flags that members are started with if the run's plan includes this fault."""
    checks: ClassVar[tuple[str, ...]] = ()
    """The checks that judge the fault's own calls, in addition to the workload's checks."""
    spares: ClassVar[int] = 0
    """How many spare members the fault needs in `target.spares`. It gets at least enough for a cluster of
    five.
    """
    changes: ClassVar[str] = ""
    """What the fault needs exclusive control of: "members" (the cluster's membership), "users", or "" for
    neither. Nothing else may change that while the fault lasts.
    """

    spans: dict[str, tuple[float, float | None]]
    """For a fault that hits members in turn: the (start, end) of its effect on each, in event loop time.

    The end is when the member served again, or None for the end of the fault.
    """
    measured: dict[str, float]
    """Measurements that the fault has made for the checks, by name."""
    files: list[str]
    """The names of the files that the fault has damaged."""
    _gauntlet_in_force_at: float | None = None  # see `came_into_force`
    _gauntlet_failures: Mapping[str, str] = {}  # see `note_failure`

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        self.id = id
        self.params = params
        """The fault's parameters, as chosen by `draw` or given in a schedule file."""
        self.context = context
        self.target = context.target
        """The cluster, with its `members` and `links`."""
        self.members: list[str] = []
        """The members that the fault hits, once it has started."""
        self.links: list[str] = []
        """The links that the fault hits, as `m1>m2` or `client>m1`."""
        self.paused: list[str] = []
        """The members that the fault has paused. They may not know what happened meanwhile."""
        self.proof: list[str] = []
        """Observations that show the fault's effect, for the report."""
        meant = as_meant(self)
        meant.spans, meant.measured, meant.files = {}, {}, []

    @classmethod
    def name(cls) -> str:
        """The name in plans and reports: `client-reset` for the class `ClientReset`."""
        return _hyphenated(cls.__name__)

    @classmethod
    def about(cls) -> str:
        """Returns what the fault does, in a sentence: the first paragraph of its docstring."""
        return " ".join((cls.__doc__ or cls.__name__).split("\n\n")[0].split())

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        """Chooses the `params` of one occurrence, as JSON values. By default only `members`."""
        return {"members": some_of(random, members, cls.whom)}

    @classmethod
    def refusal(cls, capabilities: Iterable[str], members: Sequence[str]) -> str | None:
        """Returns why the fault is impossible on a target with these capabilities and members, or None."""
        capabilities = Capabilities.of(capabilities)
        if missing := capabilities.missing_for(cls.needs):
            if cls.needs == APPLICATION:  # the run lacks this, and not the target
                missing = "a command: gauntlet run ... -- COMMAND"
            return f"{cls.name()} needs {missing}"
        has_a_link_alone = BACKEND_LINKS in capabilities and declaration_of(cls).assumes == [
            Assumption.ANY_LINKS
        ]
        if len(members) < cls.least_members and not has_a_link_alone:
            return f"{cls.name()} needs at least {cls.least_members} members, not {len(members)}"
        return None

    async def start(self) -> None:
        """Injects the fault. Subclasses call this base method first: it resolves the affected `members`."""
        if self.changes and (holder := self.context.reserved.setdefault(self.changes, self.id)) != self.id:
            raise Refused(f"{holder} changes the {self.changes}")
        self.members = await self._meant()

    @abstractmethod
    async def took_effect(self) -> bool:
        """Observes the cluster after `start`, and says whether the fault did what it should."""

    @abstractmethod
    async def heal(self) -> None:
        """Undoes this fault's changes and no others. Must also work if `start` failed halfway."""

    @abstractmethod
    def words(self) -> str:
        """Returns a short description of the started fault and its members, such as `m2 isolated`."""

    def declared(self) -> Causes:
        """Returns the effects that the fault declares in `causes`, or None if it declares none.

        A user's subclass does not inherit them from a built-in fault, because it may do more.
        """
        from porcupine.subclasses import is_users_own  # late, as in `as_meant`

        declaring = next(kind for kind in type(self).__mro__ if "causes" in vars(kind))
        ours = [is_built_in(kind) for kind in (declaring, type(self))]
        if ours == [True, False]:
            return None
        if not is_users_own(self, "causes"):
            return as_meant(self).causes
        causes = vars(self).get("causes")
        if isinstance(causes, set | frozenset) and causes and causes <= set(Effect):
            return tuple(sorted(causes))  # only a class's attribute has to be a tuple
        return None

    @property
    def who(self) -> str:
        """The affected members, for a sentence: `m1, m2` or `all members`."""
        everybody = len(self.members) == len(self.target.members) > 1
        return "all members" if everybody else ", ".join(self.members)

    async def pause(self, name: str) -> None:
        """Pauses a member, and lists it in the fault's record, because the checks have to know."""
        self.paused.append(name)
        await self.target.members[name].pause()

    async def _meant(self) -> list[str]:
        """Returns the members in the fault's parameters, with the roles `leader` and `follower` resolved to
        names.

        If the leader is given both by name and by role, the name counts as `follower`. In a store that names
        no leader, any member may take that role.
        """
        named = list(self.params.get("members", ()))
        if not any(name in ROLES for name in named):
            return named
        members = list(self.target.members)
        if await names_no_leader(self.context):
            free = [name for name in members if name not in named and name not in self.context.down]
            leader = Random(f"{self.target.options.seed}:{self.id}").choice(free or members)
        else:
            leader = await self._leader()
        if FOLLOWER in named:
            broken = held_peer_links(self.target)
            held = self.context.down.union(*self.context.holding.values())
            members.sort(key=lambda name: (name in held, sum(name in ends for ends in broken)))
        elif not is_built_in(type(self)):  # users' classes have always got the leader first
            named.sort(key=lambda name: name != LEADER)
        if LEADER in named:
            named = [FOLLOWER if name == leader else name for name in named]
        if (assigned := assign_roles(named, leader, members)) is None:
            raise Refused("the cluster has too few followers")
        return assigned

    async def _leader(self, within: float | None = None, other_than: str | None = None) -> str:
        """Waits for a leader other than `other_than`, and returns its name. Raises Refused on a timeout.

        The timeout is `within` seconds, by default as long as an election takes.
        """
        leader = await observed_leader(self.context, within, other_than)
        if leader is None or leader == other_than:
            raise Refused(_why_no_leader(self.target))
        return leader


def held_peer_links(target: Target) -> list[tuple[str, str]]:
    """Returns the dialer and the target of each link between members that is blocked or has a toxic."""
    if not (target.has_links and isinstance(target.links, Links)):  # a user's target may have its own kind
        return []
    return [(link.dialer, link.target) for link in target.links.all(PEER) if target.links.is_held(link)]


def came_into_force(fault: Fault) -> float:
    """Notes that the fault acts on the cluster from now on, and returns that time, in event loop time.

    Only the first call counts. The fault's planned duration starts there. The injector calls this when
    `start` returns, so only a fault that continues within `start` has to call it: a procedure at its first
    step, or a fault that then waits for its proof.
    """
    if fault._gauntlet_in_force_at is None:
        fault._gauntlet_in_force_at = asyncio.get_running_loop().time()
    return fault._gauntlet_in_force_at


def note_failure(fault: Fault, request: str, error: RpcError) -> None:
    """Adds the error to the fault's recorded proof. Only the last one of each `request` is kept."""
    fault._gauntlet_failures = {**fault._gauntlet_failures, request: f"{request} failed: {error.message}"}


@contextmanager
def noting_failure(fault: Fault, request: str) -> Iterator[None]:
    """Catches an RpcError in the block, so that the fault can go on, and adds it to the fault's evidence.

    `request` names what was sent. Only the last error of each such request is kept.
    """
    try:
        yield
    except RpcError as error:
        note_failure(fault, request, error)


async def names_no_leader(context: FaultContext) -> bool:
    """Returns whether the store is a non-etcd store that has no leader, or does not report one."""
    observer = observer_of(context)
    return observer is not None and await observer.names_no_leader()


async def observed_leader(
    context: FaultContext, seconds: float | None = None, other_than: str | None = None
) -> str | None:
    """Waits for a leader other than `other_than`, and returns the member that claims to lead in the highest
    term.

    If there is none after `seconds`, it returns the last observation instead: None or `other_than`.
    """

    async def claimant() -> str | None:
        return context.leader()

    if seconds is None:
        observer = observer_of(context)
        has_leaders = other_than or (observer is not None and observer.has_seen_a_leader)
        seconds = deadlines_of(context.target).election if has_leaders else LEADER_SECONDS
    return await wait_for_leader(claimant, seconds, other_than)


def ignored_causes(fault: Fault | type[Fault]) -> str:
    """Returns a warning if a user's fault class declares its effects in an unusable form, and otherwise "".

    The attribute `causes` must be a tuple of `Effect`. Anything else, as after a typo, is ignored.
    """
    from porcupine.subclasses import is_users_own  # late, as in `as_meant`

    if is_users_own(fault, "causes") and (isinstance(fault, type) or as_meant(fault).declared() is None):
        return f"ignored `causes` of the fault {fault.name()}: it is not a tuple of Effect"
    return ""


def _why_no_leader(target: Target) -> str:
    examination = examination_of(target)
    if examination.hides_status:
        from gauntlet.harness.records.external_cluster_status import STATUS_DENIED  # loads msgspec

        return STATUS_DENIED
    if len(examination.given) < len(examination.voters):
        return "no endpoint leads: give the address of every member"
    return "there is no leader, or a new member leads" if target.spares else "there is no leader"


@cache
def _hyphenated(class_name: str) -> str:
    return re.sub(r"(?<!^)(?=[A-Z])", "-", class_name).lower()


def some_of(random: Random, members: Sequence[str], whom: str) -> list[str]:
    """Randomly chooses the members that a fault hits. `whom` says how many, such as `one` or `minority`.

    The leader is chosen more often than by chance, because faults matter most there.
    """
    size = len(members)
    counts = {"one": 1, "minority": max(1, (size - 1) // 2), "majority": size // 2 + 1, "all": size}
    chosen = random.sample(members, counts[random.choice(whom.split())])
    if len(chosen) < size and random.random() < 0.5:
        chosen[0] = LEADER
    return chosen
