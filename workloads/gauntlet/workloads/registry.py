"""Looks up workloads by name: built-in ones, those of installed plugins, and classes in a user's module."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import cache
from importlib.metadata import entry_points
from typing import NamedTuple

from gauntlet.workloads.api import Api
from gauntlet.workloads.auth import Auth
from gauntlet.workloads.bulk import Bulk
from gauntlet.workloads.contention import Contention
from gauntlet.workloads.edges import Edges
from gauntlet.workloads.elections import Election
from gauntlet.workloads.heavy import Heavy
from gauntlet.workloads.kubernetes import Kubernetes
from gauntlet.workloads.kv import KV
from gauntlet.workloads.leases import Lease
from gauntlet.workloads.lists import WR, Append
from gauntlet.workloads.locks import Lock
from gauntlet.workloads.membership import Membership
from gauntlet.workloads.objects import Counter, Queue, Set
from gauntlet.workloads.overload import Overload
from gauntlet.workloads.register import Register
from gauntlet.workloads.sizes import Sizes
from gauntlet.workloads.txn import Txn
from gauntlet.workloads.watchers import Watchers
from gauntlet.workloads.watches import Watch
from gauntlet.workloads.workload import Workload
from porcupine.names import imported, unknown

GROUP = "gauntlet.workloads"  # of entry points
BUILT_IN: tuple[type[Workload], ...] = (
    *(KV, Txn, Watch, Lease, Lock, Election, Kubernetes),
    *(Register, Append, WR, Set, Counter, Queue, Auth, Membership, Api),
    *(Edges, Bulk, Watchers, Overload, Contention, Heavy, Sizes),
)
MIXED = "mixed"


class UnknownWorkload(ValueError):
    """The error for a name that matches no workload.

    The message suggests a similar name or lists the known ones.
    """


@cache
def workloads() -> dict[str, type[Workload]]:
    """Returns the built-in workload classes and those of installed plugins, by name."""
    found = {each.name(): each for each in BUILT_IN}
    for point in entry_points(group=GROUP):
        found.setdefault(point.name, point.load())
    return found


def find(name: str) -> Sequence[type[Workload]]:
    """Returns the workload classes that `name` selects: one, or several for a mixed run.

    Clients are assigned to them in turn. `module:Class` names any importable class, and commas separate
    several names.
    """
    known = workloads()
    if "," in name:
        kinds = [*dict.fromkeys(kind for each in name.split(",") for kind in find(each.strip()))]
        if len(kinds) > 1 and (alone := [kind.name() for kind in kinds if not kind.mixes]):
            raise UnknownWorkload(f"the workload {alone[0]} cannot run beside others")
        return kinds
    if name == MIXED:
        return [each for each in BUILT_IN if each.mixes and not each.stress]
    if name in known:
        return [known[name]]
    if ":" in name:
        try:
            kind = imported("workload", name, Workload)
        except ValueError as error:
            raise UnknownWorkload(str(error)) from error
        if (mistake := kind.mistake()) is not None:
            raise UnknownWorkload(f"workload {name}: {mistake}")
        return [kind]
    of_jepsen = {"cas": "register", "cas-register": "register", "list-append": "append", "rw-register": "wr"}
    of_jepsen |= {"bank": "txn", "lock-set": "lock", "lock-etcd-set": "lock", "mutex": "lock"}
    raise UnknownWorkload(unknown("workload", name, sorted([*known, MIXED]), "gauntlet workloads", of_jepsen))


def taken(name: str, clients: int, seed: int) -> list[type[Workload]]:
    """Returns the workload class of each client of a run.

    If `name` selects more workloads than there are clients, the seed decides which take part.
    """
    kinds = find(name)
    return [kinds[(seed + number) % len(kinds)] for number in range(clients)]


def checks(kinds: Iterable[type[Workload]]) -> tuple[str, ...]:
    """Returns the names of the checks that judge a run of the workloads `kinds`, without duplicates."""
    return tuple(dict.fromkeys(check for kind in kinds for check in kind.checks))


def subjects(kinds: Sequence[type[Workload]]) -> frozenset[str]:
    """Returns the checks that must find something to judge in a run of the workloads `kinds`.

    That is the first check of a single workload, or `etcd`, the check of the whole store, for a mix of
    several.
    """
    return frozenset(kinds[0].checks[:1] if len(set(kinds)) == 1 else ("etcd",))


class Judged(NamedTuple):
    """The names of the `checks` that judge a run's workloads.

    `subjects` names the checks that must find something to judge in the run.
    """

    checks: tuple[str, ...]
    subjects: tuple[str, ...]


def judged_by(kinds: Sequence[type[Workload]]) -> Judged:
    return Judged(checks(kinds), tuple(subjects(kinds)))
