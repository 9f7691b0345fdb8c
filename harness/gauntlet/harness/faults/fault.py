"""What a fault is: one class, which says in one place what it does, to whom, and how it is known to have
taken effect.

    class Kill(ProcessFault):
        "Members are killed (SIGKILL) and started again on their data."

Rules:
1. The first sentence of the docstring says what the fault does: the command line, the page and the record of
   a run show it. The name is that of the class: ClientCut is `client-cut`.
2. `draw` is pure: a seeded random and the names of the members in, JSON values out. Their units stand in
   their names. `leader` and `follower` stand for a member that has this role when the fault starts.
3. start -> took_effect -> heal, each once; heal may come any time after start began, also when start failed
   halfway, and leaves nothing of the fault behind. It may be called again after it raised.
4. That a fault was applied is one thing, that it took effect another: took_effect compares what can be seen
   from outside with how it was before. A limit that nobody felt took no effect. `proof` says it in words.
5. A fault that the target or the moment does not allow raises Refused from start and has changed nothing.
"""

from __future__ import annotations

import asyncio
import re
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from random import Random
from typing import TYPE_CHECKING, Any, ClassVar, Final, TypeVar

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
    from gauntlet.harness.application.trigger_context import Moments
    from gauntlet.harness.faults.observers.members import MemberObserver
    from gauntlet.workloads.client import Client

LEADER_SECONDS: Final = 3.0  # until somebody leads, where no leader has ever been seen
ROOT: Final = "root"  # the user, its role and its password, on clusters of ours
MEMBERS: Final = "members"
USERS: Final = "users"
APPLICATION: Final = "application"  # a capability of runs that wrap a command

T = TypeVar("T")
Causes = tuple[Effect, ...] | None
Params = Mapping[str, Any]  # JSON values only; drawn by the plan, recorded as they are
AwaitQuorum = Callable[["Fault", Collection["Fault"], bool], Coroutine[Any, Any, None]]
"""Takes a fault, a live view of all that are active, and whether the fault lasts until this returns. Returns
once the members that the faults have left alone serve. Raises TargetError if they are a quorum, and do
not."""


class Refused(Exception):
    """Raised by a fault that cannot be injected, with the reason in one line."""


def as_meant(fault: T) -> T:
    """Returns the view of a fault or its class that `porcupine.subclasses` describes."""
    from porcupine import subclasses  # loads the whole checker, which help and Tab must not wait for

    return subclasses.as_meant(fault)


def _nobody() -> str | None:
    return None


def _no_client(_member: str) -> Client:
    raise Refused("there is no client to do it")


async def _no_look(_member: str) -> None:
    pass


def _no_clients(_root: bool) -> None:
    """Nobody is there to log in."""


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
    """Gives a client of a member, which writes down what it asks."""
    load: asyncio.Event = field(default_factory=_going_on)
    """The run's clients rest while it is not set."""
    down: set[str] = field(default_factory=set)
    """Members that a fault of processes holds now."""
    reserved: dict[str, str] = field(default_factory=dict)
    """Who alone changes the cluster's `members` or `users` now: the id of a fault, or `the workload`."""
    as_root: Callable[[bool], None] = _no_clients
    """Tells all clients of the run to be root from their next call on, or nobody again."""
    copies: list[Copy] = field(default_factory=list)
    """Of the run's command; the one that has gone longest without a fault comes first."""
    copy_links: Links | None = None
    """The links of each copy to each member."""
    moments: Moments | None = None
    """For faults that the command's traffic triggers."""
    scripted: bool = False
    """Whether a scenario injects the faults. Then each has to show its effect, also under another."""
    holding: dict[str, list[str]] = field(default_factory=dict)
    """On an external cluster: the members that each fault takes from the quorum, until it is healed."""
    may_lose_quorum: bool = False
    """Whether a fault may take the quorum of an external cluster because another member is missing."""
    look_at: Callable[[str], Awaitable[None]] = _no_look
    """Reads a member's state into the history. For one that still runs, and that healing will restart."""

    def need_all_members(self) -> None:
        """Raises `Refused` while a fault holds any."""
        if self.down:
            raise Refused(f"{', '.join(sorted(self.down))} is held by another fault")


@dataclass(frozen=True, slots=True, kw_only=True)
class RunContext(FaultContext):
    """What a run adds for the injector. A program that drives a `Schedule` by itself does without."""

    observer: MemberObserver
    await_quorum: AwaitQuorum
    named_clients: dict[str, Gate] = field(default_factory=dict)
    """The connections of each client that a scenario has named."""
    may_put: bool = True
    """False if the store's profile leaves KV/Put out."""


def observer_of(context: FaultContext) -> MemberObserver | None:
    return context.observer if isinstance(context, RunContext) else None


class Fault(ABC):
    """The base class of faults; an instance is one fault of one run. `id` is unique in the run and names its
    toxics."""

    kind: ClassVar[str]
    """Its category, such as `network`, `client`, `process`, `machine` or `admin`."""
    needs: ClassVar[str]
    """The capability that the target must have, such as `peer network` or `process`."""
    whom: ClassVar[str] = "one"
    """How many members it hits: `one`, `minority`, `majority` or `all`. Of several words, one is drawn."""
    seconds: ClassVar[tuple[float, float]] = (0.5, 4.0)
    """Its shortest and longest duration."""
    overhead: ClassVar[float] = 0.0
    """The seconds that it usually takes beyond its duration, as for members to start."""
    least_members: ClassVar[int] = 1
    """The size of the smallest cluster that it applies to."""
    takes_down: ClassVar[bool] = False
    """Whether its members stop serving while it lasts."""
    causes: ClassVar[Causes] = None
    """All that it can do to its `links`, or without any to its `members`. It excuses nothing else. None: it
    excuses whatever the next three do not rule out, at any member. A built-in fault's is not inherited."""
    only_holds: ClassVar[bool] = False
    """Whether it leaves its members their processes and files. Then it excuses nothing that they forget."""
    keeps_leader: ClassVar[bool] = False
    """Whether members hear each other all along. Then it excuses nothing that a deposed leader would say."""
    noticeable: ClassVar[bool] = False
    """Whether a member can tell what it did to its files. Then it excuses no corrupt store."""
    heals_after: ClassVar[tuple[str, ...]] = ()
    """The kinds of faults that it outlasts within a phase, because it cannot heal under them."""
    first: ClassVar[bool] = False
    """Whether a plan begins with it, because it finds the most."""
    alone: ClassVar[bool] = False
    """Whether it needs a phase of its own."""
    in_groups: ClassVar[bool] = True
    """Whether the groups of its kind include it. Otherwise it has to be named."""
    joins: ClassVar[bool] = False
    """Whether it is added to the phases of the others, which then are the same where it cannot be done."""
    flags: ClassVar[tuple[str, ...]] = ()
    """What members are started with, when a plan has it."""
    checks: ClassVar[tuple[str, ...]] = ()
    """Checks that judge its calls, beside those of the workload."""
    spares: ClassVar[int] = 0
    """Members that then stand by in `target.spares`: so many, or enough for a cluster of five."""
    changes: ClassVar[str] = ""
    """`members` or `users`, if it has to be the only one who changes those while it lasts."""

    spans: dict[str, tuple[float, float | None]]
    """Where it hits members in turn: from when each had its `causes`, until it served again or (None) the
    end. In the event loop's time."""
    measured: dict[str, float]
    """Numbers for the checks, by name."""
    files: list[str]
    """The names of the files that it has damaged."""
    _gauntlet_in_force_at: float | None = None  # see `came_into_force`
    _gauntlet_failures: Mapping[str, str] = {}  # see `note_failure`

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        self.id = id
        self.params = params
        """What `draw` chose, or what a written plan says."""
        self.context = context
        self.target = context.target
        """The cluster, with its `members` and `links`."""
        self.members: list[str] = []
        """The members that it hits, once it has started."""
        self.links: list[str] = []
        """The links that it hits, as `m1>m2` or `client>m1`."""
        self.paused: list[str] = []
        """The members that it has made stand still. They may not know what happened meanwhile."""
        self.proof: list[str] = []
        """Observations that show its effect, for the report."""
        meant = as_meant(self)
        meant.spans, meant.measured, meant.files = {}, {}, []

    @classmethod
    def name(cls) -> str:
        """The name in plans and reports: `client-reset` for the class `ClientReset`."""
        return re.sub(r"(?<!^)(?=[A-Z])", "-", cls.__name__).lower()

    @classmethod
    def about(cls) -> str:
        """What it does, in a sentence: the first of its docstring."""
        return " ".join((cls.__doc__ or cls.__name__).split("\n\n")[0].split())

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        """Chooses the `params` of one occurrence, as JSON values. By default only `members`."""
        return {"members": some_of(random, members, cls.whom)}

    @classmethod
    def refusal(cls, capabilities: Iterable[str], members: Sequence[str]) -> str | None:
        """Why it cannot be done on such a target, or None."""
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
        """Subclasses begin with this one: it finds out who is meant."""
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
        """What it does to whom, for people, once it has started: `m2 isolated`."""

    def declared(self) -> Causes:
        """Its `causes`. A user's subclass of a built-in fault may do more than that one."""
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
        """Makes a member stand still, and says so in the record: the checks have to know."""
        self.paused.append(name)
        await self.target.members[name].pause()

    async def _meant(self) -> list[str]:
        """Returns the members for its roles. A leader that is named beside its role counts as a follower.
        In a store that names no leader, any member may take that role."""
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
        """Waits for a leader, by default for as long as an election takes. Raises Refused."""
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
    """Notes that the fault acts on the cluster from now on, unless it did so before. Returns since when, in
    the event loop's time.

    Its planned length counts from there. The injector calls this when `start` returns, so only a fault that
    goes on within `start` has to: a procedure at its first step, or a fault that then waits for its proof.
    """
    if fault._gauntlet_in_force_at is None:
        fault._gauntlet_in_force_at = asyncio.get_running_loop().time()
    return fault._gauntlet_in_force_at


def note_failure(fault: Fault, request: str, error: RpcError) -> None:
    """Adds the error to the fault's recorded proof. Only the last one of each `request` is kept."""
    fault._gauntlet_failures = {**fault._gauntlet_failures, request: f"{request} failed: {error.message}"}


@contextmanager
def noting_failure(fault: Fault, request: str) -> Iterator[None]:
    """Lets the fault go on after an RpcError in the block, which it notes as `note_failure` does."""
    try:
        yield
    except RpcError as error:
        note_failure(fault, request, error)


async def names_no_leader(context: FaultContext) -> bool:
    """Returns whether the store is not etcd, and has no leader by design or does not tell it."""
    observer = observer_of(context)
    return observer is not None and await observer.names_no_leader()


async def observed_leader(
    context: FaultContext, seconds: float | None = None, other_than: str | None = None
) -> str | None:
    """Waits as `wait_for_leader` does, for the member that claims to lead in the highest term."""

    async def claimant() -> str | None:
        return context.leader()

    if seconds is None:
        observer = observer_of(context)
        has_leaders = other_than or (observer is not None and observer.has_seen_a_leader)
        seconds = deadlines_of(context.target).election if has_leaders else LEADER_SECONDS
    return await wait_for_leader(claimant, seconds, other_than)


def ignored_causes(fault: Fault | type[Fault]) -> str:
    """Returns a clause if the fault has a `causes` that declares nothing, as after a typo."""
    from porcupine.subclasses import is_users_own  # late, as in `as_meant`

    if is_users_own(fault, "causes") and (isinstance(fault, type) or as_meant(fault).declared() is None):
        return f"ignored `causes` of the fault {fault.name()}: it is not a tuple of Effect"
    return ""


def _why_no_leader(target: Target) -> str:
    examination = examination_of(target)
    if examination.hides_status:
        from gauntlet.harness.records.examination import STATUS_DENIED  # loads msgspec

        return STATUS_DENIED
    if len(examination.given) < len(examination.voters):
        return "no endpoint leads: give the address of every member"
    return "there is no leader, or a new member leads" if target.spares else "there is no leader"


def some_of(random: Random, members: Sequence[str], whom: str) -> list[str]:
    """Members to be hit. The leader is where it hurts, so it is among them more often than by chance."""
    size = len(members)
    counts = {"one": 1, "minority": max(1, (size - 1) // 2), "majority": size // 2 + 1, "all": size}
    chosen = random.sample(members, counts[random.choice(whom.split())])
    if len(chosen) < size and random.random() < 0.5:
        chosen[0] = LEADER
    return chosen
