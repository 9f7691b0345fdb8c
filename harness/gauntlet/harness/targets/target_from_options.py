"""The one place that turns a description of a cluster into a target.

    async with provide(options, needs, directory) as target:
        ...

`provide` sets up what faults and workloads need (`Needs`) as far as the target allows. Before the load, the
caller checks each need that it depends on with `lacks`, and reports those that are not met.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import fields, replace
from pathlib import Path
from typing import Any, Final

from gauntlet.harness.errors import counted
from gauntlet.harness.plan import PlanError
from gauntlet.harness.settings.applicability import why_target_ignores
from gauntlet.harness.settings.etcd_settings_parser import (
    MemberSettings,
    command_of,
    experimental_settings,
    parse_flags,
    read_settings,
    same_value,
    without_settings,
)
from gauntlet.harness.settings.external_limits import Terms
from gauntlet.harness.settings.instrumented_etcd_environment import NONE
from gauntlet.harness.settings.options import OPTIONS, Options
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.settings.validators import for_member
from gauntlet.harness.targets.base import Target, TargetOptions
from gauntlet.harness.targets.deadlines import start_deadline
from gauntlet.harness.targets.external.endpoints_target import EndpointsTarget
from gauntlet.harness.targets.factory import create_target
from gauntlet.harness.targets.needs import ALL_LINKS, Needs

_NO_NEEDS: Final = Needs()
_NOWHERE: Final = Path()
# An option reaches the target through the field of the same name.
_SHARED_FIELDS: Final = tuple(field.name for field in fields(TargetOptions) if field.name in OPTIONS)
_STARTED_WITHOUT: Final = "the cluster was started without that"


def provide(options: Options, needs: Needs = _NO_NEEDS, directory: Path = _NOWHERE, **manner: Any) -> Target:
    """Returns the cluster that the options describe. It is not started, and nothing is written yet.

    Given only the options, the result can be asked what such a cluster can do. `directory` is for the
    members' data and logs. `manner` has the fields of `TargetOptions` that are the caller's choice and not
    the user's, such as `say`. Raises PlanError or TargetSpecError for a wrong description.
    """
    return create_target(options.target, replace(target_options(options, needs, directory), **manner))


def target_options(options: Options, needs: Needs = _NO_NEEDS, directory: Path = _NOWHERE) -> TargetOptions:
    """Returns the options for starting the members, from the user's `options` and the required setup
    `needs`.
    """
    if TargetSpec.parse(options.target).features.behind_proxy:  # which takes its place behind a client link
        needs |= Needs(links=ALL_LINKS)
    flags = _by_member(options.flags, options.nodes)
    env = {
        member: dict(assignment.split("=", 1) for assignment in assignments)
        for member, assignments in _by_member(options.env, options.nodes).items()
    }
    values = {name: getattr(options, name) for name in _SHARED_FIELDS}
    values["flags"] = (*_needed_flags(options, needs, directory), *flags.pop("", ()))
    values["env"] = env.pop("", {})
    values["lock_delays"] = "" if options.lock_delays == NONE else options.lock_delays
    values["episodes"] = bool(options.episodes)
    return TargetOptions(
        directory,
        member_flags=flags,
        member_env=env,
        start_timeout=start_deadline(options),
        spares=needs.spares,
        short_log=needs.short_log,
        few_files=needs.few_files,
        unlinked=ALL_LINKS - needs.links,
        relayed=bool(options.application) or options.standing,
        **values,
    )


def attach(target: str, terms: Terms, **manner: Any) -> EndpointsTarget:
    """Returns a target for an external cluster, at its members' own addresses and without proxies.

    No request is sent. `terms` has the credentials and the key prefix to use. `manner` overrides fields of
    `TargetOptions`, such as the callback for messages.
    """
    members = TargetSpec.parse(target).members
    cluster = provide(Options(members, credentials=terms.credentials, prefix=terms.prefix), **manner)
    assert isinstance(cluster, EndpointsTarget)
    cluster.attach()
    return cluster


def lacks(target: Target, needs: Needs) -> str | None:
    """Returns the first requirement that the target does not meet and why, or None if it meets all.

    The text begins with "needs", to follow the name of the fault or workload.
    """
    if len(target.spare_names) < needs.spares:
        return f"needs {counted(needs.spares, 'spare member')}: {_why_no_spares(target, needs)}"
    for flag in parse_flags(needs.flags):
        if why := _why_not_set(target, flag.setting, flag.value):
            return f"needs {' '.join(flag.words)}: {why}"
    if needs.short_log and not target.options.short_log:
        return f"needs members that keep a short log: {_STARTED_WITHOUT}"
    if needs.few_files and not target.options.few_files:
        return f"needs members with a low limit of open files: {_STARTED_WITHOUT}"
    return None


def settings_of(target: Target, member: str) -> MemberSettings:
    """Returns a member's etcd settings, as far as Gauntlet sees its flags, variables and config file."""
    features, options = target.spec.features, target.options
    if not features.takes_flags:
        return read_settings()
    return read_settings(
        options.flags_of(member),
        options.env_of(member) if features.takes_env else None,
        command=command_of(target.spec),
        directory=options.directory if features.local_processes else None,
        merged=True,
    )


def can_replace(running: Target, wanted: Target) -> bool:
    """Returns whether the running cluster can be reused for the wanted one: it was started with the same
    options, or differs only in keeping a shorter Raft log.
    """
    if running.name != wanted.name or (wanted.options.short_log and not running.options.short_log):
        return False
    ignored = {name: getattr(wanted.options, name) for name in ("directory", "seed", "short_log", "say")}
    return replace(running.options, **ignored) == wanted.options


def _by_member(settings: Sequence[str], nodes: int) -> dict[str, tuple[str, ...]]:
    """Groups flags or variables by their member. Those for all members are under the empty name."""
    found: dict[str, tuple[str, ...]] = {}
    for setting in settings:
        member, rest = for_member(setting)
        if member not in (None, *(f"m{number + 1}" for number in range(nodes))):
            raise PlanError(f"{setting}: there is no member {member} among {nodes}")
        found[member or ""] = (*found.get(member or "", ()), rest)
    return found


def _needed_flags(options: Options, needs: Needs, directory: Path) -> list[str]:
    """Returns the etcd flags that the run's faults and workloads need, without those that would clash with
    the user's own settings.

    The user's flags come later on the command line, and so win. But a needed flag would override the user's
    command or config file, and etcd refuses a flag beside its environment variable or its experimental name,
    so such flags are left out.
    """
    spec = TargetSpec.parse(options.target)
    if not spec.features.takes_flags:
        return []
    variables = dict(for_member(assignment)[1].split("=", 1) for assignment in options.env)
    given = parse_flags(for_member(flag)[1] for flag in options.flags)
    files = [word for flag in given if flag.setting == "config-file" for word in flag.words]
    taken = read_settings(files, variables, command=command_of(spec), directory=directory, merged=True).values
    for_all = [flag for flag in options.flags if not for_member(flag)[0]]
    return without_settings(needs.flags, {*taken, *experimental_settings(for_all)})


def _why_no_spares(target: Target, needs: Needs) -> str:
    if not target.spec.features.managed:
        return why_target_ignores(target.spec, "nodes")
    if target.options.spares < needs.spares:
        return _STARTED_WITHOUT
    return f"{target.spec.short} cannot start further members"


def _why_not_set(target: Target, setting: str, value: str) -> str:
    if why := why_target_ignores(target.spec, "flags"):
        return why
    for member in target.member_names:
        settings = settings_of(target, member)
        given = settings.values.get(setting)
        if given is None:
            return f"{settings.config_file} decides the settings" if settings.unreadable else _STARTED_WITHOUT
        if not (same_value(given, value) or {*value.split(",")} <= {*given.split(",")}):
            return f"{member} has the value {given}"
    return ""
