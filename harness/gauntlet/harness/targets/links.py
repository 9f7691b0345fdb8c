"""The proxied network links of a cluster, and the blocks and toxics that faults have put on each.

A link is one Toxiproxy proxy: `client-m1` from the clients to m1, `peer-m1-m2` for connections that m1 dials
to m2. Messages between members flow both ways on both (m1, m2) and (m2, m1): **the receiver dials**, so what
m1 says to m2 runs down m2's connections to m1 and up m1's connections to m2. A store that keeps its
data in a database has `peer-m1-backend` too, from each member to that.

Rules:
1. Effects have holders (fault ids). A link is blocked while anybody blocks it; toxics carry their holder's
   name. Releasing a holder takes away what it holds and nothing else, so overlapping faults compose.
2. An effect is noted before it is applied, and stays noted unless it was undone, so a call that fails halfway
   is undone by releasing its holder again.
3. Bytes are never dropped from the middle of a stream. A muted direction is a `timeout` toxic of 0 ms: it
   swallows everything from some point on, and its removal closes the connection, so nothing ever follows the
   gap and both ends dial anew at once, as after a real partition. (A bandwidth toxic of rate 0 stalls too,
   but the real server needs 5 s to take it off a link whose ends have hung up.)
4. A change is one job of one thread, from its first request to the answer to its last. So changes come one
   after the other, and each is made whole though its caller is cancelled; what is asked next sees it made.
5. A server that lets a request time out has hung: the real one can deadlock whenever a toxic changes (see
   `Toxiproxy.remove_toxic`). It is replaced within that job. The new one gets every link on its port, with
   what is noted for it, before any link listens. That cuts all connections, so it goes into `replacements`.
6. A server that we did not start cannot be replaced. Until it responds again, every call fails promptly.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import math
import os
import time
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, Concatenate

from gauntlet.harness.errors import HarnessError
from gauntlet.harness.targets.network.peer_switchboard_client import LinkCount, SwitchboardClient
from gauntlet.harness.toxiproxy.client import (
    PROMPT_SECONDS,
    ProxyState,
    Toxiproxy,
    ToxiproxyError,
    ToxiproxyHung,
    ToxiproxyRefused,
    ToxiproxyUnreachable,
)
from gauntlet.harness.toxiproxy.launch import ToxiproxyServer, restart_toxiproxy
from gauntlet.harness.toxiproxy.toxic_schema import DOWNSTREAM, UPSTREAM, InvalidToxic
from gauntlet.harness.transport import http
from gauntlet.harness.transport.tls import Tls

if TYPE_CHECKING:
    from gauntlet.harness.targets.member import Member


CLIENT, PEER, BACKEND = "client", "peer", "backend"
REPLACING = "Toxiproxy does not respond; replacing it, which cuts all its connections"
_ENABLE_SECONDS = 5.0
_PING_DATA = b"gauntlet"  # the eight bytes that the server sends back
_HTTP2_PING = (
    b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
    + bytes.fromhex("000000 04 00 00000000")  # a frame without settings
    + bytes.fromhex("000008 06 00 00000000")
    + _PING_DATA
)
_RESTART_SECONDS = 180.0  # more than a restart allows itself; it ends the wait for an event loop that is gone


@dataclass(frozen=True, slots=True)
class Link:
    """Connections that `dialer` ("client" or a member) opens to `target` (a member or a backend)."""

    name: str
    kind: str
    dialer: str
    target: str
    listen: tuple[str, int]


@dataclass(frozen=True, slots=True)
class Toxic:
    """A Toxiproxy toxic, such as latency, to add to a link. Units are as in toxiproxy/toxic_schema.py."""

    type: str
    stream: str
    attributes: Mapping[str, int]
    toxicity: float = 1.0


HELD_MS = 3_600_000  # a latency that holds everything back until it is taken away
SWALLOW_UP = Toxic("timeout", UPSTREAM, {"timeout": 0})
SWALLOW_DOWN = Toxic("timeout", DOWNSTREAM, {"timeout": 0})


@dataclass(slots=True)
class _Held:
    """The effects that one holder, usually a fault, has on one link: a block, and toxics by name."""

    block: bool = False
    toxics: dict[str, Toxic] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Replacement:
    """The record of a hung Toxiproxy server having been replaced.

    From `start` until `end`, on the clock of `time.monotonic`, its `links` may have been stalled, and their
    connections were cut. `reason` names the request that hung.
    """

    start: float
    end: float
    links: tuple[Link, ...]
    reason: str


def _job[**P, R](
    method: Callable[Concatenate[Links, P], R],
) -> Callable[Concatenate[Links, P], Coroutine[Any, Any, R]]:
    """Makes a blocking method of `Links` a coroutine that runs on the links' worker thread.

    The method runs to its end even if the caller is cancelled.
    """

    @functools.wraps(method)
    async def on_the_thread(links: Links, /, *args: P.args, **kwargs: P.kwargs) -> R:
        return await links._carry_out(functools.partial(method, links, *args, **kwargs))

    return on_the_thread


class Links:
    """The proxied connections of a cluster, from clients to members and between members."""

    _served_at = -math.inf

    def __init__(
        self,
        api: Toxiproxy,
        switchboard: SwitchboardClient | None,
        prefix: str = "",
        tls: Tls | None = None,
        restart: Callable[[], Coroutine[Any, Any, None]] | None = None,
    ) -> None:
        """Creates an empty set of links on the Toxiproxy server behind `api`.

        `tls` is what members require of connections to them. `restart` replaces the server with an empty one,
        and is given only if Gauntlet started the server.
        """
        self.processes: list[int] = []
        """The PIDs of Gauntlet's own processes that hold the ends of the links' connections."""
        self.lossy: set[Link] = set()
        """The links on which a fault is dropping packets. They are tracked because a socket takes only one
        filter.
        """
        self.replacements: list[Replacement] = []
        """One record for each replacement of a hung Toxiproxy server, which cut the connections of all
        links.
        """
        self._api = api
        self._restart = restart
        self._failure = ""  # describes a hang that was not repaired
        self._tls = tls
        self._redirected: dict[str, Tls | None] = {}
        self._switchboard = switchboard
        self._prefix = prefix
        self._links: dict[str, Link] = {}
        self._spares: Mapping[str, Member] = {}
        self._upstreams: dict[str, str] = {}
        self._held: dict[str, dict[str, _Held]] = {}
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="toxiproxy")

    @_job
    def create(self, kind: str, dialer: str, target: str, upstream: str, listen: str) -> Link:
        """Creates a link's Toxiproxy proxy from `listen` to `upstream`. With port 0, the server picks a
        port.
        """
        name = self._prefix + (f"{dialer}-{target}" if kind == CLIENT else f"peer-{dialer}-{target}")
        state = self._request(self._api.create, name, upstream, listen)
        host, _, port = state.listen.rpartition(":")
        link = Link(name, kind, dialer, target, (listen.rpartition(":")[0] or host, int(port)))
        self._links[name] = link
        self._upstreams[name] = upstream
        self._held[name] = {}
        return link

    @_job
    def redirect(self, link: Link, upstream: str, tls: Tls | None) -> None:
        """Points the link at another `HOST:PORT`, which requires `tls`. The link's connections are closed."""
        self._request(self._api.update, link.name, upstream=upstream)
        self._upstreams[link.name] = upstream
        self._redirected[link.name] = tls

    @_job
    def move(self, link: Link, port: int) -> None:
        """Makes the link listen on another port. Its connections are closed."""
        self._request(self._api.update, link.name, listen=f"{link.listen[0]}:{port}")
        self._links[link.name] = replace(link, listen=(link.listen[0], port))

    async def close(self, delete: bool = False) -> None:
        """Closes the Toxiproxy client. With `delete`, first deletes the proxies, for a server that stays
        up.
        """
        try:
            await self._close(delete)
        finally:
            self._thread.shutdown(wait=False)

    @_job
    def _close(self, delete: bool) -> None:
        for name in list(self._links) if delete else ():
            # Deleting a proxy that hangs would block all others of the server, whoever they belong to.
            if not self._failure or self._responds(name):
                with contextlib.suppress(ToxiproxyError):
                    self._api.delete(name)
        self._links.clear()
        self._api.close()

    def client(self, member: str, dialer: str = CLIENT) -> Link:
        """The link from clients to this member. KeyError if there is none."""
        return self._links[f"{self._prefix}{dialer}-{member}"]

    def peer(self, dialer: str, target: str) -> Link:
        """The link for connections that member `dialer` opens to `target`. KeyError if there is none."""
        return self._links[f"{self._prefix}peer-{dialer}-{target}"]

    def is_held(self, link: Link) -> bool:
        """Returns whether any holder, such as a fault, blocks the link or has toxics on it."""
        return bool(self._held[link.name])

    def all(self, kind: str | None = None) -> list[Link]:
        """Every link, or those of one kind: `client`, `peer` or `backend`. A spare has none until it has
        joined."""
        return [link for link in with_spares(self, kind) if self._is_in_use(link.dialer, link.target)]

    def _is_in_use(self, *ends: str) -> bool:
        return not any(name in self._spares and self._spares[name].pid is None for name in ends)

    # What can be done to links.

    @_job
    def block(self, holder: str, links: Iterable[Link]) -> None:
        """Kills the links' connections and refuses new ones, until `holder` (usually a fault's ID) is
        released.
        """
        for link in links:
            self._block(link.name, holder)

    @_job
    def poison(self, holder: str, links: Iterable[Link], toxics: Iterable[Toxic]) -> None:
        """Adds Toxiproxy toxics, such as latency, to each link, until `holder` (usually a fault's ID) is
        released.
        """
        wanted = list(toxics)
        for link in links:
            held = self._held[link.name].setdefault(holder, _Held())
            for toxic in wanted:
                name = f"{holder}-{toxic.type}-{toxic.stream}"
                held.toxics[name] = toxic
                self._apply(self._add_toxic, link.name, name, toxic)

    async def cut(self, holder: str, first: str, second: str) -> None:
        """Blocks all traffic between two members in both directions, until `holder` is released."""
        await self.block(holder, [self.peer(first, second), self.peer(second, first)])

    async def mute(self, holder: str, source: str, target: str) -> None:
        """Drops all traffic from the member `source` to `target`. The other direction stays open.

        This lasts until `holder`, usually a fault's ID, is released.
        """
        await self.poison(holder, [self.peer(target, source)], [SWALLOW_DOWN])
        await self.poison(holder, [self.peer(source, target)], [SWALLOW_UP])

    @_job
    def bounce(self, holder: str, links: Iterable[Link]) -> None:
        """Closes the connections of each of these links that is not blocked. New ones are accepted at once.

        This is a brief block in the name of `holder`, usually a fault's ID.
        """
        for link in links:
            if not self._is_blocked(link.name):
                self._block(link.name, holder)
                self._release(link.name, holder)

    @_job
    def release(self, holder: str) -> None:
        """Removes all blocks and toxics of this holder (a fault's ID). May be called again after an error."""
        for name in [name for name, held in self._held.items() if holder in held]:
            self._release(name, holder)

    def _block(self, name: str, holder: str) -> None:
        self._held[name].setdefault(holder, _Held()).block = True
        self._apply(self._api.disable, name)

    def _is_blocked(self, name: str) -> bool:
        return any(held.block for held in self._held[name].values())

    def _add_toxic(self, link: str, name: str, toxic: Toxic) -> None:
        self._api.add_toxic(
            link,
            toxic.type,
            name=name,
            stream=toxic.stream,
            toxicity=toxic.toxicity,
            attributes=toxic.attributes,
        )

    def _release(self, name: str, holder: str) -> None:
        held = self._held[name].pop(holder)  # so that a new server does not get it
        try:
            self._apply(self._undo, name, held)
        except BaseException:
            self._held[name][holder] = held
            raise

    def _undo(self, name: str, held: _Held) -> None:
        for toxic in list(held.toxics):
            try:
                self._api.remove_toxic(name, toxic)
            except ToxiproxyRefused as error:
                if error.status != 404:  # it was never put there: the call that added it failed
                    raise
            del held.toxics[toxic]
        if held.block and not self._is_blocked(name):
            self._enable(name)

    def _enable(self, name: str) -> None:
        """Enables the proxy again on its port, retrying while another socket briefly holds the port."""
        deadline = time.monotonic() + _ENABLE_SECONDS
        while True:
            try:
                self._api.enable(name)
                return
            except ToxiproxyRefused as error:
                if error.status < 500 or time.monotonic() > deadline:
                    raise
            time.sleep(0.05)

    # A server that hangs.

    def _apply[**P](self, change: Callable[P, object], /, *args: P.args, **kwargs: P.kwargs) -> None:
        """Calls `change`, a request that alters a Toxiproxy proxy, and replaces the server if it hangs.

        The caller must already have recorded the change among the links' blocks and toxics (`_held`). The new
        server gets it from that record, while it has no connection that could hang it too.
        """
        self._require_server()
        try:
            change(*args, **kwargs)
        except ToxiproxyHung as hang:
            self._replace_server(hang)

    def _request[**P, R](self, request: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
        """Sends Toxiproxy a request that changes no toxic. If the server hangs, replaces it and retries."""
        self._require_server()
        try:
            return request(*args, **kwargs)
        except ToxiproxyHung as hang:
            self._replace_server(hang)
        return request(*args, **kwargs)

    def _require_server(self) -> None:
        """Raises ToxiproxyUnreachable if the server has hung and could not be replaced.

        A server that Gauntlet did not start is probed first, because it may have recovered.
        """
        if self._failure and self._restart is None and self._responds():
            self._failure = ""
        if self._failure:
            raise ToxiproxyUnreachable(self._failure)

    def _responds(self, name: str | None = None) -> bool:
        """Whether the server promptly describes this proxy, or without a name all of them."""
        with contextlib.closing(Toxiproxy(self._api.host, self._api.port, PROMPT_SECONDS)) as api:
            try:
                if name is None:
                    api.proxies()
                else:
                    api.proxy(name)
            except ToxiproxyError:
                return False
        return True

    def _replace_server(self, hang: ToxiproxyHung) -> None:
        if self._restart is None:
            self._failure = (
                f"{hang}; Gauntlet cannot replace a hung server that it did not start:"
                " restart that server, or use --toxiproxy auto"
            )
            raise ToxiproxyUnreachable(self._failure) from hang
        try:
            # A process has to be started on the event loop's thread (tools/spawn.py).
            asyncio.run_coroutine_threadsafe(self._restart(), self._loop).result(_RESTART_SECONDS)
            self._restore_links()
        except (HarnessError, OSError) as error:
            self._failure = f"{hang}; the server could not be replaced: {error}"
            raise ToxiproxyUnreachable(self._failure) from error
        self.replacements.append(
            Replacement(hang.since, time.monotonic(), tuple(with_spares(self)), str(hang))
        )

    def _restore_links(self) -> None:
        for name, link in self._links.items():
            self._api.create(name, self._upstreams[name], "{}:{}".format(*link.listen), enabled=False)
            for held in self._held[name].values():
                for toxic_name, toxic in held.toxics.items():
                    with contextlib.suppress(InvalidToxic):  # the old server never had it either
                        self._add_toxic(name, toxic_name, toxic)
        for name in self._links:
            if not self._is_blocked(name):
                self._enable(name)

    # What can be known about links.

    @_job
    def state(self, link: Link) -> ProxyState:
        """Asks Toxiproxy for the current state of the link's proxy."""
        return self._request(self._api.proxy, link.name)

    @_job
    def unclean(self) -> list[str]:
        """Describes each link that Toxiproxy lacks, has disabled or has toxics on. Empty if all are
        healthy.
        """
        states = self._request(self._api.proxies)
        problems = []
        for name in self._links:
            state = states.get(name)
            if state is None:
                problems.append(f"{name} is missing")
            elif not state.enabled:
                problems.append(f"{name} is disabled")
            elif state.toxics:
                problems.append(f"{name} has {', '.join(toxic.name for toxic in state.toxics)}")
        return problems

    async def _carry_out[R](self, job: Callable[[], R]) -> R:
        self._loop = asyncio.get_running_loop()
        return await asyncio.shield(self._loop.run_in_executor(self._thread, job))

    async def counts(self) -> dict[tuple[str, str], LinkCount]:
        """Returns the traffic counters of the members' links by (dialer, target). Empty if nothing counts
        them.
        """
        counts = await self._switchboard.counts() if self._switchboard is not None else {}
        return {ends: count for ends, count in counts.items() if self._is_in_use(*ends)}

    async def probe(self, link: Link, timeout: float = 0.5) -> dict[str, Any]:
        """Sends one request through the link, and returns a dict that describes the outcome.

        `result` is answered, refused, closed or stalled. `ms` is the time taken, and `bytes` the size of the
        response.
        """
        now = asyncio.get_running_loop().time
        begin = now()
        address, tls = "{}:{}".format(*link.listen), self._redirected.get(link.name, self._tls)
        try:
            # Keep-alive: if the server closed the connection, a stalled link would look closed.
            answer = await http.request(address, "GET", "/version", timeout=timeout, tls=tls, close=False)
            result: dict[str, Any] = {"result": "answered", "bytes": len(answer.body)}
        except TimeoutError:
            result = {"result": "stalled"}
        except ConnectionRefusedError:
            result = {"result": "refused"}
        except OSError:
            begin = now()
            result = await _ping(link, timeout)
        result["ms"] = round((now() - begin) * 1000, 1)
        # Docker accepts a connection to a container's port by itself, and closes it if that is refused.
        if result["result"] == "closed" and not (await self.state(link)).enabled:
            result["result"] = "refused"
        return result

    async def survives(self, link: Link, work: Callable[[], Awaitable[None]], timeout: float = 2.0) -> bool:
        """Runs `work`, and returns whether a connection opened through the link beforehand is still open."""
        try:
            reader, writer = await asyncio.open_connection(*link.listen)
        except OSError:
            await work()
            return True  # there was none that could have ended
        try:
            await work()
            async with asyncio.timeout(timeout):
                await reader.read()  # to the end, because a gRPC server greets whoever comes
                return False
        except TimeoutError:
            return True
        except OSError:
            return False
        finally:
            writer.close()


async def _ping(link: Link, timeout: float) -> dict[str, Any]:
    """Probes a store that knows no HTTP/1.1, by a ping of HTTP/2."""
    try:
        async with asyncio.timeout(timeout):
            reader, writer = await asyncio.open_connection(*link.listen)
            try:
                writer.write(_HTTP2_PING)
                response = await reader.readuntil(_PING_DATA)
            finally:
                writer.close()
    except TimeoutError:
        return {"result": "stalled"}
    except OSError, asyncio.IncompleteReadError, asyncio.LimitOverrunError:
        return {"result": "closed"}
    return {"result": "answered", "bytes": len(response)}


def hide_spares(links: Links, spares: Mapping[str, Member]) -> None:
    """Makes `Links.all` omit the links of spare members that are not running.

    `spares` is kept by reference, so later changes to it take effect.
    """
    links._spares = spares


def note_serving(links: Links) -> None:
    """Records the current time as one at which all members serve, and so none is still joining."""
    links._served_at = asyncio.get_running_loop().time()


def served_at(links: Links) -> float:
    """Returns the event loop's time at which all members were last recorded as serving (by
    `note_serving`).
    """
    return links._served_at


def blockers_of(links: Links, link: Link) -> set[str]:
    """Returns the holders, usually fault IDs, that block the link."""
    return {holder for holder, held in list(links._held[link.name].items()) if held.block}


def with_spares(links: Links, kind: str | None = None) -> list[Link]:
    """Returns the links of `Links.all`, and also those of spare members that have not joined yet.

    Faults need those too, because a spare that joins during a partition would otherwise bridge it.
    """
    return [link for link in links._links.values() if kind in (None, link.kind)]


def peer_links_of(links: Links, members: Collection[str]) -> list[Link]:
    """Returns the links between one of these members and any other member, a spare or a backend."""
    # Those to a backend are cut first. Otherwise a leader that has lost its peers could still write there.
    dialed_by_members = (*with_spares(links, BACKEND), *with_spares(links, PEER))
    return [link for link in dialed_by_members if link.dialer in members or link.target in members]


def links_through(
    server: ToxiproxyServer,
    switchboard: SwitchboardClient | None,
    tls: Tls | None,
    say: Callable[[str], None],
) -> Links:
    """Returns an empty `Links` on a Toxiproxy server from `start_toxiproxy`.

    If Gauntlet started the server, it is replaced when it hangs, which is reported through `say`.
    """
    if server.child is None:
        return Links(server.client(), switchboard, server.new_prefix(), tls)

    async def restart() -> None:
        say(REPLACING)
        assert server.child is not None
        links.processes = [pid for pid in links.processes if pid != server.child.pid]
        await restart_toxiproxy(server)
        links.processes = [*links.processes, server.child.pid]

    links = Links(server.client(), switchboard, tls=tls, restart=restart)
    links.processes = [os.getpid(), server.child.pid]
    return links
