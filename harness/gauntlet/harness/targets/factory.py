"""The registry of targets: a table of the built-in kinds, beside users' own classes."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pkgutil import resolve_name

from gauntlet.harness.settings.target_spec import Kind, TargetSpec
from gauntlet.harness.targets.base import Target, TargetOptions, TargetSpecError
from gauntlet.harness.targets.external.endpoints_target import EndpointsTarget
from gauntlet.harness.targets.local.cluster import LocalCluster
from gauntlet.harness.targets.local.command_target import CommandCluster
from gauntlet.harness.targets.local.containers import ContainerCluster
from gauntlet.harness.targets.local.etcd_proxies import ProxiedTarget
from gauntlet.harness.targets.local.member_programs import programs_of
from gauntlet.harness.targets.user_target_wrapper import create_own_target
from gauntlet.harness.text.redaction import remember_arguments


def _local_target(spec: str, options: TargetOptions) -> Target:
    return LocalCluster(spec, options, programs_of(TargetSpec.parse(spec), options))


def _simulated_target(spec: str, options: TargetOptions) -> Target:
    """Creates a simulated target, importing its class by name.

    A plain import is avoided because the simulator runs Gauntlet's node, which the harness does not import.
    """
    name = "etcd.target:SimulatedEtcd" if TargetSpec.parse(spec).simulated_etcd else "target:SimulatedTarget"
    target: Target = resolve_name(f"gauntlet.simulation.{name}")(spec, options)
    return target


_BUILT_IN: Mapping[Kind, Callable[[str, TargetOptions], Target]] = {
    Kind.REFERENCE: _local_target,
    Kind.ETCD: _local_target,
    Kind.SIMULATED: _simulated_target,
    Kind.COMMAND: CommandCluster,
    Kind.DOCKER: ContainerCluster,
    Kind.ENDPOINTS: EndpointsTarget,
}


def create_target(spec: str, options: TargetOptions) -> Target:
    """Creates the target that `spec` names, without starting it.

    `spec` is `reference`, `simulated`, `simulated:etcd:...`, `etcd:VERSION`, `etcd:/path/to/etcd`,
    `command:...`, `docker:IMAGE`, `proxy:TARGET`, `endpoints:HOST:PORT,...`, or a user's `module:Class` or
    entry point.
    """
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
    if parsed.kind is None:
        return create_own_target(spec, options)
    return _BUILT_IN[parsed.kind](spec, options)
