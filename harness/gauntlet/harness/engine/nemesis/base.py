"""The base class of nemeses: the interface that the load and the final checks use."""

from __future__ import annotations

from abc import ABC, abstractmethod

from gauntlet.harness.engine.live_run import LiveRun

OVERTIME = 8.0  # seconds of load after the faults; etcd adds no member for five after one has reconnected


class Nemesis(ABC):
    """Decides which faults come when, and has the run's injector carry them out. Use it once."""

    outlasts_a_crash = False
    """Whether clients keep sending requests until the nemesis has finished, even if a member has crashed by
    itself. Otherwise such a crash ends the load.
    """
    gives_overtime = False
    """Whether the load may last `OVERTIME` seconds longer if faults kept required RPCs from succeeding."""
    ends_briefly = False
    """Whether the final checks skip waiting for leases to expire and for space to be freed."""
    members_have_caught_up = False
    """Whether the members have already caught up, so that their hashes can be compared without waiting."""

    def __init__(self, live: LiveRun) -> None:
        self._live = live

    @abstractmethod
    async def run(self) -> None:
        """Injects the faults, and returns when all are healed. Raises TargetError if it cannot continue."""

    @property
    def audits_under_load(self) -> bool:
        """Whether the cluster's state is audited during the load, after each restart of a member.

        It is not in a run without workloads: an application or a test that has the store to itself may rely
        on every revision being its own.
        """
        return bool(self._live.run.workloads)

    async def notice_removals(self) -> None:
        """Stops tracking members that exited because they were removed, so that they do not count as
        crashed.
        """
        return
