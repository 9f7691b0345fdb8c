"""The optional parts of a member: its process, its disk and its clock.

Each class here is a small protocol that stands for one capability. A target lists the classes of its
members' parts in `Target.parts`, so its capabilities are known before any member exists. Faults do not call
the parts: they call the methods of `Member`, which have the same names and the full descriptions.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from gauntlet.harness.targets.failpoints import Failpoints


class Process(ABC):
    """The part of a member that can be killed, paused and started again."""

    @property
    @abstractmethod
    def pid(self) -> int | None:
        """A positive number that differs after each restart, or None while the member is down."""

    @property
    def host_pid(self) -> int | None:
        """The ID of the process on this machine, or None. Benchmarks measure its CPU and memory."""
        return None

    @property
    @abstractmethod
    def paused(self) -> bool:
        """Whether the process is frozen by `pause`."""

    @abstractmethod
    async def kill(self) -> None:
        """Ends the process without warning, and returns when it is gone."""

    @abstractmethod
    async def terminate(self, grace: float) -> int:
        """Asks the process to end, and returns its exit code when it is gone.

        It may take `grace` seconds. If the call takes much longer, it is cancelled, and `kill` follows.
        """

    @abstractmethod
    async def restart(self) -> None:
        """Starts the process on the data that it has, and does not wait until it serves."""

    @abstractmethod
    async def pause(self) -> None:
        """Freezes the process."""

    @abstractmethod
    async def resume(self) -> None:
        """Lets a frozen process continue."""


class JoiningProcess(Process):
    """A process that can join a running cluster with an empty disk, as a spare member has to."""

    @property
    @abstractmethod
    def turned_away(self) -> bool: ...

    @abstractmethod
    async def join(self, cluster: str) -> None: ...


class UpgradableProcess(Process):
    """A process that can run another program from its next start on."""

    @property
    @abstractmethod
    def program(self) -> str: ...

    @abstractmethod
    def install(self, program: str) -> None: ...


class ConfigurableProcess(Process):
    """A process that can be started with other flags."""

    @abstractmethod
    def reconfigure(self) -> None:
        """Adopts the current flags of the target's options for the next start. Raises TargetError for bad
        ones.
        """

    @abstractmethod
    def may_refuse_to_start(self) -> AbstractContextManager[None]:
        """Returns a context manager within which an exit of the process does not count as a crash."""


class FailpointProcess(Process):
    """A process that can crash or wait at named places of its code."""

    armed_at_start: dict[str, str]
    """The failpoints to arm at the next start, each mapped to its gofail terms."""

    @property
    @abstractmethod
    def failpoints(self) -> Failpoints: ...

    @abstractmethod
    def expect_panic(self) -> None:
        """Declares that a panic of the running process at a failpoint is expected, and not a crash to
        report.
        """

    @abstractmethod
    def crashed_at(self) -> str: ...


class InspectableProcess(Process):
    """A process whose state and open files the operating system reports."""

    @abstractmethod
    def state(self, pid: int) -> str | None: ...

    @abstractmethod
    def open_files(self) -> int: ...


@dataclass(frozen=True, slots=True)
class DiskCounts:
    """Counts a member's writes and syncs that faults have failed, delayed or blocked."""

    refused: int = 0
    slowed: int = 0
    held: int = 0  # until the fault ends: syncs, or lines that it prints


class Disk(ABC):
    """The part of a member whose writes and syncs can fail or take long."""

    @abstractmethod
    async def break_disk(self, error: int) -> None:
        """Makes every write and sync fail with this errno until `mend_disk`."""

    @abstractmethod
    async def mend_disk(self) -> bool:
        """Ends the failures, and returns whether the member can go on with its data."""

    @abstractmethod
    async def slow_disk(self, ms: int) -> None:
        """Delays every write by up to so many milliseconds. Zero ends the delays."""

    @abstractmethod
    def disk_counts(self) -> DiskCounts:
        """Returns how many writes and syncs were failed, delayed or blocked, which proves a fault's
        effect.
        """


class VolatileDisk(Disk):
    """A disk that can lose what was not synced."""

    @abstractmethod
    async def lose_power(self, syncs: int) -> str: ...


class StallingDisk(Disk):
    """A disk whose syncs can be blocked, as can the member's log output."""

    @abstractmethod
    async def stall_disk(self, but_database: bool) -> None: ...

    @abstractmethod
    async def stall_database(self, ms: int) -> bool: ...

    @abstractmethod
    async def hold_log(self, held: bool) -> None: ...


class CorruptibleDisk(Disk):
    """A disk with etcd's files, on which WAL writes can be observed, and bits flipped while the member is
    down.
    """

    @abstractmethod
    async def flip_bit(self) -> str: ...

    @abstractmethod
    def log_mark(self) -> object: ...


class HostDisk(CorruptibleDisk):
    """A disk whose files are in a directory of this machine."""

    @abstractmethod
    async def tear_file(self, which: str) -> str: ...


@dataclass(frozen=True, slots=True)
class NewCluster:
    """The values of --initial-cluster and --initial-cluster-token for a restore."""

    members: str
    token: str


class RestorableDisk(Disk):
    """A disk that can be given the data of a new cluster, made from a snapshot. That takes two steps, so that
    a snapshot which cannot be restored leaves the old cluster whole."""

    @abstractmethod
    async def unpack(self, snapshot: Path, new: NewCluster, folder: Path, has_hash: bool = True) -> None:
        """Restores the snapshot into `folder`, as the member's future data directory. Raises TargetError."""

    @abstractmethod
    async def replace_data(self, new: NewCluster, folder: Path) -> None:
        """Replaces the data of the member, which is down, by the snapshot that `unpack` has restored into
        `folder` for the cluster `new`.
        """


class Clock(ABC):
    """The part of a member that can show a wrong time."""

    @abstractmethod
    async def set_clock(self, ahead: float, rate: float) -> None:
        """Moves the wall clock by `ahead` seconds, and lets the clocks count `rate` seconds in a second."""


def declared_parts(target_class: Any) -> list[type]:
    """Returns the process, disk and clock classes that a target class lists in `parts`.

    Other values are ignored, because an older subclass may use that attribute for something else.
    """
    listed = target_class.parts if isinstance(target_class.parts, tuple | list) else ()
    return [part for part in listed if isinstance(part, type) and issubclass(part, Process | Disk | Clock)]
