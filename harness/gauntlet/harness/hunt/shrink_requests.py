"""Finds the fewest requests that reproduce a finding when sent sequentially to a single fresh member.

The requests of a run are sent again, in the order of the calls and without any fault, and judged by the check
that reported the finding. So this works only for findings that need no fault and no concurrent clients.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
import shutil
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import services
from gauntlet.api.messages.plain import filled
from gauntlet.checkers.decoding.long_values import Unpacker
from gauntlet.checkers.history import read
from gauntlet.checkers.registry import apply, find
from gauntlet.harness.analysis.cluster_checks import MEMBER_CHECKS
from gauntlet.harness.analysis.member_logs import check_logs
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.engine.clients.store_watch import StoreWatch
from gauntlet.harness.engine.recorder import RunClock
from gauntlet.harness.hunt.symptoms import Symptom, errors_in, evidence, symptoms
from gauntlet.harness.known_bugs.matching import affecting, recognise
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import RunDirectory, read_lines
from gauntlet.harness.settings.options import Options
from gauntlet.harness.targets import TargetError
from gauntlet.harness.targets.local.cluster import LocalCluster
from gauntlet.harness.targets.local.member_programs import MemberPlan
from gauntlet.harness.targets.target_from_options import provide
from gauntlet.harness.tools.cancel_safe_asyncio import ended
from gauntlet.harness.tools.ports import PortPool
from gauntlet.harness.tools.spawn import Child, spawn
from gauntlet.workloads.client import ALL, Client, Stream
from google.protobuf.message import Message

MOST_SECONDS: Final = 120.0  # to make the requests few and simple
LAST: Final = (20, 200, 2000)  # requests before the wrong answer that are tried first
START_SECONDS: Final = 20.0
TIMEOUT: Final = 3.0  # of a request
QUIET: Final = 0.2  # seconds in which streams say what is left
QUICK: Final = ("--heartbeat-interval=20", "--election-timeout=200")  # a member alone leads sooner
LOOKING, ASKING = 0, 1  # clients
INFO: Final = {path.rpartition(".")[2]: info for path, info in services.items()}


@dataclass(frozen=True, slots=True)
class Sent:
    """A request to replay. `stream` identifies the stream that it is sent on, or is None for a unary call."""

    rpc: str
    request: Message
    stream: int | None = None


@dataclass(frozen=True, slots=True)
class Shown:
    """The result of a replay that reproduced the finding.

    `about` is the explanation, `lines` is the sending client's history, and `ended` is whether the member
    exited.
    """

    about: Mapping[str, Any]
    lines: Sequence[Mapping[str, Any]]
    ended: bool


def requests(directory: RunDirectory, until_ns: int | None) -> list[Sent]:
    """Returns the requests that clients sent in a run up to `until_ns`, in order.

    Each lease grant asks for the ID that it got in the run.
    """
    times, has_root = {}, False
    for _, line in Unpacker(digests=False).unpack(enumerate(read_lines(directory.history_file), 1)):
        at = line.get("call_ns", line.get("at_ns", 0))
        if "rpc" not in line or "request" not in line or (until_ns is not None and at > until_ns):
            continue
        rpc, request = line["rpc"], line["request"]
        if rpc == "Auth/AuthEnable" and (has_root := has_root or line["outcome"] == "ok"):
            continue  # nobody logs in here
        if rpc == "Lease/LeaseGrant" and line["outcome"] == "ok":
            request = {**request, "ID": line["response"]["ID"]}
        if "peerURLs" in request:
            request = {**request, "peerURLs": list(map(_unreachable, request["peerURLs"]))}
        times[at, line["id"]] = Sent(rpc, filled(INFO[rpc].request, request), line.get("stream"))
    return [times[moment] for moment in sorted(times)]


def _unreachable(url: str) -> str:
    """Rewrites a loopback URL to one on port 0, where nothing can listen. Different URLs stay different.

    The ports of a run are not reserved after it has ended.
    """
    port = r"127\.0\.0\.1:([1-9]\d*)"
    return re.sub(port, lambda found: "127.1.{}.{}:0".format(*divmod(int(found[1]), 256)), url)


class Bench:
    """Starts a fresh single member of the target for each replay, without proxies. Their data goes in
    `folder`.
    """

    def __init__(self, plan: Plan, folder: Path) -> None:
        """Prepares the plan's target for replays. Raises TargetError if it is not a program that Gauntlet can
        start locally.
        """
        target = provide(Options(plan.spec.members, nodes=1), directory=folder)
        if not isinstance(target, LocalCluster):
            raise TargetError(f"{plan.target} is no program of ours to start")
        target.prepare()
        self.plan = plan
        self.folder = folder
        self._command = target.command
        self._bugs = affecting(target.etcd_versions)
        self._tries = 0

    @asynccontextmanager
    async def member(self) -> AsyncIterator[tuple[str, Path, Child]]:
        """Starts a fresh member, waits until it serves, and yields its HOST:PORT, its log's folder and its
        process.
        """
        self._tries += 1
        folder, ports = self.folder / str(self._tries), PortPool()
        client, peer = (f"http://127.0.0.1:{ports.take()}" for _ in range(2))
        place = MemberPlan("m1", folder / "data", client, peer, client, peer, f"m1={peer}", "hunt")
        child = spawn([*self._command(place), *QUICK], folder / "m1.log")
        endpoint = client.removeprefix("http://")
        try:
            async with EtcdClient(endpoint) as connection:
                await _serving(connection)
            yield endpoint, folder, child
        finally:
            await child.stop(grace=0.0)
            ports.close()
            shutil.rmtree(folder, ignore_errors=True)

    async def shows(self, sent: Sequence[Sent], symptom: Symptom, check: str) -> Shown | None:
        """Replays the requests on a fresh member. Returns the evidence if `check` reports the symptom, or
        else None.
        """
        lines = _Lines()
        async with self.member() as (endpoint, folder, child):
            await _send(sent, endpoint, lines)
            gone = child.returncode is not None
            run = read(map(json.dumps, lines.written))
            run.known = recognise(self._bugs, run)
            results = [apply(check_logs.given(folder) if check in MEMBER_CHECKS else find(check), run)]
        rpcs = {line["id"]: line["rpc"] for line in lines.written}
        if symptom not in symptoms(results, rpcs, errors_in(lines.written)):
            return None
        about = symptom.among({each.bare: about for each, about in reversed([*evidence(results)])})
        asked = [line for line in lines.written if line["client"] == ASKING]
        return Shown(about, asked, gone)


class _Lines:
    """Collects the lines of a history in memory. It implements `gauntlet.workloads.client.History`."""

    def __init__(self) -> None:
        self.written: list[dict[str, Any]] = []
        self._clock = RunClock()
        self._numbers = iter(range(1 << 60))

    def now(self) -> int:
        return self._clock.ns()

    def number(self) -> int:
        return next(self._numbers)

    def write(self, line: Mapping[str, Any]) -> None:
        self.written.append(dict(line))


async def _serving(connection: EtcdClient) -> None:
    deadline = time.monotonic() + START_SECONDS
    while True:
        try:
            await connection.get(b"\0", timeout=1.0)
            return
        except RpcError as error:
            if time.monotonic() > deadline:
                raise TargetError(f"the member does not serve: {error}") from error
            await asyncio.sleep(0.02)


async def _send(sent: Sequence[Sent], endpoint: str, lines: _Lines) -> None:
    """Sends the requests in order and records them in `lines`, while watching the whole store as a run
    does.
    """
    async with EtcdClient(endpoint) as looking, EtcdClient(endpoint) as asking:
        store = StoreWatch({"m1": Client(LOOKING, "m1", looking, lines, TIMEOUT)}, b"\0", ALL)
        client = Client(ASKING, "m1", asking, lines, TIMEOUT, witnessed=store.told)
        await store.start(START_SECONDS)
        streams = _Streams(client)
        try:
            for each in sent:
                with contextlib.suppress(RpcError):
                    if each.stream is None:
                        await client.call(each.rpc, each.request)
                    else:
                        await streams.send(each)
            await store.drain(QUIET)
            if any(each.stream is not None for each in sent):
                await asyncio.sleep(QUIET)  # nobody says that nothing more will come
        finally:
            await streams.close()
            await store.close()


class _Streams:
    """The open streams of one client. Their responses are read as soon as they arrive."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._open: dict[int | None, Stream] = {}
        self._reading: list[asyncio.Task[None]] = []

    async def send(self, sent: Sent) -> None:
        stream = self._open.get(sent.stream)
        if stream is not None:
            await stream.send(sent.request)
            return
        stream = self._open[sent.stream] = await self._client.open(sent.rpc, sent.request)
        self._reading.append(asyncio.create_task(_read(stream)))

    async def close(self) -> None:
        await ended(*self._reading)
        for stream in self._open.values():
            await stream.close()


async def _read(stream: Stream) -> None:
    with contextlib.suppress(RpcError):
        while await stream.receive() is not None:
            pass


# ---- fewer of them, and simpler ones ----

Shows = Callable[[Sequence[Sent]], Awaitable[Shown | None]]


async def fewest(
    sent: Sequence[Sent], shows: Shows, seconds: float = MOST_SECONDS
) -> tuple[Sequence[Sent], Shown] | None:
    """Shrinks the requests, for at most `seconds`, to the fewest and simplest that still show the finding.

    Returns them with the evidence, or None if not even the full sequence shows it.
    """
    until, found = time.monotonic() + min(seconds, MOST_SECONDS), None
    for size in (*(each for each in LAST if each < len(sent)), len(sent)):
        found = await shows(sent[-size:])
        if found is not None:
            sent = sent[-size:]
            break
    if found is None:
        return None
    size = len(sent) // 2
    while size:
        begin = 0
        while begin < len(sent) and time.monotonic() < until:
            fewer = (*sent[:begin], *sent[begin + size :])
            shown = await shows(fewer) if fewer else None
            if shown is None:
                begin += size
            else:
                sent, found = fewer, shown
        size //= 2
    place = 0
    while place < len(sent):
        for message in simpler(sent[place].request):
            if time.monotonic() > until:
                return sent, found
            plainer = (*sent[:place], replace(sent[place], request=message), *sent[place + 1 :])
            shown = await shows(plainer)
            if shown is not None:
                sent, found = plainer, shown
                break
        else:
            place += 1
    return sent, found


def simpler(message: Message) -> Iterator[Message]:
    """Yields copies of the message that each lack one field or one list item, at any depth."""
    for field, value in message.ListFields():
        name = field.name
        less = _copy(message)
        less.ClearField(name)
        yield less
        if field.message_type is None:
            continue
        for number, item in enumerate(value if field.is_repeated else (value,)):
            if field.is_repeated and len(value) > 1:
                less = _copy(message)
                del getattr(less, name)[number]
                yield less
            for each in simpler(item):
                less = _copy(message)
                held = getattr(less, name)
                (held[number] if field.is_repeated else held).CopyFrom(each)
                yield less


def _copy(message: Message) -> Message:
    copied = type(message)()
    copied.CopyFrom(message)
    return copied
