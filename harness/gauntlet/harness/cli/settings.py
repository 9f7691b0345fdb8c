"""Gives commands the settings of [tool.gauntlet], and keeps a list of those that they pass over."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable
from typing import Any, Final, TypeVar

import click
from click.core import ParameterSource
from gauntlet.harness.cli.help import option
from gauntlet.harness.cli.terminal.layout import folded, say, width_of
from gauntlet.harness.cli.values import Duration, joined
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.plan import DEFAULT, OF_A_COMMAND, OF_THE_RELAY, Plan, option_of
from gauntlet.harness.settings.config import Config, command_from, path_from, read_config
from gauntlet.harness.settings.project import (
    FAIL_UNSEEN,
    ONLY_RUNS,
    PROFILE,
    STORE,
    USE_STORE,
    check_table,
    other_pytest_targets,
    passed_over,
    profile_of,
    store_of,
    target_from,
)
from gauntlet.harness.settings.terms import withheld

F = TypeVar("F", bound=Callable[..., Any])
Callback = Callable[[click.Context, click.Parameter, bool], None]

_CONFIG: Final = "gauntlet.config"  # keys of a context's `meta`
_NOTES: Final = "gauntlet.passed_over"
_NUMERIC_TEXT: Final = ("bugs-of", "ui-listen")
# A typed option, and the settings that it replaces although each plan could have both.
_REPLACES: Final = {
    "faults": ("phases",),
    "phases": ("faults",),
    "until": ("epoch",),
    "only": ("epoch",),
    "application": ("epoch",),
    "epoch": ("until", "only"),
}


def _key(param: click.Parameter) -> str:
    return param.opts[-1].removeprefix("--")


def _read_store(context: click.Context, _param: click.Parameter, ignored: bool) -> None:
    """`store` becomes the default of --target."""
    if ignored or context.resilient_parsing:
        return
    config = context.meta[_CONFIG] = check_table(read_config())
    context.default_map = {}
    if (store := store_of(config)) is not None:
        target = next(param for param in context.command.params if _key(param) == "target")
        context.default_map[str(target.name)] = [store] if target.multiple else store
    if profile := profile_of(config):
        context.default_map[PROFILE] = profile


def read_all(command: Callable[[], click.Command]) -> Callback:
    """The callback that makes every setting a default. They are named after the options of `command`."""

    def read(context: click.Context, param: click.Parameter, ignored: bool) -> None:
        _read_store(context, param, ignored)
        if (config := context.meta.get(_CONFIG)) and context.default_map is not None:
            options = {_key(each): each for each in command().params if each.expose_value}
            for key in config.values.keys() & options.keys():
                context.default_map[str(options[key].name)] = _value(config, key, options[key])

    return read


def _value(config: Config, key: str, param: click.Parameter) -> Any:
    """As the option takes it. Text does for anything, as on the command line. ConfigError."""
    if isinstance(param.type, click.types.BoolParamType):
        return config.get(key, bool, str)
    if isinstance(param.type, click.types.IntParamType):
        return config.get(key, int, str)
    if isinstance(param.type, click.types.FloatParamType | Duration):
        return config.get(key, float, int, str)
    listed = param.multiple or key in ("target", "lock-delays")
    value = config.get(key, str, *[list] * listed, *(int, float) * (key in _NUMERIC_TEXT))
    values = list(map(str, value if isinstance(value, list) else [value]))
    if param.callback is joined or not param.multiple:
        values = [",".join(values)]
    values = [_located(config, key, each) for each in values]
    return values if param.multiple else values[0]


def _located(config: Config, key: str, value: str) -> str:
    """With its paths as seen from the working directory."""
    folder = config.folder
    if key == "target":
        return target_from(folder, value)
    if key == PROFILE:
        return profile_of(config) or value
    if key in ("plan", "credentials", "out"):
        return path_from(folder, value, exists=key != "out")
    if key in ("flag", "env", "ready"):
        return command_from(folder, value, quoted=key == "ready")
    if key in ("workload", "faults", "check") and ":" in value and str(folder) not in sys.path:
        sys.path.append(str(folder))  # for module:Class
    return value


def no_config(callback: Callback = _read_store, what: str = f"`{STORE}` in") -> Callable[[F], F]:
    return option(
        "--no-config",
        is_flag=True,
        callback=callback,
        is_eager=True,
        expose_value=False,
        help=f"Ignore {what} [tool.gauntlet] of pyproject.toml.",
    )


def is_typed(name: str) -> bool:
    return click.get_current_context().get_parameter_source(name) is ParameterSource.COMMANDLINE


def is_from_file(name: str) -> bool:
    return click.get_current_context().get_parameter_source(name) is ParameterSource.DEFAULT_MAP


def config() -> Config:
    """That of the current command; empty with --no-config."""
    found: Config = click.get_current_context().meta.get(_CONFIG, Config())
    return found


def notes() -> list[str]:
    """What the current command has passed over, a sentence each."""
    found: list[str] = click.get_current_context().meta.setdefault(_NOTES, [])
    return found


def print_notes() -> None:
    for note in notes():
        print(folded(note, width_of(sys.stdout), indent="    "))


def pass_over(keys: Iterable[str], why: str) -> None:
    notes().extend(passed_over(config().path, keys, why))


def note_unread(target: str, typed: bool) -> None:
    """For a command that takes only `store` from the table. typed: whether --target was."""
    params = {_key(param): param for param in click.get_current_context().command.params}
    unread = [
        key
        for key in config().values
        if key not in (STORE, PROFILE, FAIL_UNSEEN, "target")
        and not (key in params and is_typed(str(params[key].name)))
    ]
    pass_over(unread, ONLY_RUNS)
    note_other_targets(target, typed)


def note_other_targets(target: str, typed: bool) -> None:
    """Of settings that name another store than the one that is tested, unless the command line chose it."""
    table = config()
    if typed or _CONFIG not in click.get_current_context().meta:
        return
    if (named := table.values.get("target")) and target_from(table.folder, _text(named)) != target:
        pass_over(["target"], USE_STORE)
    if store_of(table) not in (None, target):
        pass_over([STORE], "`target` comes first" if named else "a hunt goes on with its own target")
    notes().extend(other_pytest_targets(target))


def _text(value: object) -> str:
    return ",".join(map(str, value)) if isinstance(value, list) else str(value)


def without_others_permissions(values: dict[str, Any]) -> dict[str, Any]:
    """Returns the fields of a plan without the permissions that the file gives for another target."""
    own_target = (click.get_current_context().default_map or {}).get("target")
    from_file = {name: value for name, value in values.items() if is_from_file(name)}
    names = withheld(from_file, own_target, values["target"])
    keys = [option_of(name).removeprefix("--") for name in names]
    for key in keys:
        say(f"{key} in {config().path} does not carry over to another --target")
    pass_over(keys, "it is for the file's own target")
    return values | {name: getattr(DEFAULT, name) for name in names}


def without_excluded(values: dict[str, Any]) -> dict[str, Any]:
    """The fields of a plan without those settings of the file that cannot go with the command line. What is
    wrong with the file itself, or with the command line, stays for the plan to report."""
    from_file = [name for name in values if is_from_file(name) and name != "target"]
    typed = [name for name in values if is_typed(name)] + ["application"] * bool(values.get("application"))
    if is_typed("mutant") and is_from_file("target") and not _fits({"target", "mutant"}, values):
        pass_over(["target" if "target" in config().values else STORE], "--mutant is for Gauntlet's own node")
        values = {name: value for name, value in values.items() if name != "target"}
    replaced = {name for each in typed for name in _REPLACES.get(each, ())} & {*from_file}
    if from_file and typed and not _fits(values.keys() - replaced, values):
        others = values.keys() - from_file
        as_filed = values | {
            "target": (click.get_current_context().default_map or {}).get("target", "reference")
        }
        if _fits(others, values) and _fits({*from_file, "target"} - {*OF_A_COMMAND, *OF_THE_RELAY}, as_filed):
            replaced |= {name for name in from_file if not _fits({*others, name}, values)}
    keys = (option_of(name).removeprefix("--") for name in from_file if name in replaced)
    pass_over(keys, "the command line excludes that")
    if "phases" in values.keys() - replaced and values["phases"] and "faults" in {*from_file} - replaced:
        pass_over(["faults"], "`plan` says what the faults are")
    return {name: value for name, value in values.items() if name not in replaced}


def _fits(names: Iterable[str], values: dict[str, Any]) -> bool:
    from gauntlet.harness.engine.prepare import check_options

    try:
        check_options(Plan(**{name: values[name] for name in names if name in values}))
    except HarnessError:
        return False
    return True
