"""The base class and decorators for workloads: steps that clients take one at a time, and background tasks.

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
seed. Calls made through `self.etcd` are recorded automatically, so a step need not record or check anything.
A step may raise `RpcError`: the client then pauses briefly and goes on with the next step.
"""

from __future__ import annotations

import asyncio
import inspect
import random
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cache
from typing import Any, ClassVar, Final, Protocol, cast

from gauntlet.api.errors import RpcError
from gauntlet.workloads.client import PATHS, Avoided, Client, setting_up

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
    """Raised by a workload step that has nothing to work on at the moment.

    The client then draws another step.
    """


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
    """The settings that all clients of a run share. `prefix` begins every key, and has no trailing slash."""

    seed: int
    clients: int
    keys: int = 8
    prefix: str = "/gauntlet"


class Spare(Protocol):
    """A standby server that is not yet a member.

    A workload can add it to the cluster, start it and remove it.
    """

    name: str
    peer_url: str

    @property
    def running(self) -> bool: ...

    async def join(self, cluster: str) -> None:
        """Starts the spare server with an empty data directory.

        `cluster` lists all members, including this one, in the format of --initial-cluster.
        """

    async def leave(self) -> None:
        """Kills the spare server's process, unless it has already exited."""


@dataclass(slots=True)
class Place:
    """The environment of one workload client: its number, the cluster's members, and ways to connect to them.

    - `connect` returns another client, of any member or spare.
    - `gateway` returns a client of the JSON gateway, if there is one.
    - `shared` is one dictionary for all clients of the workload.
    - `ours` is true if the cluster was started for this run.
    - `whole` is true if the store has all of etcd's API.
    - `new_lease` returns a lease ID, if the run may use only certain IDs.
    - `addresses` returns the given number of `HOST:PORT` that the run has reserved, if it can reserve any.
    - `pace` waits until a background method (`@beside`) may begin again.
    """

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
    """The ways in which the store under test may differ from etcd, as its profile (--profile) declares."""

    @property
    def confined(self) -> bool:
        """Whether the cluster is shared with other users, so that the run has a write budget and a small
        load.
        """
        return self.new_lease is not None

    def probe(self, member: str) -> Client:
        """Returns a client of `member` whose calls are expected to fail, or that reads slowly on purpose.

        Its responses are checked, but do not count towards availability. It is made by `connect_probe`, or
        else by `connect`.
        """
        return (self.connect_probe or self.connect)(member)

    def lanes(self, member: str, count: int) -> Sequence[Client]:
        """Returns `count` clients of `member` that share one connection.

        The connection uses Gauntlet's own HTTP/2 client, which costs less than grpcio. The clients are made
        by `connect_lanes`, or else each by `connect`.
        """
        if self.connect_lanes is None:
            return [self.connect(member) for _ in range(count)]
        return self.connect_lanes(member, count)


class Swarm:
    """Per-run probabilities for swarm testing: each named feature occurs never, rarely, sometimes or mostly.

    Each probability is drawn once, from the seed and the name. With the same probabilities in every run, rare
    features would never coincide, and one fatal request would crash every cluster.
    """

    def __init__(self, seed: int) -> None:
        self._seed = seed
        self._shares: dict[str, float] = {}
        self._begun: float | None = None
        self.round = 0
        """The number of two-minute periods (`ROUND`) that have passed. In each, the probabilities of the
        workload's optional behaviours (`Workload.often`) are drawn anew.
        """

    def advance(self, now: float) -> None:
        self._begun = now if self._begun is None else self._begun
        self.round = int((now - self._begun) // ROUND)

    def share(self, name: str, among: Sequence[float] = (0.0, 0.05, 0.3, 0.3, 0.8)) -> float:
        if name not in self._shares:
            self._shares[name] = random.Random(f"{self._seed}/{name}").choice(among)
        return self._shares[name]


class Workload:
    """The base class of workloads, which define what each client does.

    A subclass's docstring should be one sentence, which is shown to users as its description.
    """

    checks: ClassVar[tuple[str, ...]] = ("etcd",)
    """The names of the checks that judge a run. The first must find something to judge."""
    needs: ClassVar[tuple[str, ...]] = ()
    """The RPCs, such as `KV/Put`, that must each succeed at least once for a run to be valid.

    Calls count if the workload's steps or `beside` methods make them. An operation inside a transaction
    counts, and so does a watch once it has an event. If the tuple is empty, any call will do. A user's
    subclass does not inherit this from a built-in workload.
    """
    mixes: ClassVar[bool] = True
    """Whether the workload can run beside other workloads on one store.

    It cannot if it touches keys that are not its own, or affects all users.
    """
    stress: ClassVar[bool] = False
    """Whether the workload is too heavy or disruptive to be part of the default workload (`mixed`), or to be
    chosen at random for a simulated run.
    """

    epoch_seconds: ClassVar[float] = 60.0
    """The length of the parts (epochs) in which a long run is checked. Longer ones need more memory."""
    by_epochs: ClassVar[bool] = False
    """Whether the workload can start afresh, under a new key `prefix`, in each part (epoch) of a long run.

    If not, a long run is not split, as far as memory allows. Changing `epoch_seconds` also implies True.
    """

    spares: ClassVar[int] = 0
    """The number of standby servers that the workload needs in order to add members.

    Unless it is 0, a run provides at least enough for a cluster of five. An external cluster has none.
    """

    makes_users: ClassVar[bool] = False
    needs_auth = False
    """Whether the workload needs authentication to be enabled. If so, every client begins as root."""

    def __init__(self, etcd: Client, settings: Settings, place: Place) -> None:
        self.etcd = etcd
        """This client's connection to its member. Every call is recorded."""
        self.settings = settings
        self.place = place
        """This client's environment, with more connections (`connect`) and a dict for all clients
        (`shared`).
        """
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
        """Returns the workload's name in plans and reports, which is the class name in lower case."""
        return cls.__name__.lower()

    @classmethod
    def needs_whole_cluster(cls) -> bool:
        """Returns whether the workload changes users, members, or keys other than its own.

        If so, it can run on an external cluster only if that cluster is disposable.
        """
        return not cls.mixes or cls.makes_users or cls.spares > 0

    @classmethod
    def mistake(cls) -> str | None:
        """Validates the workload class before a cluster is started.

        Returns a description of an error, or None.
        """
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
        """Returns the workload's description for users, which is the first paragraph of its docstring."""
        return " ".join((cls.__doc__ or cls.__name__).split("\n\n")[0].split())

    @classmethod
    def flags(cls, swarm: Swarm) -> Sequence[str]:
        """Returns the extra command-line flags with which the members of this run are started."""
        # Else a password costs a member a second; none is a secret here.
        return ["--bcrypt-cost=4"] if cls.makes_users else []

    @property
    def elsewhere(self) -> Client:
        """A second client, connected to the next member, which may not yet know what this client's member
        just did.

        Some of these clients use the JSON gateway.
        """
        if self._elsewhere is None:
            members, connect = self.place.members, self.place.connect
            if self.place.gateway is not None and self.often("speak JSON"):
                connect = self.place.gateway
            self._elsewhere = connect(members[(self.place.number + 1) % len(members)])
            self._elsewhere.only = self.etcd.only
        return self._elsewhere

    @property
    def everywhere(self) -> Sequence[Client]:
        """A client for each member, starting with `self.etcd`, for sending a request to all of them with
        `together`.
        """
        if not self._everywhere:
            others = [self.place.connect(each) for each in self.place.members if each != self.etcd.member]
            for other in others:
                other.only = self.etcd.only
            self._everywhere = [self.etcd, *others]
        return self._everywhere

    # ---- what steps draw from ----

    def a_key(self) -> str:
        """Returns one of the keys that all clients of the workload share, chosen at random."""
        return self.random.choice(self.keys)

    def fresh(self) -> str:
        """Returns a new value to write, unique among this workload's clients in this run."""
        self._written += 1
        return f"{self.place.number}.{self._written}"

    def fresh_bytes(self, size: int = 0) -> bytes:
        """Returns a unique binary value that contains a NUL, is not UTF-8, and is padded with random bytes to
        `size`.
        """
        head = self.fresh().encode() + b"\0\xff"
        return head + self.random.randbytes(max(0, size - len(head)))

    def fresh_lease(self) -> int:
        """Returns an ID for a lease that this client is about to grant."""
        return self.random.randrange(1, 1 << 40) if self.place.new_lease is None else self.place.new_lease()

    def pick[T](self, *items: T) -> T:
        """Returns one of `items` at random.

        Without items, raises NothingToDo, so that another step is drawn.
        """
        if not items:
            raise NothingToDo
        return self.random.choice(items)

    def one_in(self, number: float) -> bool:
        """Returns True with a probability of 1 / `number`."""
        return self.random.random() * number < 1

    def with_users(self) -> bool:
        """Returns whether this run should enable authentication, as a value for `needs_auth`.

        It is true in a third of the runs, provided that the cluster was started for the run and has all of
        etcd's API.
        """
        drawn = self.swarm.share(f"{self.name()} with users", (0.0, 0.0, 1.0))
        return bool(drawn) and self.place.ours and self.place.whole

    def often(self, what: str) -> bool:
        """Returns True with the probability that this run has drawn for the feature named `what`.

        In one run that may be never, and in another most of the time.
        """
        return self.random.random() < self.swarm.share(f"{self.name()}.{what}{self.swarm.round or ''}")

    # ---- what subclasses may add ----

    async def begin(self) -> None:
        """Sets up the client, before it takes its first step and before its background methods start.

        It is retried until it succeeds.
        """

    async def finish(self, etcd: Client) -> None:
        """Reads all of the workload's keys after the faults have ended, to reveal losses that no read has
        shown yet.

        It is called once for each member, with a client of that member.
        """
        await etcd.range(f"{self.prefix}/", f"{self.prefix}0")

    # ---- a client's life ----

    async def live(self, turn: Callable[[], Awaitable[bool]]) -> None:
        """Runs this client: sets it up, starts its background methods, and then takes one step after another.

        `turn` is awaited before each step. It enforces the run's rate, and returns False when the client is
        to stop.
        """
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
            except NothingToDo, Avoided:
                continue
        await asyncio.sleep(REST)

    async def _beside(self, method: Callable[[Any, Client], Awaitable[object]]) -> None:
        etcd = self.place.connect(self.etcd.member)
        while True:
            await _attempt(self, _if_possible, method, self, etcd)
            if self.place.pace is not None:
                await self.place.pace()


def steps_of(kind: type[Workload]) -> dict[str, Step]:
    """Returns the steps of a workload class, keyed by workload and method name, as in `lease.revoke`."""
    return {f"{kind.name()}.{method.__name__}": method for method in _marked(kind, "weight")}


def declared_needs(kind: type[Workload]) -> tuple[str, ...]:
    """Returns the RPCs that the workload class lists in `needs`.

    If the value names no etcd service, it is taken for an unrelated attribute of a user's class, and () is
    returned.
    """
    needs: object = kind.needs
    listed = needs if isinstance(needs, tuple | list | set | frozenset) else [needs]
    services = tuple(rpc.partition("/")[0] + "/" for rpc in PATHS)
    return kind.needs if any(isinstance(rpc, str) and rpc.startswith(services) for rpc in listed) else ()


def has_begun(workload: Workload) -> bool:
    return workload._gauntlet_has_begun


def last_step(workload: Workload) -> str:
    """Returns the name of the step that the client drew last, or "" before the first."""
    return workload._gauntlet_last_step


def survive_wrong_responses(workload: Workload, note: Callable[[Exception], None]) -> None:
    """Makes the client survive steps that raise on a malformed response, and pass the exception to `note`."""
    workload._gauntlet_on_error = note


async def take_step(workload: Workload, method: Step | None = None) -> bool:
    """Makes the client take the step `method`, or a random one, after its current step has finished.

    Returns False if the client is not set up yet, or if `method` had nothing to do.
    """
    if not workload._gauntlet_has_begun:
        return False
    if method is None:
        await workload._step()
        return True
    try:
        async with workload._gauntlet_step_lock:
            await _attempt(workload, method, workload)
    except NothingToDo, Avoided:
        return False
    return True


@contextmanager
def exits_as_errors() -> Iterator[None]:
    """Converts exceptions that would silently end a client or the process into RuntimeError.

    These are SystemExit, and a CancelledError in a task that was not cancelled.
    """
    try:
        yield
    except (SystemExit, asyncio.CancelledError) as error:
        task = asyncio.current_task()
        if isinstance(error, asyncio.CancelledError) and (task is None or task.cancelling()):
            raise
        raise RuntimeError(f"the workload raised {error!r}").with_traceback(error.__traceback__) from None


async def _attempt(workload: Workload, method: Callable[..., Awaitable[object]], *arguments: object) -> bool:
    """Calls `method` and returns True, or pauses and returns False if the cluster refused a call or timed
    out.

    The pause is needed because a member that is down refuses at once, so its clients would use up the turns
    of clients that can make progress.
    """
    try:
        with exits_as_errors():
            await method(*arguments)
    except RpcError, TimeoutError:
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
    """Calls `method`, and raises TimeoutError if it cannot act yet, so that it is retried after a pause.

    That is when it has nothing to work on (NothingToDo), or would send a request that this run must not send
    (Avoided).
    """
    try:
        await method(*arguments)
    except (NothingToDo, Avoided) as early:
        raise TimeoutError from early


@cache
def _keys(prefix: str, count: int) -> tuple[str, ...]:
    """Returns the `count` key names under `prefix`.

    The result is cached, because a benchmark has a thousand clients that all use the same, many keys.
    """
    return tuple(f"{prefix}/{number}" for number in range(count))


def _marked(kind: type[Workload], mark: str) -> list[Any]:
    """Returns the methods of `kind` that have the attribute `mark`, in an order that depends only on the
    class.
    """
    found = {name: getattr(kind, name) for each in reversed(kind.__mro__) for name in vars(each)}
    return [method for method in found.values() if getattr(method, mark, None)]
