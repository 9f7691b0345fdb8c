"""Merges the current command's options with the project's settings, and reports those that are ignored."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Final

import click
from click.core import ParameterSource
from gauntlet.harness.cli import ignored_options
from gauntlet.harness.cli.click_classes import option
from gauntlet.harness.cli.text_layout import folded, say, width_of
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.plan import Plan, for_applications
from gauntlet.harness.settings.applicability import why_superfluous, why_unused
from gauntlet.harness.settings.option_declaration import Scope
from gauntlet.harness.settings.options import OPTIONS, Options, names_in, option_of
from gauntlet.harness.settings.project import (
    ENDPOINTS_VARIABLE,
    check_table,
    has_users_endpoints,
    project_layers,
    target_variable,
    unread_pytest_targets,
)
from gauntlet.harness.settings.pyproject_table import Config, path_from, read_config
from gauntlet.harness.settings.resolve import EXCLUDED, Resolved, Setting, Source, resolve
from gauntlet.harness.settings.target_spec import TargetSpec

_LAYERS: Final = "gauntlet.layers"  # keys of a context's `meta`
_RESOLVED: Final = "gauntlet.resolved"
# A typed option, and the project's settings that it replaces although a plan could have both.
_REPLACES: Final = {
    "until": ("epoch",),
    "only": ("epoch",),
    "application": ("epoch",),
    "epoch": ("until", "only"),
}


def no_config[F: Callable[..., Any]](reads_all: bool = False) -> Callable[[F], F]:
    """Returns a decorator that makes a command read [tool.gauntlet], and adds `--no-config` to prevent that.

    The command reads only the settings of the project's store, or with `reads_all` the whole table.
    """
    return option(
        "--no-config",
        is_flag=True,
        callback=partial(_read_project, reads_all),
        is_eager=True,
        expose_value=False,
        help="Ignore [tool.gauntlet] of pyproject.toml.",
    )


def _read_project(reads_all: bool, context: click.Context, _param: click.Parameter, is_off: bool) -> None:
    if is_off or context.resilient_parsing:
        return
    config = check_table(read_config())
    context.meta[_LAYERS] = [*project_layers(config, reads_all), unread_pytest_targets()]
    if reads_all:
        context.default_map = _output_defaults(config)


def _output_defaults(config: Config) -> dict[str, Any]:
    """Returns the project's defaults for output options, such as `out` and `verbose`, by parameter name."""
    out = config.get("out", str)
    defaults = {
        "out": out and path_from(config.folder, out, exists=False),
        "ui": config.get("ui", bool, str),
        "ui_listen": config.get("ui-listen", str, int, float),
        "verbose": config.get("verbose", bool, str),
        "as_json": config.get("json", bool, str),
    }
    return {name: value for name, value in defaults.items() if value is not None}


def is_typed(name: str) -> bool:
    return click.get_current_context().get_parameter_source(name) is ParameterSource.COMMANDLINE


def typed(values: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the values that were given on the command line and are options of a run's plan."""
    return {name: value for name, value in values.items() if name in OPTIONS and is_typed(name)}


def resolve_command(given: Mapping[str, Any], other_targets: Sequence[str] = ()) -> Resolved:
    """Merges the values `given` on the command line with the project's settings.

    `other_targets` are targets that the command line names besides the main one. An option that permits more
    on an external cluster, such as --disposable, applies to the external clusters that the command line
    names, or to the project's configured store if it names none.
    """
    meta = click.get_current_context().meta
    named = (given["target"], *other_targets) if "target" in given else other_targets
    external = tuple(target for target in named if not TargetSpec.parse(target).features.managed)
    layer = []
    for name, value in given.items():
        given_for = external if OPTIONS[name].scope is Scope.PERMISSION else ()
        layer.append(Setting(name, value, Source.COMMAND_LINE, option_of(name), given_for=given_for))
    resolved = meta[_RESOLVED] = resolve([*meta.get(_LAYERS, ()), target_variable(), layer], other_targets)
    return resolved


def make_plan(values: Mapping[str, Any], resolved: Resolved) -> Plan:
    """Returns the plan of `run`, `up` or `simulate`. `values` has all of its options, including defaults."""
    if is_typed("phases") and is_typed("faults"):
        raise click.UsageError("--plan says what the faults are: leave --faults out")
    defaults = {name: value for name, value in values.items() if not is_typed(name)}
    load = {name: values[name] for name in ("application", "standing") if values.get(name)}
    # A project's settings for its application do not hinder its other runs.
    if "application" not in load:
        unusable = names_in(Scope.COMMAND) if load else names_in(Scope.COMMAND, Scope.RELAY)
        resolved.drop((name for name in unusable if not is_typed(name)), "this run has no command")
    _drop_excluded(resolved, load)
    if load:
        defaults |= for_applications(resolved.values | load)
    plan = Plan(**defaults | resolved.values | load)
    note_unused(resolved, plan)
    warn_of_cluster_settings()
    return plan


def note_unused(resolved: Resolved, *clusters: Options) -> None:
    """Records as ignored the settings that these clusters do not use, and redundant command-line options."""
    resolved.note_unused(*clusters)
    for name in resolved.names_from(Source.COMMAND_LINE):
        reasons = [why_superfluous(options, name) for options in clusters if not why_unused(options, name)]
        if reasons and all(reasons):
            resolved.passed_over.append((resolved.settings[name], reasons[0]))


def _drop_excluded(resolved: Resolved, load: Mapping[str, Any]) -> None:
    """Drops the project's settings that conflict with the command line.

    Errors within the settings themselves, or within the command line, are left for the plan to report.
    """

    def fit(names: Iterable[str], **changes: Any) -> bool:
        values = resolved.values
        return _fits({name: values[name] for name in names if name in values} | changes)

    chosen = resolved.names_from(Source.COMMAND_LINE)
    if "mutant" in chosen and "target" not in chosen and not fit(("target", "mutant")):
        resolved.drop(["target"], "--mutant is for Gauntlet's own node")
    for name in (*chosen, *load):
        resolved.drop((other for other in _REPLACES.get(name, ()) if other not in chosen), EXCLUDED)
    from_file = [name for name in resolved.names_from(Source.PROJECT) if name != "target"]
    if not from_file or fit(resolved.settings, **load):
        return
    own_target = resolve(click.get_current_context().meta[_LAYERS]).target
    without_a_command = {*from_file} - {*names_in(Scope.COMMAND, Scope.RELAY)}
    if fit(("target", *chosen), **load) and fit(without_a_command, target=own_target):
        resolved.drop((name for name in from_file if not fit(("target", *chosen, name), **load)), EXCLUDED)


def _fits(values: Mapping[str, Any]) -> bool:
    from gauntlet.harness.engine.planning.prepare import check_options

    if values.get("application") or values.get("standing"):
        values = {**for_applications(values), **values}
    try:
        check_options(Plan(**values))
    except HarnessError:
        return False
    return True


def _resolved() -> Resolved:
    resolved: Resolved = click.get_current_context().meta.setdefault(_RESOLVED, Resolved())
    return resolved


def warn_of_cluster_settings(has_saved_target: bool = False) -> None:
    """Warns of the settings that will not apply to the cluster, before the work starts.

    The warnings are repeated beside the verdict.
    """
    if has_users_endpoints() and not (has_saved_target or "target" in _resolved().settings):
        ignored_options.tell(
            ENDPOINTS_VARIABLE, "without --target, Gauntlet tests its own node, not that cluster"
        )
    for note in _resolved().notes(Scope.LIMIT, Scope.PERMISSION, Scope.STARTUP):
        say(note)


def notes() -> list[str]:
    """Returns a sentence for each option or setting that the current command has ignored."""
    return [*ignored_options.told(), *_resolved().notes()]


def print_notes() -> None:
    for note in notes():
        print(folded(note, width_of(sys.stdout), indent="    "))
