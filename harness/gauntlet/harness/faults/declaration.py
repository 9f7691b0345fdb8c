"""What a built-in fault declares to the harness, beyond the public attributes of `Fault`.

    @declares(short_log=True)
    class TornFile(Damaging): ...

A subclass inherits the declaration. It is one private record, so that users' subclasses lose no name to it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from typing import Any, Final

NO_LINKS: Final = "links: the command has no {cluster}, {advertised} or {link:HOST:PORT}"
_ATTRIBUTE: Final = "_gauntlet_declaration"


class Assumption(Enum):
    """Something that is true of etcd and not of every store, and without which a fault cannot act."""

    ETCD_FLAGS = auto()
    """The assumption that members obey etcd's flags, and have etcd's files."""
    WHOLE_API = auto()
    LEADER = auto()
    """The assumption that a member's status names a leader."""
    HTTP = auto()
    """The assumption that members serve HTTP on their client port."""
    METRICS = auto()
    """The assumption that members serve etcd's metrics on their client port."""
    OWN_DATA = auto()
    """The assumption that members keep data in their own folders."""
    PEER_LINKS = auto()
    """The assumption that members reach each other through the links that faults can break."""
    ANY_LINKS = auto()
    """The assumption that members reach each other, or a backend, through links that faults can break."""


@dataclass(frozen=True, slots=True)
class Declaration:
    links: Collection[str] = ()
    """The kinds of network connections that the fault breaks, such as those between peers. Kinds that follow
    from the capabilities that it requires of the target (`Fault.needs`) need not be listed.
    """
    short_log: bool = False
    """Whether members have to keep a short log, so that they write and send snapshots."""
    few_files: bool = False
    """Whether members have to start with a low limit of open files."""
    copy_links: bool = False
    """Whether each process (copy) of the application under test needs its own network paths to the members,
    so that the fault can cut off one process alone.
    """
    names_a_copy: bool = False
    """Whether the fault's parameter `copy` names a process of the application under test."""
    triggered: bool = False
    """Whether the fault is triggered by the application's traffic, rather than at a scheduled time."""
    runs_commands: bool = False
    """Whether the fault runs a user's own shell commands."""
    only_the_leader: bool = False
    """Whether the fault always hits the leader, whichever member it is given."""
    kills: bool = False
    """Whether the fault begins by killing its members' processes."""
    stops_gracefully: bool = False
    """Whether the fault shuts members down gracefully to restart them. Otherwise each restart counts as a
    crash.
    """
    severs_links: bool = False
    """Whether the fault blocks all traffic on its `links`, and so partitions the members."""
    takes_held_members: bool = False
    """Whether the fault can hit a member that another fault already affects.

    Two faults of one disk cannot, because they would repair each other's damage.
    """
    sharp: bool = False
    """Whether the fault is the slight delay of one member that lets probe requests expose short races.

    See faults/planning/stale_read_phases.py.
    """
    when_idle: Mapping[str, Any] = field(default_factory=dict)
    """Values that replace the fault's randomly chosen parameters while no client writes. For example, a power
    loss then comes at once instead of waiting for a sync.
    """
    in_a_block: Mapping[str, Any] = field(default_factory=dict)
    """Fixed values for those of the fault's random parameters that would decide which members are down, such
    as `{"rolling": False}` for a restart. They apply when a scripted test injects the fault.
    """
    exists_for: tuple[str, str] | None = None
    """The check and the guarantee that the fault exists to test.

    The fault counts as having taken effect only if that guarantee was judged.
    """
    sends: Collection[str] = ()
    """The RPCs with which the fault changes the cluster. Those that only read are left out."""
    can_do_without: Collection[str] = ()
    """The RPCs that the fault replaces or omits on a store that is declared not to serve them."""
    assumes: Collection[Assumption] = ()
    """What a store must have in common with etcd for the fault to act. Otherwise fault groups leave it
    out.
    """


def declaration_of(kind: type) -> Declaration:
    return getattr(kind, _ATTRIBUTE, None) or Declaration()


def declares[Kind: type](**fields: Any) -> Callable[[Kind], Kind]:
    """Returns a class decorator that sets these fields of the fault's `Declaration`."""

    def declare(kind: Kind) -> Kind:
        setattr(kind, _ATTRIBUTE, replace(declaration_of(kind), **fields))
        return kind

    return declare


def is_built_in(kind: type) -> bool:
    return kind.__module__.startswith(f"{__package__}.")
