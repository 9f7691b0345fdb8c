"""On three members no fault does what another does, and nothing of it is left when it is healed.

The onlookers are not told the fault, and do not read its proof. In simulated time they see into links and
disks; what only happens to real processes they learn from the system.
"""

from __future__ import annotations

import asyncio
import os
import socket
import struct
import time
from collections import defaultdict
from collections.abc import Callable, Coroutine, Iterator, Mapping
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any, NamedTuple
from unittest.mock import create_autospec

import pytest
import support
from gauntlet.api.errors import USER_EMPTY, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.faults import FaultPlan, Phase, PlannedFault, known_faults, parse_faults
from gauntlet.harness.targets import Target, TargetOptions, create_target
from gauntlet.harness.targets.base import FEW_FILES, Member
from gauntlet.harness.targets.links import PEER, Link
from gauntlet.harness.targets.machine.data_files import DATABASE, data_of
from gauntlet.harness.targets.machine.unsynced_file import File
from gauntlet.harness.targets.network.packet_loss import missing_for_packet_loss
from gauntlet.harness.tools.cancel_safe_asyncio import ended
from gauntlet.harness.transport import http
from gauntlet.reference.server.database import MemberDatabase
from gauntlet.simulation.options import Options
from gauntlet.simulation.target import SimulatedMember, SimulatedTarget
from gauntlet.workloads.client import PATHS

Run = Callable[[Coroutine[Any, Any, None]], None]
Case = tuple[Mapping[str, Any], set[str]]  # what the fault is told, and all that is to be seen of it

MEMBERS = ["m1", "m2", "m3"]
ONE = {"members": ["m3"]}
POINT = "raftBeforeSave"
STUCK_SECONDS = 1.5

SIMULATED: dict[str, Case] = {
    "kill": ({}, {"ended"}),
    "restart": ({}, {"ended", "said goodbye"}),
    "pause": ({}, {"stands still"}),
    "power": ({"again": -1}, {"ended", "had writes that were not synced"}),
    "failing-disk": ({}, {"ended", "writes refused"}),
    "slow-disk": ({}, {"writes delayed"}),
    "bit-flip": ({}, {"ended", "a bit turned over"}),
    "lost-disk": ({}, {"ended", "another ID"}),
    "snapshot-recovery": ({"by": "kill"}, {"ended", "received a snapshot"}),
    "clock": ({}, {"tells another time"}),
    "no-space": ({}, {"has an alarm"}),
}
ADMIN: dict[str, Case] = {
    "no-space": ({}, {"has an alarm"}),
    "compact": ({}, {"forgot its past"}),
    "defragment": ({}, {"wrote its database anew"}),
    "move-leader": ({"members": MEMBERS}, {"follows another leader"}),
    "grow": ({}, {"knows more voters", "knows more members"}),
    "switch-auth": ({}, {"has a user", "wants a token"}),
}
REAL: dict[str, Case] = {
    "kill": ({}, {"ended"}),
    "pause": ({}, {"stands still"}),
    "slow-disk": ({"most_ms": 50}, {"writes delayed"}),
    "stalled-disk": ({"holds": "log"}, {"waits for its log"}),
    "stalled-database": ({"sync_ms": 600_000}, {"waits for its database"}),
    "unread-log": ({}, {"waits for its output"}),
    "torn-file": ({"file": "database"}, {"ended", "has a shorter database"}),
    "crowd": ({"clients": 1200}, {"holds many files"}),
    "sleep-at": ({"point": POINT, "percent": 100, "sleep_ms": 2}, {"sleeps at a point"}),
    "crash-at": ({"point": "raftAfterSave"}, {"ended", "panicked"}),
    "snapshot-recovery": ({"by": "cut"}, {"received a snapshot"}),
    "crash-in-recovery": ({"point": "applyBeforeOpenSnapshot"}, {"ended", "panicked", "received a snapshot"}),
}
REAL_IN_CI = ("pause", "stalled-disk", "torn-file", "crash-in-recovery")  # one for each mechanism
RELEASES: dict[str, Case] = {
    "kill": ({}, {"ended"}),
    "restart": ({}, {"ended", "said goodbye"}),
    "upgrade": ({}, {"ended", "said goodbye", "went to a newer release"}),
    "downgrade": ({"members": MEMBERS}, {"ended", "said goodbye", "went to an older release"}),
}
OF_PACKETS = ("packet-loss", "client-packet-loss")
OF_A_COMMAND = tuple(each.name() for each in parse_faults("app,traffic"))  # in tests/harness/application
OF_LINKS = [
    name
    for name, fault in known_faults().items()
    if fault.kind in ("network", "client")
    and fault.least_members <= len(MEMBERS)
    and name not in OF_PACKETS + OF_A_COMMAND
]


def alone(name: str, told: Mapping[str, Any], seconds: float, quiet: float = 0.5) -> FaultPlan:
    fault = known_faults()[name]
    params = fault.draw(Random(1), MEMBERS) | told  # neighbours draw the same
    return FaultPlan((Phase(quiet, (PlannedFault("f1", fault, 0.0, seconds, params),)),))


def test_every_fault_that_three_members_can_have_is_looked_at() -> None:
    looked_at = {*OF_LINKS, *OF_PACKETS, *OF_A_COMMAND, *SIMULATED, *ADMIN, *REAL, *RELEASES}
    assert known_faults().keys() - looked_at == {"split", "bridge", "restore", "force-new-cluster"}
    showing = defaultdict(set)
    for name, (_, signs) in (*SIMULATED.items(), *ADMIN.items(), *REAL.items(), *RELEASES.items()):
        showing[frozenset(signs)].add(name)
    assert [names for names in showing.values() if len(names) > 1] == []


# ---- links ----


async def watch_links(target: Target, seen: list[tuple[list[str], object]]) -> None:
    """What Toxiproxy, the members and an idle connection through each link show, whenever that changes, and
    without who is hit."""
    pids = {member: member.pid for member in target.members.values()}
    links = [*target.links.all(PEER), *map(target.links.client, target.members)]
    idle = [await asyncio.open_connection(*link.listen) for link in links]
    ends = [asyncio.create_task(reader.read()) for reader, _ in idle]
    try:
        while True:
            broken = [link.name for link, end in zip(links, ends, strict=True) if end.done()]
            wrong = sorted(map(nameless, (*await target.links.unclean(), *broken)))
            now = wrong, sorted((member.pid != pid, member.paused) for member, pid in pids.items())
            if seen[-1:] != [now]:
                seen.append(now)
            await asyncio.sleep(0.02)
    finally:
        for _, writer in idle:
            writer.close()
        await asyncio.gather(*ends, return_exceptions=True)


def nameless(text: str) -> str:
    return "".join(letter for letter in text if not letter.isdigit())


def simulated(spares: int = 0) -> SimulatedTarget:
    # Small segments, rare heartbeats and commits, and packets that arrive together save CPU.
    cheap = Options(segment_bytes=1 << 20, heartbeat_ms=200, commit_ms=2000, grid_ms=5)
    log = replace(cheap, snapshot_count=20, catch_up_entries=80)  # holds what a member misses in 3 s
    return SimulatedTarget(
        "simulated", TargetOptions(directory=Path(), spares=spares, seed=1), log, keep=False
    )


@pytest.mark.integration
@pytest.mark.parametrize(
    ("quiet", "seconds", "every_seconds"),
    [(0.1, 0.7, 0.2), pytest.param(0.5, 3.5, 0.7, marks=pytest.mark.nightly)],
)
def test_faults_of_links(
    quiet: float, seconds: float, every_seconds: float, lines: Any, carried_out: Any
) -> None:
    doing = defaultdict(list)

    async def main() -> None:
        async with simulated() as target:
            for name in OF_LINKS:
                seen: list[tuple[list[str], object]] = []
                onlooker = asyncio.create_task(watch_links(target, seen))
                plan = alone(name, {"every_seconds": every_seconds}, seconds, quiet)
                await carried_out(plan, target, lines)
                await ended(onlooker)
                assert any(wrong for wrong, _ in seen), name
                doing[str(seen)].append(name)

    asyncio.run(main())
    # These two cut the same links; `leaderless` differs in when it heals them.
    assert [names for names in doing.values() if len(names) > 1] == [["isolate", "leaderless"]]


SO_GET_FILTER, SO_MEMINFO = 26, 55


class Asker:
    """Asks through a link on one connection, which has to hold and to bring every answer whole."""

    def __init__(self, link: Link) -> None:
        self.link = link
        self.was_filtered = False

    async def connect(self) -> None:
        self._reader, self._writer = await asyncio.open_connection(*self.link.listen)
        self._socket = self._writer.get_extra_info("socket")

    async def ask(self) -> None:
        self._writer.write(b"GET /version HTTP/1.1\r\nHost: member\r\n\r\n")
        assert (await self._reader.readuntil(b"}")).startswith(b"HTTP/1.1 200 OK")
        self.was_filtered |= self.filtered

    async def ask_until(self, over: asyncio.Future[Any]) -> None:
        while not (await asyncio.wait([over], timeout=0.01))[0]:
            await self.ask()

    @property
    def filtered(self) -> bool:
        return bool(self._socket.getsockopt(socket.SOL_SOCKET, SO_GET_FILTER, 1024))

    @property
    def dropped(self) -> int:
        """Packets; among them those that came twice because their acknowledgement was lost."""
        return memoryview(self._socket.getsockopt(socket.SOL_SOCKET, SO_MEMINFO, 36)).cast("I")[-1]

    def close(self) -> None:
        self._writer.close()


@pytest.mark.integration
@pytest.mark.skipif(bool(missing_for_packet_loss()), reason="sockets may not be given a filter here")
@pytest.mark.parametrize(
    ("name", "way", "answers_lost"),
    [
        ("packet-loss", "to", {"peer-m3-m1", "peer-m3-m2"}),
        ("packet-loss", "from", {"peer-m1-m3", "peer-m2-m3"}),
        ("client-packet-loss", "both", {"client-m3"}),
    ],
)
def test_faults_of_packets(
    name: str, way: str, answers_lost: set[str], run: Run, lines: Any, carried_out: Any, tmp_path: Path
) -> None:
    """No other fault touches a socket of ours, and this one leaves Toxiproxy as it is."""

    async def main() -> None:
        async with create_target("reference", TargetOptions(tmp_path)) as target, AsyncExitStack() as stack:
            askers = [Asker(link) for link in target.links.all()]
            for each in askers:
                await each.connect()
                stack.callback(each.close)
            plan = alone(name, ONE | {"way": way, "percent": 20}, 3.0)
            fault = asyncio.create_task(carried_out(plan, target, lines))
            asking = asyncio.gather(fault, *(each.ask_until(fault) for each in askers))
            while not (await asyncio.wait([asking], timeout=0.2))[0]:
                assert await target.links.unclean() == []
            await asking
            assert {each.link.name for each in askers if each.was_filtered} == answers_lost
            assert any(each.dropped for each in askers if each.was_filtered)
            assert not any(each.filtered for each in askers)
        (record,) = lines.lines
        assert record["evidence"]["took_effect"], record

    run(main())


@pytest.mark.integration
@pytest.mark.skipif(bool(missing_for_packet_loss()), reason="sockets may not be given a filter here")
def test_a_link_loses_packets_by_one_fault_at_a_time(
    run: Run, lines: Any, carried_out: Any, tmp_path: Path
) -> None:
    loss, told = known_faults()["packet-loss"], ONE | {"way": "to", "percent": 5}
    first, beside, later = (PlannedFault(f"f{number}", loss, 0.0, 0.5, told) for number in (1, 2, 3))

    async def main() -> None:
        async with create_target("reference", TargetOptions(tmp_path)) as target:
            await carried_out(FaultPlan((Phase(0.0, (first, beside)), Phase(0.0, (later,)))), target, lines)

    run(main())
    assert [each["id"] for each in lines.lines if each["evidence"].get("refused")] == ["f2"]


# ---- members ----


class Look(NamedTuple):
    """At one member. counts: a sign for each that grows. states: the signs that hold now."""

    counts: Mapping[str, Any]
    states: Mapping[str, object]


async def signs_of(
    fault: Coroutine[Any, Any, None], look: Callable[[], Coroutine[Any, Any, Look]], target: Target
) -> set[str]:
    """All that is seen while the fault comes and goes. Afterwards a write to the member shows none of it."""

    async def write() -> None:
        async with target.connect(target.members["m3"].direct, support.DEADLINE) as client:
            for _ in range(4):
                with suppress(RpcError):  # the lead may change hands just now
                    await client.put(b"key", b"healed", timeout=3.0)

    seen: set[str] = set()
    counts = dict((await look()).counts)

    async def once() -> set[str]:
        now = await look()
        signs = {sign for sign, count in now.counts.items() if count > counts.get(sign, count)}
        signs |= {sign for sign, holds in now.states.items() if holds}
        counts.update(now.counts)
        seen.update(signs)
        return signs

    running = asyncio.create_task(fault)
    try:
        while not running.done():
            await once()
            await asyncio.wait([running], timeout=0.05)
        await running
    finally:
        await ended(running)
    async with asyncio.timeout(support.DEADLINE):
        await once()
        await write()
        while await once():
            await write()
    return seen


class Distinct(set[object]):
    def with_this(self, value: object) -> int:
        """How many there have been, but for None."""
        self.add(value)
        return len(self - {None})


@pytest.mark.integration
@pytest.mark.parametrize("name", SIMULATED)
def test_faults_of_a_simulated_member(
    name: str, lines: Any, carried_out: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    told, signs = SIMULATED[name]
    flips: list[object] = []
    flip = File.flip
    monkeypatch.setattr(File, "flip", lambda *where: flips.append(flip(*where)))

    async def main() -> None:
        async with simulated() as target:
            member = target.members["m3"]
            assert isinstance(member, SimulatedMember)
            process, pids, numbers = member.simulated, Distinct(), Distinct()
            ahead = await member.wall_clock() - asyncio.get_running_loop().time()

            async def look() -> Look:
                node = process.member.node if process.member else None
                counts = {
                    "ended": pids.with_this(member.pid),
                    "another ID": numbers.with_this(node and node.config.member_id),
                    "said goodbye": sum("stopped" in line for line in process.log.lines),
                    "had writes that were not synced": process.files.fates.total(),
                    "a bit turned over": len(flips),
                    "writes refused": member.disk_counts().refused,
                    "writes delayed": member.disk_counts().slowed,
                    "received a snapshot": sum("restored snapshot" in line for line in process.log.lines),
                }
                wrong = await member.wall_clock() - asyncio.get_running_loop().time() - ahead
                states = {
                    "stands still": member.paused,
                    "has a bad link": await target.links.unclean(),
                    "tells another time": abs(wrong) > 5,
                    "has an alarm": member.running and await has_alarm(member),
                }
                return Look(counts, states)

            assert (
                await signs_of(carried_out(alone(name, ONE | told, 1.5), target, lines), look, target)
                == signs
            )

    asyncio.run(main())


@pytest.mark.integration
@pytest.mark.parametrize("name", ADMIN)
def test_faults_of_administrators(
    name: str, lines: Any, carried_out: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    told, signs = ADMIN[name]
    defragment = create_autospec(MemberDatabase.defragment, side_effect=MemberDatabase.defragment)
    monkeypatch.setattr(MemberDatabase, "defragment", defragment)

    async def main() -> None:
        async with simulated(spares=2) as target, target.connect(target.members["m3"].direct, 5.0) as client:
            member, pids, leaders = target.members["m3"], Distinct(), Distinct()

            async def look() -> Look:
                try:
                    users = (await client.call(PATHS["Auth/UserList"], pb.AuthUserListRequest())).users
                    members = (await client.call(PATHS["Cluster/MemberList"], pb.MemberListRequest())).members
                    counts = {
                        "ended": pids.with_this(member.pid),
                        "forgot its past": (await client.hash_kv(0)).compact_revision,
                        "wrote its database anew": defragment.call_count,
                        "follows another leader": leaders.with_this((await client.status()).leader or None),
                    }
                except RpcError as error:
                    return Look({}, dict.fromkeys(("wants a token", "has a user"), error == USER_EMPTY))
                states = {
                    "has a user": users,
                    "has an alarm": await has_alarm(member),
                    "knows more members": len(members) > len(MEMBERS),
                    "knows more voters": sum(not each.isLearner for each in members) > len(MEMBERS),
                }
                return Look(counts, states)

            fault = carried_out(alone(name, ONE | told, 1.5), target, lines)
            assert await signs_of(fault, look, target) == signs
            assert not any(spare.running for spare in target.spares.values())

    asyncio.run(main())


@pytest.mark.integration
def test_slow_members_make_a_recovery_take_longer(lines: Any, carried_out: Any) -> None:
    """It once gave up after 30 s, when the others had not written enough."""

    async def main() -> None:
        async with simulated() as target:
            for name in ("m1", "m2"):
                await target.members[name].slow_disk(1000)
            told = ONE | {"by": "cut", "more_entries": 120}
            await carried_out(alone("snapshot-recovery", told, 1.0), target, lines)

    asyncio.run(main())
    (record,) = lines.lines
    assert record["evidence"]["took_effect"], record
    assert record["end_ns"] - record["start_ns"] > 40e9


async def has_alarm(member: Member) -> bool:
    with suppress(OSError):
        return b"NOSPACE" in (await http.request(member.direct, "GET", "/health", timeout=0.2)).body
    return False


class Threads:
    """Of a real member: for which files they have been waiting for long."""

    def __init__(self, member: Member) -> None:
        self._member = member
        self._since: dict[tuple[Path, str], float] = {}

    def stuck(self) -> str:
        now = time.monotonic()
        self._since = {stop: self._since.get(stop, now) for stop in self._stops()}
        files = " ".join(file for (_, file), since in self._since.items() if now - since > STUCK_SECONDS)
        kinds = {".wal ": "log", "/db ": "database", ".log ": "output"}
        return next((kind for end, kind in kinds.items() if end in files), "")

    def _stops(self) -> Iterator[tuple[Path, str]]:
        """Each thread that is held in a system call: on which file, and how often it had waited before."""
        process = Path(f"/proc/{self._member.pid}")
        for thread in process.glob("task/*"):
            with suppress(OSError, IndexError, ValueError):
                status = (thread / "status").read_text()
                if "(tracing stop)" in status:
                    descriptor = int((thread / "syscall").read_text().split()[1], 16)
                    waits = status.partition("\nvoluntary_ctxt_switches:")[2].split()[0]
                    yield thread, f"{os.readlink(process / 'fd' / str(descriptor))} {waits}"


@pytest.mark.integration
@pytest.mark.needs("strace")
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.nightly] * (name not in REAL_IN_CI)) for name in REAL]
)
def test_faults_of_a_real_member(name: str, run: Run, lines: Any, carried_out: Any, tmp_path: Path) -> None:
    told, signs = REAL[name]
    flags = ("--snapshot-count=100", "--snapshot-catchup-entries=500")
    options = TargetOptions(tmp_path, toxiproxy="embedded", flags=flags, short_log=True, failpoints=True)

    async def main() -> None:
        async with create_target("reference", options) as target:
            member, pids = target.members["m3"], Distinct()
            log, threads = member.log, Threads(member)
            assert log is not None
            database = data_of(tmp_path, "m3") / DATABASE

            async def look() -> Look:
                counts = {
                    "ended": pids.with_this(member.pid),
                    "panicked": log.read_bytes().count(b"failpoint panic"),
                    "received a snapshot": log.read_bytes().count(b"restored snapshot"),
                    "writes delayed": member.disk_counts().slowed,
                }
                stuck = threads.stuck()
                states = {
                    "has a shorter database": is_truncated(database),
                    "stands still": member.state(member.pid or 0) == "T",
                    f"waits for its {stuck}": stuck,
                    "holds many files": member.open_files() > FEW_FILES,
                    "sleeps at a point": await sleeps(member),
                }
                return Look(counts, states)

            seen = await signs_of(carried_out(alone(name, ONE | told, 4.0), target, lines), look, target)
            assert seen == signs, lines.lines

    run(main())


def is_truncated(database: Path) -> bool:
    """Is it shorter than its own meta page says? Earlier sizes say nothing, because the file grows."""
    with database.open("rb") as file:
        page_size, pages = struct.unpack("<24xI28xQ", file.read(64))
        return os.fstat(file.fileno()).st_size < pages * page_size


async def sleeps(member: Member) -> bool:
    with suppress(OSError):
        async with asyncio.timeout(0.2):
            return await member.failpoints.count(POINT) > 0
    return False


@pytest.mark.nightly
def test_faults_that_change_the_release(run: Run, lines: Any, carried_out: Any, tmp_path: Path) -> None:
    versions = support.releases()
    old, new = versions["3.6"], versions["3.7"]
    options = TargetOptions(tmp_path, toxiproxy="embedded")

    async def main() -> None:
        async with create_target(f"etcd:{old},{old},{old},{new}", options) as target:
            member, pids = target.members["m3"], Distinct()

            async def look() -> Look:
                assert member.log is not None
                goodbyes = member.log.read_bytes().count(b"received signal; shutting down")
                counts = {"ended": pids.with_this(member.pid), "said goodbye": goodbyes}
                if version := await member.ask_version():
                    minor = int(version.split(".")[1])
                    counts |= {"went to a newer release": minor, "went to an older release": -minor}
                return Look(counts, {})

            for name, (told, signs) in RELEASES.items():
                assert (
                    await signs_of(carried_out(alone(name, ONE | told, 0.5), target, lines), look, target)
                    == signs
                )

    run(main())


@pytest.mark.integration
@pytest.mark.needs("strace")
def test_a_member_with_a_slow_disk_can_be_paused(
    run: Run, lines: Any, carried_out: Any, tmp_path: Path
) -> None:
    faults = known_faults()
    slow = PlannedFault("f1", faults["slow-disk"], 0.0, 5.0, ONE | {"most_ms": 50})
    pause = PlannedFault("f2", faults["pause"], 2.0, 2.5, ONE)

    async def main() -> None:
        async with create_target("reference", TargetOptions(tmp_path)) as target:
            await carried_out(FaultPlan((Phase(0.0, (slow, pause)),)), target, lines)

    run(main())
    assert [(each["id"], each["evidence"]["took_effect"]) for each in lines.lines] == [
        ("f2", True),
        ("f1", True),
    ]
