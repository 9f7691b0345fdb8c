"""Faults of the machine under a member: its power, its disk, its clock, its limits."""

from __future__ import annotations

import asyncio
import errno
import socket
from abc import abstractmethod
from collections.abc import Sequence
from random import Random
from typing import Any, Final

from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.faults.admin_client import Administrator, hastily, is_hasty
from gauntlet.harness.faults.declaration import Assumption, declares
from gauntlet.harness.faults.fault import (
    MEMBERS,
    Fault,
    FaultContext,
    Params,
    Refused,
    as_meant,
    came_into_force,
    noting_failure,
)
from gauntlet.harness.faults.key_writes import write
from gauntlet.harness.faults.kinds.membership import Replacement
from gauntlet.harness.faults.kinds.process import Kill, ProcessFault, until_it_serves
from gauntlet.harness.targets.base import (
    CLOCK,
    DISK,
    FEW_FILES,
    FILES,
    LOCAL_FILES,
    OPEN_FILES,
    PATIENCE,
    POWER,
    TRACED,
    DiskCounts,
    Member,
    TargetError,
)
from gauntlet.harness.targets.deadlines import deadlines_of
from gauntlet.harness.targets.machine.data_files import data_of, holds_data
from gauntlet.harness.targets.machine.simultaneous_power_loss import PowerFailure, lose_power_in
from gauntlet.harness.tools.cancel_safe_asyncio import shielded

AT_ONCE: Final = -1  # as the `syncs` of `power`: it waits for no sync
NO_DATA: Final = "its folder holds no data, so it was only killed"  # in the proof of `power`
HURRIED_SECONDS: Final = 3.0  # for a last look at a member with damaged files, as in a cancelled run
STALLED_KEY: Final = "/gauntlet/stalled"
OWN_FILES: Final = 1000  # that the harness keeps for itself, beside a crowd
KNOCKING: Final = 100  # clients of a crowd who come at one moment


# In an idle cluster, waiting for a sync would only let the store save its last write.
@declares(when_idle={"syncs": AT_ONCE}, assumes=[Assumption.OWN_DATA])
class Power(Kill):
    """Members lose power during a write; unsynced data may be lost.

    The power fails while the member syncs its files, after `syncs` further syncs, when there is most to lose.
    What was not synced is lost, kept or torn. With `again`, it fails once more, that many syncs after the
    restart.

    Several members lose power together, when the first of them has reached that sync.
    """

    kind = "machine"
    needs = POWER
    whom = "one one minority all"
    overhead = 2.0
    __failure: PowerFailure | None = None
    __has_no_data = False

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        again = random.choice((-1, 1, 2, 3))  # as it catches up; -1: not again
        return {**super().draw(random, members), "syncs": random.randrange(4), "again": again}

    async def _gauntlet_take_all_down(self) -> None:
        from gauntlet.workloads.workload import together  # loads protobuf, which help must not wait for

        of_a_quorum = len(self.members) > max(1, len(self.target.members) // 2)
        self.__has_no_data = self.__are_folders_empty()
        self.__failure = PowerFailure(immediate=self.params["syncs"] == AT_ONCE, of_a_quorum=of_a_quorum)
        try:
            await together(map(self.take_down, self.members))
        finally:
            self.__failure = None

    def __are_folders_empty(self) -> bool:
        if not self.target.spec.features.local_processes:
            return False
        return not any(holds_data(data_of(self.target.options.directory, name)) for name in self.members)

    async def take_down(self, name: str) -> None:
        failure, syncs = self.__failure or PowerFailure(), max(0, int(self.params["syncs"]))
        fates = await lose_power_in(failure, self.target.members[name], syncs)
        if self.__has_no_data:
            fates = NO_DATA
        self.proof.append(f"{name}: {fates}" if len(self.members) > 1 else fates)

    async def bring_back(self, name: str) -> None:
        await super().bring_back(name)
        again = int(self.params["again"])
        if again >= 0 and len(self.members) == 1 and not self.__has_no_data:
            self.proof.append(await self.target.members[name].lose_power(again))
            await super().bring_back(name)

    def words(self) -> str:
        if self.__has_no_data:
            return f"{self.who} killed, with no data to lose by a loss of power"
        return f"{self.who} without power"


@declares(assumes=[Assumption.OWN_DATA])
class FailingDisk(ProcessFault):
    """One member's disk fails every write, or is full.

    A member whose disk fails may exit by itself, but must not acknowledge data that it has not stored.
    """

    causes = (Effect.RESTART,)
    kind = "machine"
    needs = DISK
    whom = "one"
    seconds = (0.5, 3.0)

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self._before = DiskCounts()

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {**super().draw(random, members), "error": random.choice(("EIO", "ENOSPC"))}

    async def take_down(self, name: str) -> None:
        member = self.target.members[name]
        self._before = member.disk_counts()
        await member.break_disk(getattr(errno, str(self.params["error"])))

    async def bring_back(self, name: str) -> None:
        member = self.target.members[name]
        await member.mend_disk()  # only now is it known whether a write was refused
        if member.pid is None:
            self.proof.append(f"{name} ended")
        elif self._refused(name):
            await member.kill()  # it is on its way out, or should be
        if member.pid is None:
            await member.restart()

    async def took_effect(self) -> bool:
        if self.target.members[self.members[0]].pid is not None:
            await self.context.look_at(self.members[0])
        refused = self._refused(self.members[0])
        self.proof.append(f"{refused} writes refused")
        return refused > 0

    def _refused(self, name: str) -> int:
        return self.target.members[name].disk_counts().refused - self._before.refused

    def words(self) -> str:
        return f"disk of {self.who} {'full' if self.params['error'] == 'ENOSPC' else 'refusing writes'}"


@declares(
    sends=["Cluster/MemberRemove", "Cluster/MemberAdd", "Cluster/MemberUpdate"],
    assumes=[Assumption.WHOLE_API],
)
class Replacing(ProcessFault):
    """The base class of faults that can destroy a member permanently, after which it is replaced."""

    kind = "machine"
    needs = FILES
    whom = "one"
    heals_after = ("network",)  # a new member that reaches no other ends at once
    changes = MEMBERS  # beside one that was added and never started, there may be no quorum without this one


class Damaging(Replacing):
    """The base class of faults that damage a file of one member while it is down.

    A member that detects the damage refuses to start; then the file is restored, as with a disk that reads
    correctly the second time. A member that starts has to respond as if nothing had happened. A member that
    exits later is replaced.
    """

    seconds = (2.0, 4.0)
    _done = ""
    __decided: bool | None = None  # did it serve or end in time? None: nobody has waited for that
    __log: object = None  # as the member found it
    __stays_down = False  # until the end of its block

    @abstractmethod
    async def damage(self, member: Member) -> str:
        """Damages a file of the member, and returns a description of the damage, or "" if there is no such
        file.
        """

    async def take_down(self, name: str) -> None:
        member = self.target.members[name]
        await member.kill()
        came_into_force(self)
        self._done = await self.damage(member)
        as_meant(self).files.extend(filter(None, [member.damaged_file]))
        self.proof.append(self._done or f"{name} has no such file, and was only killed")
        self.__log = member.log_mark()
        # Whether a member starts with a flipped bit depends on the bit, which a test cannot choose.
        self.__stays_down = self.context.scripted and type(self) is BitFlip
        if not self.__stays_down:
            await member.restart()

    async def bring_back(self, name: str) -> None:
        member = self.target.members[name]
        if self.__decided is None:
            await self.__wait(member, HURRIED_SECONDS)
        outcome = "ended" if member.pid is None else "went on" if self.__decided else "did not serve"
        self.proof.append(f"{name} {outcome}")
        files = as_meant(self).files
        if not self.__decided and files and self.__log is not None and member.log_mark() == self.__log:
            await member.leave()  # it has not accepted the file, and may yet refuse it
        mended = await member.mend_disk()
        if member.pid is None and (mended or len(self.target.members) < 3):
            await member.restart()
        elif member.pid is None:
            self.proof.append("it had gone on with its log, and was replaced")
            replacement = Replacement(member, self.context)
            await replacement.remove()
            await replacement.add()

    async def took_effect(self) -> bool:
        """Returns whether this fault did damage a file, after waiting until the member serves again or exits.

        The wait is here, and not in the step that undoes the fault, because that step cannot be cancelled.
        """
        member = self.target.members[self.members[0]]
        if self.__stays_down:
            await member.restart()
        others = [each for each in self.target.members.values() if each is not member]
        for _ in range(PATIENCE):
            await self.__wait(member, deadlines_of(self.target).restart)
            if self.__decided:
                break
            if all([await each.is_healthy() for each in others]):  # so it does not wait for a leader
                await self.__wait(member, HURRIED_SECONDS)
                break
        return bool(self._done)

    async def __wait(self, member: Member, seconds: float) -> None:
        self.__decided = await until_it_serves(member, seconds) or member.pid is None


class BitFlip(Damaging):
    """While one member is down, one bit of its files is flipped."""

    causes = (Effect.RESTART, Effect.DAMAGE, Effect.MEMBERSHIP)

    async def damage(self, member: Member) -> str:
        return await member.flip_bit()

    def words(self) -> str:
        return f"a bit flipped on the disk of {self.who}"


@declares(short_log=True, in_a_block={"file": "log"})
class TornFile(Damaging):
    """While one member is down, its log gets a partial record, or its snapshot or database is truncated.

    Any crash can leave half a record, so that is no excuse for not starting.
    """

    causes = (Effect.RESTART, Effect.MEMBERSHIP)
    needs = LOCAL_FILES
    noticeable = True

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {**super().draw(random, members), "file": random.choice(("log", "snapshot", "database"))}

    async def damage(self, member: Member) -> str:
        return await member.tear_file(self.params["file"])

    async def take_down(self, name: str) -> None:
        """Kills the member `name`, leaves one of its files partly written or truncated, and restarts it.

        Once the member serves, it has accepted the file, so a later failure can no longer be blamed on the
        damage.
        """
        await super().take_down(name)
        member = self.target.members[name]
        if await until_it_serves(member, self.seconds[1]):
            await member.mend_disk()

    def words(self) -> str:
        return f"{self.params['file']} of {self.who} torn"


class LostDisk(Replacing):
    """One member loses its disk, is removed, and rejoins as a new member."""

    causes = (Effect.RESTART, Effect.MEMBERSHIP)
    least_members = 3
    seconds = (0.3, 2.0)
    overhead = 5.0

    async def take_down(self, name: str) -> None:
        member = self.target.members[name]
        self._replacement = Replacement(member, self.context, is_hasty(self.params))
        await member.kill()
        came_into_force(self)
        try:
            await self._replacement.remove()
            self.proof.append(f"{name} was {self._replacement.removed:x}, which is no member any more")
        except TargetError as error:
            self.proof.append(str(error))

    async def bring_back(self, name: str) -> None:
        await self._replacement.add()

    async def took_effect(self) -> bool:
        return self._replacement.removed > 0

    def words(self) -> str:
        return f"{self.who} replaced{hastily(self.params)}"


@declares(assumes=[Assumption.OWN_DATA])
class SlowDisk(Fault):
    """One member's disk delays its writes."""

    causes = (Effect.STALL, Effect.DISK_WAIT)
    kind = "machine"
    only_holds = True
    needs = DISK

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self._before = DiskCounts()

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {**super().draw(random, members), "most_ms": random.choice((50, 200, 1000))}

    async def start(self) -> None:
        await super().start()
        member = _running(self)
        self._before = member.disk_counts()
        await member.slow_disk(int(self.params["most_ms"]))

    async def took_effect(self) -> bool:
        slowed = self.target.members[self.members[0]].disk_counts().slowed - self._before.slowed
        self.proof.append(f"{slowed} writes took longer")
        return slowed > 0

    async def heal(self) -> None:
        for name in self.members:
            await self.target.members[name].slow_disk(0)

    def words(self) -> str:
        return f"disk of {self.who} up to {self.params['most_ms']} ms slower"


@declares(sends=["KV/Put"], can_do_without=["KV/Put"], assumes=[Assumption.OWN_DATA])
class Stalling(ProcessFault):
    """The base class of faults that block or delay one member's disk syncs."""

    kind = "machine"
    only_holds = True
    needs = TRACED
    whom = "one"
    least_members = 3

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self._before = 0

    async def take_down(self, name: str) -> None:
        member = self.target.members[name]
        self._before = member.disk_counts().held
        await self.stall(member)
        came_into_force(self)
        with noting_failure(self, "a put"):  # gives it something to sync, whatever the clients do
            await write(self.context, self.context.connect(name), STALLED_KEY, self.id)

    @abstractmethod
    async def stall(self, member: Member) -> None: ...

    async def bring_back(self, name: str) -> None:
        await self.target.members[name].mend_disk()

    async def took_effect(self) -> bool:
        held = self.target.members[self.members[0]].disk_counts().held - self._before
        self.proof.append(f"syncs that waited: {held}")
        return held > 0


class StalledDisk(Stalling):
    """One member's disk blocks every sync, for longer than an election and a short lease.

    Unlike a member that is paused, it goes on with all that needs no disk: its timers run, and it answers
    from memory. Where only the log has this disk, nothing ever waits for the database, and it answers more.
    """

    causes = (Effect.STALL, Effect.DISK_WAIT)
    seconds = (3.0, 8.0)

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {**super().draw(random, members), "holds": random.choice(("everything", "log"))}

    async def stall(self, member: Member) -> None:
        await member.stall_disk(but_database=self.params["holds"] == "log")

    def words(self) -> str:
        return f"{'log ' if self.params['holds'] == 'log' else ''}disk of {self.who} stalled"


@declares(assumes=[Assumption.ETCD_FLAGS])
class StalledDatabase(Stalling):
    """One member's database stalls in every sync; its log is unaffected.

    That happens when the two are on separate disks. The member applies entries late, but it votes and
    replicates: a leader stays leader, and its followers respond with entries that it has not applied yet.
    """

    causes = (Effect.LAG,)
    keeps_leader = True
    seconds = (2.0, 6.0)

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {**super().draw(random, members), "sync_ms": random.choice((100, 100, 300, 2000))}

    async def stall(self, member: Member) -> None:
        if not await member.stall_database(int(self.params["sync_ms"])):
            raise Refused(f"{member.name} has no database where etcd has it")

    def words(self) -> str:
        return f"database of {self.who} stalling for {self.params['sync_ms']} ms"


@declares(sends=["Maintenance/MoveLeader"], assumes=[Assumption.WHOLE_API, Assumption.LEADER])
class UnreadLog(Fault):
    """One member's log output is blocked, so the member stalls when it next logs a line."""

    causes = (Effect.STALL, Effect.OUTPUT_WAIT)
    kind = "machine"
    only_holds = True
    needs = TRACED
    least_members = 2

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self._before = 0

    async def start(self) -> None:
        await super().start()
        member = _running(self)
        self._before = member.disk_counts().held
        await member.hold_log(True)
        came_into_force(self)
        with noting_failure(self, "moving the lead"):
            await self._make_it_print(member.name)

    async def _make_it_print(self, name: str) -> None:
        """Makes the member log a line, by transferring the leadership to or from it."""
        admin, leader = Administrator(self.context), self.context.leader() or name
        own = await admin.id_of(name)
        members = (await admin.ask("Cluster/MemberList", leader)).members
        heir = next((each.ID for each in members if (own == each.ID) == (name != leader)), 0)
        await admin.ask("Maintenance/MoveLeader", leader, targetID=heir)

    async def took_effect(self) -> bool:
        held = self.target.members[self.members[0]].disk_counts().held - self._before
        self.proof.append(f"lines that waited: {held}")
        return held > 0

    async def heal(self) -> None:
        for name in self.members:
            await self.target.members[name].hold_log(False)

    def words(self) -> str:
        return f"output of {self.who} not read"


@declares(assumes=[Assumption.HTTP])
class Clock(Fault):
    """One member's clock jumps, and runs slow for a while; then it jumps back."""

    causes = (Effect.CLOCK,)
    kind = "machine"
    only_holds = True
    needs = CLOCK

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self._before = 0.0
        self._moved = self._felt = False

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        """Chooses the member, the clock's jump and its rate, which is never above 1.

        A fast clock expires leases early, which every etcd allows.
        """
        return {
            **super().draw(random, members),
            "ahead_seconds": random.choice((-86_400.0, -10.0, 10.0, 86_400.0)),
            "rate": random.choice((0.7, 0.9, 1.0)),
        }

    async def start(self) -> None:
        await super().start()
        if float(self.params["rate"]) > 1:
            raise Refused("a fast clock expires leases early, which etcd allows")
        member = self.target.members[self.members[0]]
        try:
            self._before = await self._ahead()
        except OSError as error:
            raise Refused(f"{self.who} does not report its time") from error
        await shielded(self._move(member))
        came_into_force(self)
        self._felt = await self._look()

    async def _move(self, member: Member) -> None:
        await member.set_clock(float(self.params["ahead_seconds"]), float(self.params["rate"]))
        self._moved = True

    async def heal(self) -> None:
        if self._moved:
            member = self.target.members[self.members[0]]
            await member.set_clock(-float(self.params["ahead_seconds"]), 1.0)
            self._moved = False

    async def took_effect(self) -> bool:
        """Returns whether the member's clock was seen to jump.

        It asks again if needed, because another fault may have kept the member from responding at first.
        """
        return self._felt or await self._look()

    async def _look(self) -> bool:
        try:
            ahead = await self._ahead() - self._before
        except OSError:
            self.proof = [f"{self.who} did not say what time it is"]
            return False
        self.proof = [f"its clock is {ahead:+.1f} s from where it was"]
        return abs(ahead) > abs(float(self.params["ahead_seconds"])) / 2

    async def _ahead(self) -> float:
        """Returns the seconds by which the member's wall clock is ahead of the event loop's clock."""
        return await self.target.members[self.members[0]].wall_clock() - asyncio.get_running_loop().time()

    def words(self) -> str:
        return f"clock of {self.who} wrong"


@declares(few_files=True)
class Crowd(Fault):
    """Thousands of idle clients connect to one member.

    They exceed the default limit of open files on most systems. A member may reject them, but has to keep
    enough descriptors for its own files and for the other members.
    """

    causes = (Effect.LAG, Effect.CLIENTS)
    kind = "machine"
    only_holds = True
    needs = OPEN_FILES
    seconds = (1.5, 4.0)

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self._sockets: list[socket.socket] = []
        self._before = 0

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {**super().draw(random, members), "clients": random.choice((1200, 3000))}

    async def start(self) -> None:
        await super().start()
        member, clients = _running(self), int(self.params["clients"])
        _allow_files(clients + OWN_FILES)
        self._before = member.open_files()
        host, _, port = member.direct.rpartition(":")
        for number in range(clients):
            self._sockets.append(client := socket.socket())
            client.setblocking(False)
            client.connect_ex((host, int(port)))  # the system goes on knocking until it is let in
            if number % KNOCKING == 0:
                await asyncio.sleep(0.01)

    async def took_effect(self) -> bool:
        """Returns whether the member's open files have grown by more than half of the low limit `FEW_FILES`.

        It need not reach its limit, because it may keep a reserve.
        """
        now = self.target.members[self.members[0]].open_files()
        self.proof.append(f"it held {self._before} files before, and {now} then")
        return now - self._before > FEW_FILES / 2

    async def heal(self) -> None:
        while self._sockets:
            self._sockets.pop().close()

    def words(self) -> str:
        return f"{self.params['clients']:,} idle clients at {self.who}"


def _allow_files(count: int) -> None:
    """Raises this process's limit of open files to at least `count`. Raises Refused if the hard limit is
    lower.
    """
    import resource  # Windows does not have it

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < count:
        raise Refused(f"Gauntlet may open {hard} files, and would need {count}: raise ulimit -Hn")
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, count), hard))


def _running(fault: Fault) -> Member:
    """Returns the fault's one member. Raises Refused if it is not running, or another fault keeps it down."""
    member = fault.target.members[fault.members[0]]
    if member.pid is None or member.name in fault.context.down:
        raise Refused(f"{fault.who} is not running, or held by another fault")
    return member
