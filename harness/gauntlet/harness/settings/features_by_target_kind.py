"""What is known of a target from its name alone, before anything is created.

Code outside `targets` and `settings` asks for the feature that it depends on, and not for the kind of target.
So a new kind needs no change there. What faults can do to a target is in `Target.capabilities`.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Features:
    managed: bool = True
    """Whether Gauntlet starts and stops the members, and so owns their data.

    Otherwise other clients use the cluster too, and any member may be behind an address.
    """
    virtual_time: bool = False
    """Whether the cluster is simulated, so that time passes only as the run waits, and a seed repeats
    exactly.

    The members then have no real addresses.
    """
    local_processes: bool = False
    """The members are processes that Gauntlet starts on this machine."""
    controls_goroutines: bool = False
    """Whether Gauntlet schedules etcd's goroutines, and can stop them at breakpoints and dump their
    stacks.
    """
    any_program: bool = False
    """The members may run any store, which need not name a leader or report revisions as etcd does."""
    takes_flags: bool = False
    """The members can be given etcd's flags."""
    takes_env: bool = False
    """The members can be given environment variables."""
    takes_tls: bool = False
    """Gauntlet can make certificates for the members."""
    behind_proxy: bool = False
    """Clients reach each member through one of etcd's proxies."""
    forwards_progress: bool = True
    """A client's request for watch progress reaches the member. The gRPC proxy drops it."""
