"""What a workload is: steps that its clients take, one after the other, and what goes on beside them.

    class Counter(Workload):
        "Counters that clients raise by compare-and-swap."

        checks = ("etcd",)

        @step(3)
        async def read(self):
            self.last = await self.etcd.range(self.a_key())

        @step(1)
        async def write(self):
            await self.etcd.put(self.a_key(), self.fresh())

Every client of a run is an instance of the class. It takes one step at a time, drawn by weight from the run's
seed. What a step asks through `self.etcd` is written down by that client; a step needs to record nothing and
judge nothing. An `RpcError` may leave a step: the client rests for a moment and goes on with the next.
"""

from __future__ import annotations

import asyncio
import inspect
import random
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cache
from typing import Any, ClassVar, Final, Protocol, TypeVar, cast

from gauntlet.api.errors import RpcError
from gauntlet.workloads.client import PATHS, Avoided, Client, setting_up

T = TypeVar("T")
Step = Callable[[Any], Awaitable[object]]

REST: Final = 0.1  # seconds that a client rests after a call that failed
NOTHING: Final = 100  # draws in a row that found nothing to do; then the client rests
ROUND: Final = 120.0  # seconds
# What code raises when a response lacks a part, or has another shape or value than it can use.
_OF_WRONG_RESPONSES: Final = (
    ValueError,
    LookupError,
    TypeError,
    AttributeError,
    ArithmeticError,
    AssertionError,
)


class NothingToDo(Exception):
    """A step has nothing to work on now; another one is drawn."""


def step(weight: float) -> Callable[[Step], Step]:
    """Marks a method as a step that clients take, with a weight relative to the other steps."""
    given: object = weight
    if callable(given):
        raise TypeError("@step needs a weight, as in @step(1)")

    def mark(method: Step) -> Step:
        method.weight = weight  # type: ignore[attr-defined]  # functions take attributes
        return method

    return mark


def beside(method: Callable[[Any, Client], Awaitable[object]]) -> Callable[[Any, Client], Awaitable[object]]:
    """Marks a method that runs in the background throughout the load, with a client of its own. When it
    returns or fails, it starts again."""
    method.beside = True  # type: ignore[attr-defined]  # likewise
    return method


async def together(calls: Iterable[Awaitable[object]]) -> None:
    """Runs calls concurrently; each must be made by a different client.

    The first error is raised when all are over.
    """
    for result in await asyncio.gather(*calls, return_exceptions=True):
        if isinstance(result, BaseException):
            raise result


@dataclass(frozen=True, slots=True)
class Settings:
    """What the clients of a run have in common. `prefix` begins every key, without a slash at its end."""

    seed: int
    clients: int
    keys: int = 8
    prefix: str = "/gauntlet"


class Spare(Protocol):
    """A member that is none yet: it can be added, started, and removed again."""

    name: str
    peer_url: str

    @property
    def running(self) -> bool: ...

    async def join(self, cluster: str) -> None:
        """Starts it with an empty disk. cluster: all members, itself too, as --initial-cluster has them."""

    async def leave(self) -> None:
        """Kills it, unless it has ended."""


@dataclass(slots=True)
class Place:
    """Where one client stands. `connect` gives another client, of any member or spare, and `gateway` one that
    speaks JSON, where there is such a door; `shared` is one dictionary for all clients of the workload.
    `ours`: was the cluster started for this run? `whole`: has it all of etcd's API? `new_lease` gives a
    lease ID where the run may use only some. `addresses` gives so many `HOST:PORT` that the run has reserved,
    if it can reserve any. `pace` waits until a `beside` method may begin again."""

    number: int
    members: Sequence[str]
    connect: Callable[[str], Client]
    shared: dict[str, Any] = field(default_factory=dict)
    spares: Sequence[Spare] = ()
    gateway: Callable[[str], Client] | None = None
    ours: bool = False
    whole: bool = True
    new_lease: Callable[[], int] | None = None
    addresses: Callable[[int], Sequence[str]] = lambda _count: ()
    connect_probe: Callable[[str], Client] | None = None
    connect_lanes: Callable[[str, int], Sequence[Client]] | None = None
    pace: Callable[[], Awaitable[None]] | None = None
    traits: Sequence[str] = ()
    """Those of the store's profile."""

    @property
    def confined(self) -> bool:
        """Do others use the cluster, so that the run has a write budget and must keep its load small?"""
        return self.new_lease is not None

    def probe(self, member: str) -> Client:
        """A client whose calls are expected to fail, or that reads slowly on purpose. Its responses are
        checked, but it says nothing about availability. Made by `connect_probe`, or else by `connect`."""
        return (self.connect_probe or self.connect)(member)

    def lanes(self, member: str, count: int) -> Sequence[Client]:
        """So many clients that share one connection of Gauntlet's own HTTP/2 client, which costs less than
        grpcio. Made by `connect_lanes`, or else each by `connect`."""
        if self.connect_lanes is None:
            return [self.connect(member) for _ in range(count)]
        return self.connect_lanes(member, count)


class Swarm:
    """How often each thing comes in this run: never, rarely, sometimes or mostly, drawn once by its name.

    With the same shares in every run, rare things never meet, and one deadly request would end every cluster.
    """

    def __init__(self, seed: int) -> None:
        self._seed = seed
        self._shares: dict[str, float] = {}
        self._begun: float | None = None
        self.round = 0
        """Counts periods of `ROUND` seconds. In each, `Workload.often` has other shares."""

    def advance(self, now: float) -> None:
        self._begun = now if self._begun is None else self._begun
        self.round = int((now - self._begun) // ROUND)

    def share(self, name: str, among: Sequence[float] = (0.0, 0.05, 0.3, 0.3, 0.8)) -> float:
        if name not in self._shares:
            self._shares[name] = random.Random(f"{self._seed}/{name}").choice(among)
        return self._shares[name]


class Workload:
    """The base class of workloads, which say what each client does.

    Subclasses have a sentence for a docstring, which is what people are shown.
    """

    checks: ClassVar[tuple[str, ...]] = ("etcd",)
    """The names of the checks that judge a run. The first must find something to judge."""
    needs: ClassVar[tuple[str, ...]] = ()
    """The RPCs, such as `KV/Put`, that must each succeed in its steps or `beside` methods for a run to be
    valid. An operation inside a transaction counts, and a watch once it has an event. With none, any call
    will do. A built-in workload's are not inherited."""
    mixes: ClassVar[bool] = True
    """Can it run beside others on one store? Not when it touches keys that are not its own, or all users."""
    stress: ClassVar[bool] = False
    """Is it too heavy or disruptive for `mixed`, and for the workloads that simulated seeds draw?"""

    epoch_seconds: ClassVar[float] = 60.0
    """A long run is checked in parts of this length. Memory grows with what one part records."""
    by_epochs: ClassVar[bool] = False
    """Can it start again in each epoch, below another `prefix`? Else a long run is played as a whole, as far
    as memory allows. An `epoch_seconds` of its own says so too."""

    spares: ClassVar[int] = 0
    """Members to stand by: so many, or enough for a cluster of five. None where it is somebody else's."""

    makes_users: ClassVar[bool] = False
    needs_auth = False
    """Is the cluster to have authentication on? Then every client begins as root."""

    def __init__(self, etcd: Client, settings: Settings, place: Place) -> None:
        self.etcd = etcd
        """This client's connection to its member. Every call is recorded."""
        self.settings = settings
        self.place = place
        """Gives further connections (`connect`) and a dictionary for all clients (`shared`)."""
        self.prefix = f"{settings.prefix}/{self.name()}"
        """The workload's keys begin with this and a slash."""
        self.keys = _keys(self.prefix, settings.keys)
        """The keys that all clients share; `--keys` sets their number."""
        self.random = random.Random(f"{settings.seed}:{self.name()}:{place.number}")
        """This client's source of random choices, derived from the run's seed."""
        self.swarm: Swarm = place.shared.setdefault("swarm", Swarm(settings.seed))
        self._written = 0
        self._gauntlet_has_begun = False
        self._gauntlet_last_step = ""
        self._gauntlet_on_error: Callable[[Exception], None] | None = None
        self._gauntlet_step_lock = asyncio.Lock()
        self._elsewhere: Client | None = None
        self._everywhere: list[Client] = []
        self._steps = _marked(type(self), "weight")
        self._weights = [method.weight for method in self._steps]

    @classmethod
    def name(cls) -> str:
        """The name in plans and reports: the class name in lower case."""
        return cls.__name__.lower()

    @classmethod
    def needs_whole_cluster(cls) -> bool:
        """Does it change other keys than its own, users or members? Then an external cluster has to be
        disposable."""
        return not cls.mixes or cls.makes_users or cls.spares > 0

    @classmethod
    def mistake(cls) -> str | None:
        """What is wrong with the class, if that can be told before a cluster is started."""
        steps = _marked(cls, "weight")
        if not steps:
            return "it has no method that is marked with @step(WEIGHT)"
        if isinstance(cast(object, cls.checks), str):
            return f'checks is a text; write ("{cls.checks}",)'
        needs = declared_needs(cls)
        if not isinstance(cast(object, needs), (tuple, list)):
            return 'needs must be a tuple of RPCs, as in ("KV/Put",)'
        for rpc in (rpc for rpc in needs if str(rpc) not in PATHS):
            return f"needs has {rpc!r}, which is no RPC such as KV/Put"
        if not inspect.isroutine(cls.name):
            return "name must be a class method; without it, the name is that of the class"
        wanted = [
            *((method, ("self",)) for method in (*steps, cls.begin)),
            *((method, ("self", "etcd")) for method in (*_marked(cls, "beside"), cls.finish)),
            (cls.__init__, ("self", "etcd", "settings", "place")),
        ]
        for method, parameters in wanted:
            if method is not cls.__init__ and not inspect.iscoroutinefunction(method):
                return f"{method.__name__} must be an `async def`"
            try:
                inspect.signature(method).bind(*parameters)
            except TypeError:
                return f"{method.__name__} must take ({', '.join(parameters)})"
        return None

    @classmethod
    def about(cls) -> str:
        """What its clients do, in a sentence: the first of its docstring."""
        return " ".join((cls.__doc__ or cls.__name__).split("\n\n")[0].split())

    @classmethod
    def flags(cls, swarm: Swarm) -> Sequence[str]:
        """What the members of this run are started with."""
        # Else a password costs a member a second; none is a secret here.
        return ["--bcrypt-cost=4"] if cls.makes_users else []

    @property
    def elsewhere(self) -> Client:
        """Another client, of the next member: what one was just told, the other may not know yet. Some speak
        JSON."""
        if self._elsewhere is None:
            members, connect = self.place.members, self.place.connect
            if self.place.gateway is not None and self.often("speak JSON"):
                connect = self.place.gateway
            self._elsewhere = connect(members[(self.place.number + 1) % len(members)])
            self._elsewhere.only = self.etcd.only
        return self._elsewhere

    @property
    def everywhere(self) -> Sequence[Client]:
        """A client of each member, its own first, for what is asked of all `together`."""
        if not self._everywhere:
            others = [self.place.connect(each) for each in self.place.members if each != self.etcd.member]
            for other in others:
                other.only = self.etcd.only
            self._everywhere = [self.etcd, *others]
        return self._everywhere

    # ---- what steps draw from ----

    def a_key(self) -> str:
        """One of the shared keys, chosen at random."""
        return self.random.choice(self.keys)

    def fresh(self) -> str:
        """A value that nobody else writes in this run."""
        self._written += 1
        return f"{self.place.number}.{self._written}"

    def fresh_bytes(self, size: int = 0) -> bytes:
        """Like `fresh`, but with a NUL, not UTF-8, and padded with random bytes to `size`."""
        head = self.fresh().encode() + b"\0\xff"
        return head + self.random.randbytes(max(0, size - len(head)))

    def fresh_lease(self) -> int:
        """An ID for a lease that this client is about to grant."""
        return self.random.randrange(1, 1 << 40) if self.place.new_lease is None else self.place.new_lease()

    def pick(self, *items: T) -> T:
        """One of them; with none at all the step ends, and another is drawn."""
        if not items:
            raise NothingToDo
        return self.random.choice(items)

    def one_in(self, number: float) -> bool:
        """True with a probability of 1 / `number`."""
        return self.random.random() * number < 1

    def with_users(self) -> bool:
        """For `needs_auth`: true in a third of the runs, where the cluster is ours and can have any."""
        drawn = self.swarm.share(f"{self.name()} with users", (0.0, 0.0, 1.0))
        return bool(drawn) and self.place.ours and self.place.whole

    def often(self, what: str) -> bool:
        """True as often as this run does `what`: in one run never, in another mostly."""
        return self.random.random() < self.swarm.share(f"{self.name()}.{what}{self.swarm.round or ''}")

    # ---- what subclasses may add ----

    async def begin(self) -> None:
        """Before the first step, and before what goes on beside the steps; done again until it succeeds."""

    async def finish(self, etcd: Client) -> None:
        """When all faults are over, once for each member, with a client of that member: reads everything, so
        that a loss shows that nobody read yet."""
        await etcd.range(f"{self.prefix}/", f"{self.prefix}0")

    # ---- a client's life ----

    async def live(self, turn: Callable[[], Awaitable[bool]]) -> None:
        """Until `turn`, which waits for the run's pace, says no."""
        around: list[asyncio.Task[None]] = []
        try:
            while await turn():
                with setting_up():
                    begun = await _attempt(self, _if_possible, self.begin)
                if begun:
                    self._gauntlet_has_begun = True
                    around += (
                        asyncio.create_task(self._beside(method), name=f"{self.name()} {method.__name__}")
                        for method in _marked(type(self), "beside")
                    )
                    break
            while await turn():
                await self._step()
            for task in around:
                if task.done():  # only by a mistake in the workload, which must not pass for a run
                    task.result()
        finally:
            for task in around:
                task.cancel()
            await asyncio.gather(*around, return_exceptions=True)

    async def _step(self) -> None:
        self.swarm.advance(asyncio.get_running_loop().time())
        for _ in range(NOTHING):
            (method,) = self.random.choices(self._steps, self._weights)
            self._gauntlet_last_step = method.__name__
            try:
                async with self._gauntlet_step_lock:
                    await _attempt(self, method, self)
                return
            except (NothingToDo, Avoided):
                continue
        await asyncio.sleep(REST)

    async def _beside(self, method: Callable[[Any, Client], Awaitable[object]]) -> None:
        etcd = self.place.connect(self.etcd.member)
        while True:
            await _attempt(self, _if_possible, method, self, etcd)
            if self.place.pace is not None:
                await self.place.pace()


def steps_of(kind: type[Workload]) -> dict[str, Step]:
    """By the name of the workload and of the method, as `lease.revoke`."""
    return {f"{kind.name()}.{method.__name__}": method for method in _marked(kind, "weight")}


def declared_needs(kind: type[Workload]) -> tuple[str, ...]:
    """Returns the `needs` of the class. A value that mentions no service of etcd is its user's own."""
    needs: object = kind.needs
    listed = needs if isinstance(needs, tuple | list | set | frozenset) else [needs]
    services = tuple(rpc.partition("/")[0] + "/" for rpc in PATHS)
    return kind.needs if any(isinstance(rpc, str) and rpc.startswith(services) for rpc in listed) else ()


def has_begun(workload: Workload) -> bool:
    return workload._gauntlet_has_begun


def last_step(workload: Workload) -> str:
    """Returns the name of the step that the client has drawn last, or an empty text before the first."""
    return workload._gauntlet_last_step


def survive_wrong_responses(workload: Workload, note: Callable[[Exception], None]) -> None:
    """From now on, a step that fails on a response passes its exception to `note`, and the client goes on."""
    workload._gauntlet_on_error = note


async def take_step(workload: Workload, method: Step | None = None) -> bool:
    """This step or a drawn one, after the one that the client is taking. False if it has nothing to do."""
    if not workload._gauntlet_has_begun:
        return False
    if method is None:
        await workload._step()
        return True
    try:
        async with workload._gauntlet_step_lock:
            await _attempt(workload, method, workload)
    except (NothingToDo, Avoided):
        return False
    return True


@contextmanager
def exits_as_errors() -> Iterator[None]:
    """Raises RuntimeError in place of what would end a client or the process without a word: `sys.exit`, and
    a CancelledError although nobody has cancelled this task."""
    try:
        yield
    except (SystemExit, asyncio.CancelledError) as error:
        task = asyncio.current_task()
        if isinstance(error, asyncio.CancelledError) and (task is None or task.cancelling()):
            raise
        raise RuntimeError(f"the workload raised {error!r}").with_traceback(error.__traceback__) from None


async def _attempt(workload: Workload, method: Callable[..., Awaitable[object]], *arguments: object) -> bool:
    """False, after a rest, for one that the cluster refused or did not answer. A member that is down refuses
    at once, and its clients would take the turns of those that can get something done."""
    try:
        with exits_as_errors():
            await method(*arguments)
    except (RpcError, TimeoutError):
        pass
    except _OF_WRONG_RESPONSES as error:
        if workload._gauntlet_on_error is None:
            raise
        workload._gauntlet_on_error(error)
    else:
        return True
    await asyncio.sleep(REST)
    return False


async def _if_possible(method: Callable[..., Awaitable[object]], *arguments: object) -> None:
    """Nothing to do yet is like no answer: it is tried again."""
    try:
        await method(*arguments)
    except (NothingToDo, Avoided) as early:
        raise TimeoutError from early


@cache
def _keys(prefix: str, count: int) -> tuple[str, ...]:
    """The same for all clients: a benchmark has a thousand of them, and many keys."""
    return tuple(f"{prefix}/{number}" for number in range(count))


def _marked(kind: type[Workload], mark: str) -> list[Any]:
    """The methods with the mark, in an order that follows from the class alone."""
    found = {name: getattr(kind, name) for each in reversed(kind.__mro__) for name in vars(each)}
    return [method for method in found.values() if getattr(method, mark, None)]
