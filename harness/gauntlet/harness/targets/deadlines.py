"""How long Gauntlet waits for a cluster, in every command. `--serve-timeout` raises all of these."""

from __future__ import annotations

from typing import Final, NamedTuple

from gauntlet.harness.settings.etcd_settings_parser import DEAD_STREAM_SECONDS, parse_flags
from gauntlet.harness.settings.options import Options
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.settings.validators import for_member
from gauntlet.harness.targets.base import Target
from gauntlet.harness.targets.learned_target_facts import state_of

START_SECONDS: Final = 60.0
RECOVERY_SECONDS = 30.0
FOR_EACH_MEMBER = 10.0  # seconds of a recovery, because a member that starts may wait for each other in turn
RESTART_SECONDS: Final = 15.0
ELECTION_SECONDS: Final = 6.0
# A candidate stands within two election timeouts, and its first round may come too early for the voters.
ELECTION_TIMEOUTS: Final = 5
RECOVERY_TIMEOUTS: Final = 6  # one round takes up to two, and votes may split
ASSUMED_ELECTION_TIMEOUT: Final = 5.0  # seconds; that of k3s, RKE2 and Kubespray


class Deadlines(NamedTuple):
    """The timeouts, in seconds, for a cluster to start, recover, restart a member and elect a leader."""

    start: float
    """The seconds to wait until every member of a new or restored cluster serves."""
    recovery: float
    """The seconds to wait until every member serves after faults."""
    restart: float
    """The seconds to wait until one restarted member serves, before a fault takes its next step."""
    election: float
    """The seconds to wait until a quorum has a leader and serves."""


def start_deadline(options: Options) -> float:
    """Returns how many seconds to wait for the cluster to serve at the start.

    An external cluster is already running, so it only gets the time to recover from earlier events.
    """
    is_managed = TargetSpec.parse(options.target).features.managed
    flags = parse_flags(for_member(flag)[1] for flag in options.flags)
    timeouts_ms = (
        int(flag.value) for flag in flags if flag.setting == "election-timeout" and flag.value.isdecimal()
    )
    first_election = RECOVERY_TIMEOUTS * max(timeouts_ms, default=0) / 1000
    return max(START_SECONDS if is_managed else RECOVERY_SECONDS, first_election, options.serve_timeout)


def deadlines_of(target: Target) -> Deadlines:
    """Returns the timeouts for waiting on this cluster, from its size, election timeout and startup time."""
    timeout = state_of(target).election_timeout or ASSUMED_ELECTION_TIMEOUT
    least = target.options.serve_timeout
    restart = max(least, 2 * (state_of(target).start_seconds or 0.0))
    recovery = max(RECOVERY_SECONDS, FOR_EACH_MEMBER * target.options.nodes)
    if target.spec.features.controls_goroutines:
        recovery += DEAD_STREAM_SECONDS  # only then does simulated etcd notice that a peer has lost power
    recovery = max(recovery, RECOVERY_TIMEOUTS * timeout, restart)
    return Deadlines(
        start=max(target.options.start_timeout, recovery),
        recovery=recovery,
        restart=max(RESTART_SECONDS, ELECTION_TIMEOUTS * timeout, restart),
        election=max(ELECTION_SECONDS, ELECTION_TIMEOUTS * timeout, least),
    )
