"""What the load and the final checks know of a nemesis."""

from __future__ import annotations

from abc import ABC, abstractmethod

from gauntlet.harness.engine.live_run import LiveRun

OVERTIME = 8.0  # seconds of load after the faults; etcd adds no member for five after one has reconnected


class Nemesis(ABC):
    """Decides which faults come when, and has the run's injector carry them out. Use it once."""

    outlasts_a_crash = False
    """Whether the load goes on until `run` returns, although a member has ended by itself."""
    gives_overtime = False
    """Whether workloads get `OVERTIME` for calls that they need, and that its faults have prevented."""
    ends_briefly = False
    """Whether the final checks wait for no lease to expire, and for no space to be freed."""
    members_have_caught_up = False
    """Whether the members' hashes need no time to become equal."""

    def __init__(self, live: LiveRun) -> None:
        self._live = live

    @abstractmethod
    async def run(self) -> None:
        """Returns when all its faults are healed. Raises TargetError if it cannot go on."""

    @property
    def audits_under_load(self) -> bool:
        """Whether an audit follows each restart. An application or a test that has the store to itself may
        count on every revision being its own."""
        return bool(self._live.run.workloads)

    async def notice_removals(self) -> None:
        """Dismisses the members that have ended because they were removed, which is no crash."""
        return
