"""The settings of a simulated cluster that the seed chooses, partly to make rare code paths frequent.

With tiny segments, the WAL is cut and released all the time. With a snapshot every few entries, lagging
members are sent snapshots. Small messages split related entries, and few ticks per election make candidates
collide.
"""

from __future__ import annotations

from dataclasses import dataclass, fields, replace
from random import Random

from gauntlet.simulation.net import Conditions
from gauntlet.simulation.process import MS, DiskSpeed


@dataclass(frozen=True, slots=True)
class Options:
    """Settings of the simulated members, network and disks. Names ending in `_ms` are milliseconds."""

    segment_bytes: int = 64 << 20
    kept_files: int = 5  # segments, and snapshots, that stay when they are no longer needed
    snapshot_count: int = 10_000  # entries between two snapshots
    catch_up_entries: int = 5000  # that the log keeps behind a snapshot
    max_raft_message: int = 1 << 20  # bytes
    max_inflight: int = 512
    heartbeat_ms: int = 100
    election_ms: int = 1000
    latency_ms: float = 1.0  # of a packet, at most
    grid_ms: int = 0  # packets arrive at multiples of it
    loss: float = 0.0
    lost_dials: float = 0.0
    doubled_dials: float = 0.0
    disk_ms: float = 2.0  # of a write to the log, at most
    clock_drift: float = 0.0  # how much a clock loses at most, in seconds a second
    commit_ms: int = 100  # between two commits of the database: how far it is behind the log

    @classmethod
    def drawn(cls, random: Random) -> Options:
        """Returns random options, in which each setting has either its usual value or a rarer one."""
        pick = random.choice
        election_ms = pick((500, 1000, 1000))
        return cls(
            segment_bytes=pick((4 << 10, 4 << 10, 16 << 10, 256 << 10)),
            kept_files=pick((1, 1, 5)),
            snapshot_count=pick((10, 40, 200, 10_000)),
            catch_up_entries=pick((1, 5, 50, 5000)),
            max_raft_message=pick((512, 4 << 10, 1 << 20)),
            max_inflight=pick((2, 16, 512)),
            heartbeat_ms=election_ms // pick((5, 5, 10)),  # etcd wants five at least
            election_ms=election_ms,
            latency_ms=pick((0.5, 1.0, 5.0, 20.0)),
            grid_ms=pick((0, 1, 5, 5)),
            loss=pick((0.0, 0.0, 0.001, 0.01)),
            lost_dials=pick((0.0, 0.0, 0.1)),
            doubled_dials=pick((0.0, 0.0, 0.1)),
            disk_ms=pick((0.5, 2.0, 2.0, 20.0)),
            clock_drift=pick((0.0, 0.0001, 0.01)),
            commit_ms=pick((100, 500, 2000)),
        )

    def for_episodes(self, short_log: bool) -> Options:
        """Returns these options with short timeouts and delays and no packet loss, for episodes (short
        experiments).

        An episode costs CPU for as long as it lasts. `short_log` also makes snapshots frequent and the log
        short.
        """
        quick = replace(self, election_ms=500, heartbeat_ms=100, loss=0.0, lost_dials=0.0)
        quick = replace(quick, latency_ms=min(self.latency_ms, 5.0), disk_ms=min(self.disk_ms, 2.0))
        if short_log:
            return replace(quick, snapshot_count=10, catch_up_entries=min(self.catch_up_entries, 5))
        return quick

    def __str__(self) -> str:
        return " ".join(f"{field.name}={getattr(self, field.name)}" for field in fields(self))

    @property
    def conditions(self) -> Conditions:
        """The network's delays and losses under these options."""
        return Conditions(
            latency=(int(self.latency_ms * MS / 5), int(self.latency_ms * MS)),
            grid=self.grid_ms * MS,
            loss=self.loss,
            lost_dials=self.lost_dials,
            doubled_dials=self.doubled_dials,
        )

    @property
    def disk_speed(self) -> DiskSpeed:
        """The shortest and longest times for writing the log and a snapshot."""
        longest = int(self.disk_ms * MS)
        return DiskSpeed(log=(longest // 10, longest), snapshot=(longest, 20 * longest))
