"""Determines which faults, transports and settings a generated sequence may use on its targets.

It also gives the reason for each exclusion.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from gauntlet.harness.conformance.sequences.steps import Transport
from gauntlet.harness.faults.declaration import declaration_of, is_built_in
from gauntlet.harness.faults.fault import Fault
from gauntlet.harness.faults.registry import known_faults
from gauntlet.harness.settings.options import Options
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.targets import Target
from gauntlet.harness.targets.base import FAILPOINTS, TargetSpecError
from gauntlet.harness.targets.instrumented_etcd.build import is_checkout
from gauntlet.harness.targets.target_from_options import provide

SIZES: Final = (1, 3, 5)


@dataclass(frozen=True, slots=True)
class Abilities:
    """The faults, transports and settings that generated sequences may use on one or two targets.

    `faults` has the names of the usable faults, by cluster size. `excluded` says why a fault or a transport
    is usable at no size. `settings` returns the ways to change each setting, as for a hunt, and may have to
    build the program. `is_compared` says that two targets get the sequence, so nothing may depend on a
    member's own timing.
    """

    faults: Mapping[int, Sequence[str]]
    transports: Sequence[Transport]
    excluded: Mapping[str, str]
    virtual_time: bool
    takes_env: bool
    is_compared: bool
    targets: Sequence[str] = ()
    settings: Callable[[], Sequence[Sequence[str]]] = list

    @classmethod
    def of(cls, targets: Sequence[str]) -> Abilities:
        """Returns what all these targets allow, without settings. It starts and builds nothing."""
        is_compared = len(targets) > 1
        failpoints = not is_compared and draws_failpoints(targets[0])
        faults: dict[int, list[str]] = {}
        excluded: dict[str, str] = {}
        clusters: list[Target] = []
        for size in SIZES:
            with suppress(TargetSpecError):  # such as three programs for five members
                clusters = [provide(Options(target, nodes=size, failpoints=failpoints)) for target in targets]
                offers = [(cluster, cluster.capabilities) for cluster in clusters]  # which search the PATH
                faults[size] = []
                for name, kind in known_faults().items():
                    if why := _first(_why_no_fault(kind, *offer, is_compared) for offer in offers):
                        excluded[name] = why
                    else:
                        faults[size].append(name)
        for transport in Transport:
            if why := _first(_why_no_transport(transport, cluster) for cluster in clusters):
                excluded[transport] = why
        drawn = {name for names in faults.values() for name in names}
        return cls(
            faults=faults,
            transports=[transport for transport in Transport if transport not in excluded],
            excluded={name: why for name, why in excluded.items() if name not in drawn},
            virtual_time=all(cluster.spec.features.virtual_time for cluster in clusters),
            takes_env=all(cluster.spec.features.takes_env for cluster in clusters),
            is_compared=is_compared,
            targets=targets,
        )

    @property
    def all_faults(self) -> list[str]:
        """The names of the faults that can be used at some cluster size."""
        return list(dict.fromkeys(name for names in self.faults.values() for name in names))


def draws_failpoints(target: str) -> bool:
    """Returns whether sequences may use failpoints on the target.

    They may if its members are local processes of one source checkout, which Gauntlet has to build anyway.
    """
    spec = TargetSpec.parse(target)
    return spec.features.local_processes and len(spec.programs) == 1 and is_checkout(spec.programs[0])


def changes_state(kind: type[Fault]) -> bool:
    """Returns whether the fault writes, or changes members or users, so later responses depend on timing."""
    calls = declaration_of(kind).sends
    return bool(kind.changes) or any(not rpc.startswith("Maintenance/") for rpc in calls)


def _first(reasons: Iterable[str]) -> str:
    return next(filter(None, reasons), "")


def _why_no_fault(kind: type[Fault], cluster: Target, capabilities: frozenset[str], is_compared: bool) -> str:
    if kind.needs == FAILPOINTS and not cluster.options.failpoints:
        return f"{kind.name()} needs a checkout of etcd: sequences draw failpoints on its processes alone"
    if refusal := kind.refusal(capabilities, cluster.member_names):
        return refusal
    if not is_built_in(kind):
        return "an installed fault runs only where it is named"
    if kind.spares and len(cluster.member_names) == 1:
        return "a single member that crashes after it has removed its last peer may wait for that for ever"
    if kind.kind == "disaster" and cluster.spec.features.any_program:
        return "a command need not take etcd's flags for disaster recovery"
    if is_compared and changes_state(kind):
        return "it changes two targets differently, so their responses could not be compared"
    return ""


def _why_no_transport(transport: Transport, cluster: Target) -> str:
    features = cluster.spec.features
    if transport is not Transport.WIRE and features.virtual_time:
        return "the simulator has no real sockets"
    if transport is Transport.TLS and not features.takes_tls:
        return "Gauntlet cannot give these members certificates"
    if transport is Transport.JSON and features.any_program:
        return "these members need not have a JSON gateway"
    return ""
