"""From the word on the command line to the target."""

from __future__ import annotations

import importlib

from gauntlet.harness.errors import unknown
from gauntlet.harness.targets.base import Target, TargetError, TargetOptions, TargetSpecError
from gauntlet.harness.targets.cluster import LocalCluster
from gauntlet.harness.targets.commands import CommandCluster
from gauntlet.harness.targets.containers import ContainerCluster
from gauntlet.harness.targets.endpoints import EndpointsTarget
from gauntlet.harness.targets.programs import REFERENCE, Reference, parse_programs
from gauntlet.harness.targets.proxies import ProxiedTarget

SIMULATED = "gauntlet.simulation.target"


def create_target(spec: str, options: TargetOptions) -> Target:
    """`reference`, `simulated`, `etcd:VERSION`, `etcd:/path/to/etcd`, `command:...`,
    `docker:IMAGE`, `proxy:TARGET`, `endpoints:HOST:PORT,...`; nothing starts yet."""
    if spec == REFERENCE:
        return LocalCluster(spec, options, [Reference(options.mutant)] * options.nodes)
    if spec == "simulated":
        return _simulated(spec, options)
    kind, colon, rest = spec.partition(":")
    if colon and kind == "endpoints":
        return EndpointsTarget(spec, options)
    if colon and kind == "command":
        return CommandCluster(spec, options)
    if colon and kind == "docker":
        return ContainerCluster(spec, options)
    if colon and kind == "proxy":
        return ProxiedTarget(spec, options, create_target)
    if colon and kind == "etcd":
        return LocalCluster(spec, options, parse_programs(rest, options.nodes))
    if kind in ("http", "https") or rest.partition(",")[0].isdigit():  # a URL, or HOST:PORT
        raise TargetSpecError(unknown("target", spec, [f"endpoints:{spec}"]))
    raise TargetSpecError(unknown("target", spec, _like(rest)))


def _like(rest: str) -> list[str]:
    """The forms of a target; with `rest`, the one that somebody gave, where it goes."""
    return [
        "reference",
        "simulated",
        f"etcd:{rest or 'VERSION'}",
        "etcd:/path/to/etcd",
        "command:PROGRAM ... {port} ... {data}",
        "docker:IMAGE",
        "proxy:TARGET",
        f"endpoints:{rest or 'HOST:PORT,...'}",
    ]


def _simulated(spec: str, options: TargetOptions) -> Target:
    """By name, because the simulator runs the node, which the harness does not know."""
    try:
        module = importlib.import_module(SIMULATED)
    except ModuleNotFoundError as error:
        raise TargetError(
            f"the simulated target is not installed: there is no module {error.name}"
        ) from error
    target: Target = module.SimulatedTarget(spec, options)
    return target
