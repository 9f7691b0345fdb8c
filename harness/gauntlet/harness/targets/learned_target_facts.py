"""What the harness learns about a target while it uses it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from gauntlet.harness.records.external_cluster_status import Examination
    from gauntlet.harness.tools.ports import PortPool


@dataclass(slots=True)
class TargetState:
    """The harness's private state of one target, kept apart from the names of a user's subclass."""

    ports: PortPool | None = None
    """The ports that `Target.free_address` has reserved."""
    examination: Examination | None = None
    """The result of the latest inspection of an external cluster's connections, members and alarms, which
    precedes any load. None for other clusters.
    """
    examination_is_used: bool = False
    """Whether a run has already begun on the latest inspection of the external cluster (its connections,
    members and alarms), so that the next run must inspect it again.
    """
    departed: frozenset[str] = frozenset()
    """The names of the endpoints whose members the cluster's owner has removed."""
    election_timeout: float | None = None
    """The members' election timeout in seconds, once a run has learned it."""
    start_seconds: float | None = None
    """How long the members took to serve for the first time."""


def state_of(target: object) -> TargetState:
    """Returns the target's state. It is made at the first use, which may come before `Target.__init__`."""
    attributes = vars(target)
    if "_gauntlet_state" not in attributes:
        attributes["_gauntlet_state"] = TargetState()
    state: TargetState = attributes["_gauntlet_state"]
    return state
