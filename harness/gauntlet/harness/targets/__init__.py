"""Clusters under test (targets), with the network links to and between their members.

A target starts its members, knows them, and stops them whatever happens; each client link and each directed
member link runs through a Toxiproxy proxy of its own. Use:

    target = create_target("etcd:3.7.4", TargetOptions(directory=run.members, nodes=3))
    async with target:                      # start ... stop; nothing is left running, even after SIGKILL
        target.endpoints                    # {"m1": "127.0.0.1:20001", ...} through the client links
        target.direct_endpoints             # the same, past the proxies: for observers, not for clients
        target.connect(endpoint, 5.0)       # a client of one of them, with certificates where it wants some
        await target.wait_healthy(30.0)     # TargetError with log tails when it does not serve
        target.check()                      # raises MemberDied when a member ended by itself
        await target.members["m1"].kill()   # restart, pause, resume, terminate: where target.can(PROCESS)
        target.members["m1"].install("3.7.4")   # what it runs from its next start on: target.can(PROGRAMS)
        await target.links.cut("f1", "m1", "m2"); await target.links.release("f1")

`start` must be called on the thread whose end means the end of the run (members die with it on Linux).

links.py knows the intended state of every link, so it can replace a hung Toxiproxy. A muted link discards
bytes, and closes its connections when it is healed. It does not hold the bytes back, because Toxiproxy takes
seconds to lift such a stall.

Layers, each of which imports only those below it:

- target_from_options: turns options and needs into a target
- factory: the kinds of target by name
- local: clusters of processes or containers that Gauntlet starts
- external, machine: somebody else's clusters; the disk, clock and power of a local process
- user_target_wrapper, deadlines: a user's own classes; how long to wait for a cluster
- current_members, snapshot_restore: follows changes of the membership; restores all members
- base, needs: the class `Target`; what faults and workloads need of one
- links, grpc_only_member: the proxied connections; a member that is known only by its API
- member, capabilities: the class `Member`; which faults a target supports
- member_parts: a member's process, disk and clock
- network, instrumented_etcd: the switchboard and packet loss; builds etcd with hooks
- health, metrics, failpoints, goroutine_breakpoint: what a member can be asked beside its API
- authenticated_connection, learned_target_facts, errors: calls as a user; our own state; exceptions
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from gauntlet.harness.targets.base import (
        NETWORK,
        PEER_NETWORK,
        PROCESS,
        PROGRAMS,
        Member,
        MemberDied,
        Target,
        TargetError,
        TargetOptions,
        TargetSpecError,
    )
    from gauntlet.harness.targets.factory import create_target
    from gauntlet.harness.targets.links import Links
    from gauntlet.harness.targets.member_parts import Clock, Disk, DiskCounts, Process

__all__ = [
    "NETWORK",
    "PEER_NETWORK",
    "PROCESS",
    "PROGRAMS",
    "Clock",
    "Disk",
    "DiskCounts",
    "Links",
    "Member",
    "MemberDied",
    "Process",
    "Target",
    "TargetError",
    "TargetOptions",
    "TargetSpecError",
    "create_target",
]

_MODULES = {"create_target": "factory", "Links": "links"}
_MODULES |= dict.fromkeys(("Clock", "Disk", "DiskCounts", "Process"), "member_parts")

if not TYPE_CHECKING:  # a type checker would accept any name

    def __getattr__(name: str) -> object:
        """Imports an exported name on first use.

        The process of the switchboard, a helper proxy, imports this package and needs none of the names.
        """
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(import_module(f"{__name__}.{_MODULES.get(name, 'base')}"), name)

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})
