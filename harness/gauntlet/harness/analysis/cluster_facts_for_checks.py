"""The information about a run, other than its history, that the harness passes to its checks."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from gauntlet.checkers.verdict import CheckResult
from gauntlet.harness.records.schema import FaultRecord, Members


@dataclass(frozen=True, slots=True)
class Cluster:
    """The information about a run's members and faults that the harness passes to its checks.

    - `left_out`: why each omitted fault is not in the schedule, by fault name.
    - `checked`: the results of the checks so far, by check name.
    - `idle_sites`: the code locations that were named for lock delays, if no delay happened at any of them.
    - `unmet_needs`: one sentence for each requirement of a workload or fault that was not met.
    - `scripted`: whether a hand-written scenario injected the faults, and so relies on each of them.
    """

    members: Members
    faults: list[FaultRecord]
    left_out: Mapping[str, str]
    interrupted: bool
    checked: Mapping[str, CheckResult]
    idle_sites: Sequence[str] = ()
    unmet_needs: Sequence[str] = ()
    scripted: bool = False
    max_outage: float = 0.0
    """The longest outage that the user allows, in seconds. 0 means no limit."""
    snapshots: Callable[[str], Sequence[int]] = lambda _member: ()
    """Returns the times at which a member installed a snapshot, if the run has its log."""
    epoch_seconds: float = 0.0
    """The duration of the load if this run is one epoch of a long run, and otherwise 0."""
