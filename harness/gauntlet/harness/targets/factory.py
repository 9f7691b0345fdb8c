"""From the word on the command line to the target."""

from __future__ import annotations

from pkgutil import resolve_name

from gauntlet.harness.settings.own_targets import load_own_target
from gauntlet.harness.settings.spec import Kind, TargetSpec
from gauntlet.harness.targets.base import Target, TargetOptions, TargetSpecError
from gauntlet.harness.targets.cluster import LocalCluster
from gauntlet.harness.targets.commands import CommandCluster
from gauntlet.harness.targets.containers import ContainerCluster
from gauntlet.harness.targets.endpoints import EndpointsTarget
from gauntlet.harness.targets.programs import programs_of
from gauntlet.harness.targets.proxies import ProxiedTarget
from gauntlet.harness.text.redaction import remember_arguments


def create_target(spec: str, options: TargetOptions) -> Target:
    """`reference`, `simulated`, `simulated:etcd:...`, `etcd:VERSION`, `etcd:/path/to/etcd`, `command:...`,
    `docker:IMAGE`, `proxy:TARGET`, `endpoints:HOST:PORT,...`; nothing starts yet."""
    parsed = TargetSpec.parse(spec)
    variables = (
        f"{name}={value}"
        for env in (options.env, *options.member_env.values())
        for name, value in env.items()
    )
    remember_arguments([spec, *options.flags, *variables])
    if parsed.mistake:
        raise TargetSpecError(parsed.mistake)
    if parsed.proxy:
        return ProxiedTarget(spec, options, create_target(parsed.members, options))
    if parsed.own_class:
        try:
            own: Target = load_own_target(parsed.own_class, Target)(spec, options)
        except ValueError as error:
            raise TargetSpecError(str(error)) from error
        return own
    match parsed.kind:
        case Kind.SIMULATED:  # by name, because the simulator runs the node, which the harness does not know
            name = "etcd.target:SimulatedEtcd" if parsed.simulated_etcd else "target:SimulatedTarget"
            target: Target = resolve_name(f"gauntlet.simulation.{name}")(spec, options)
            return target
        case Kind.ENDPOINTS:
            return EndpointsTarget(spec, options)
        case Kind.COMMAND:
            return CommandCluster(spec, options)
        case Kind.DOCKER:
            return ContainerCluster(spec, options)
    return LocalCluster(spec, options, programs_of(parsed, options))
