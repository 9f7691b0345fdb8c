"""What the checks of the harness know of a run, beside its history."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from gauntlet.checkers.verdict import CheckResult
from gauntlet.harness.records.schema import FaultRecord, Members


@dataclass(frozen=True, slots=True)
class Cluster:
    """`left_out`: why, by the name of the fault. `checked`: the results so far, by the name of the check.
    `idle_sites`: the named sites of lock delays, if none of them delayed.
    `unmet_needs`: what workloads and faults had to do without, a sentence each.
    `scripted`: whether a scenario injected the faults, and relies on each of them."""

    members: Members
    faults: list[FaultRecord]
    left_out: Mapping[str, str]
    interrupted: bool
    checked: Mapping[str, CheckResult]
    idle_sites: Sequence[str] = ()
    unmet_needs: Sequence[str] = ()
    scripted: bool = False
    max_outage: float = 0.0
    """The longest outage that the user allows, in seconds, if it is above 0."""
    snapshots: Callable[[str], Sequence[int]] = lambda _member: ()
    """Returns the times at which a member installed a snapshot, if the run has its log."""
    epoch_seconds: float = 0.0
    """The length of its load if the run is an epoch of a long one, and otherwise 0."""
