"""What a built-in fault declares to the harness, beyond the public attributes of `Fault`.

    @declares(short_log=True)
    class TornFile(Damaging): ...

A subclass inherits the declaration. It is one private record, so that users' subclasses lose no name to it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from typing import Any, Final, TypeVar

Kind = TypeVar("Kind", bound=type)

NO_LINKS: Final = "links: the command has no {cluster}, {advertised} or {link:HOST:PORT}"
_ATTRIBUTE: Final = "_gauntlet_declaration"


class Assumption(Enum):
    """Something that is true of etcd and not of every store, and without which a fault cannot act."""

    ETCD_FLAGS = auto()
    """Members obey etcd's flags, and have its files."""
    WHOLE_API = auto()
    LEADER = auto()
    """A member's status names a leader."""
    HTTP = auto()
    """Members serve HTTP on their client port."""
    METRICS = auto()
    """They serve etcd's metrics there."""
    OWN_DATA = auto()
    """Members keep data in their folders."""
    PEER_LINKS = auto()
    """Members use the links between them."""
    ANY_LINKS = auto()
    """Members use those links, or links to a backend."""


@dataclass(frozen=True, slots=True)
class Declaration:
    links: Collection[str] = ()
    """The kinds of links that it breaks, beyond those that its `needs` implies."""
    short_log: bool = False
    """Whether members have to keep a short log, so that they write and send snapshots."""
    few_files: bool = False
    """Whether members have to start with a low limit of open files."""
    copy_links: bool = False
    """Whether each copy of the run's command needs links of its own."""
    names_a_copy: bool = False
    """Whether its parameter `copy` names a copy of the run's command."""
    triggered: bool = False
    """Whether the command's traffic decides its moment."""
    runs_commands: bool = False
    """Whether it runs a user's own commands."""
    only_the_leader: bool = False
    """Whether it hits the leader, whichever member it is given."""
    kills: bool = False
    """Whether it begins by ending its members' processes without warning."""
    stops_gracefully: bool = False
    """Whether the members that it restarts are asked to end. Otherwise each counts as a crash."""
    severs_links: bool = False
    """Whether nothing passes on its `links`, which part the members into sides."""
    takes_held_members: bool = False
    """Whether it can hit a member that another fault holds. Two faults of one disk cannot, because they
    would repair each other's damage."""
    sharp: bool = False
    """Whether it is the slight delay of a sharp phase (faults/planning/sharp_phases.py)."""
    when_idle: Mapping[str, Any] = field(default_factory=dict)
    """Parameters to use in place of the drawn ones while nobody writes."""
    in_a_block: Mapping[str, Any] = field(default_factory=dict)
    """Parameters to use in place of the drawn ones in a scenario, where those decide who is down."""
    exists_for: tuple[str, str] | None = None
    """The check and the guarantee that it exists to test. It took no effect unless that was judged."""
    sends: Collection[str] = ()
    """The RPCs with which it changes the cluster. Those that only read are left out."""
    can_do_without: Collection[str] = ()
    """The RPCs in `sends` that it replaces or omits if the store's profile leaves them out."""
    assumes: Collection[Assumption] = ()
    """What a store must have in common with etcd for the fault to act. Otherwise no group draws it."""


def declaration_of(kind: type) -> Declaration:
    return getattr(kind, _ATTRIBUTE, None) or Declaration()


def declares(**fields: Any) -> Callable[[Kind], Kind]:
    """Returns a class decorator that sets these fields of the fault's `Declaration`."""

    def declare(kind: Kind) -> Kind:
        setattr(kind, _ATTRIBUTE, replace(declaration_of(kind), **fields))
        return kind

    return declare


def is_built_in(kind: type) -> bool:
    return kind.__module__.startswith(f"{__package__}.")
