"""Collects and resolves the settings for a pytest test, a campaign of seeds, or the conformance cases.

For a test the sources are the project's table, pytest's settings, the command line and the marks, in rising
precedence. --gauntlet-override-marks puts the command line last.
"""

from __future__ import annotations

import os
import shlex
from argparse import ArgumentParser
from collections.abc import Mapping, Sequence
from dataclasses import fields, replace
from pathlib import Path
from typing import Any, Final

import pytest
from gauntlet.harness.settings.external_limits import Terms
from gauntlet.harness.settings.option_declaration import ONLY_THE_LAST, Option, Paths, Scope, as_given
from gauntlet.harness.settings.options import OPTIONS, names_in
from gauntlet.harness.settings.project import (
    FAIL_UNSEEN,
    STRICT_TESTS,
    USE_STORE,
    check_table,
    is_on,
    parse_in_file,
    project_layers,
    pytest_files,
    pytest_settings,
    store_of,
    target_from,
    target_variable,
    unread_pytest_target,
    unread_pytest_targets,
)
from gauntlet.harness.settings.pyproject_table import Config, ConfigError, read_config, shown
from gauntlet.harness.settings.pytest_options import (
    PLAN_OPTIONS,
    PYTEST_OPTIONS,
    ini_name,
    ini_value,
    option_name,
    replaced_values,
    setting,
    typed_value,
)
from gauntlet.harness.settings.resolve import Resolved, Setting, Source, from_code, resolve

Node = pytest.Item | pytest.Collector

OF_THE_RUNS_MARK: Final = "of the mark gauntlet"  # as a campaign calls it, which has a mark of its own
_OF_A_MARK: Final = "of a mark"
_FOR_CONFORMANCE: Final = (
    *names_in(Scope.STORE),
    *(term.name for term in fields(Terms)),
    "toxiproxy",
    "serve_timeout",
    "seed",
)


def for_test(config: pytest.Config, item: Node | None = None) -> Resolved:
    """Returns the settings of a test or a module. Without an item, those of a test that has no mark."""
    default_target = typed_value(config, "target") or _own_target(config)
    layers = [*project_layers(project_table(config)), _ini_layer(config, default_target), target_variable()]
    typed = _typed_layer(config, default_target)
    if item is None:
        return resolve([*layers, typed])
    layers.append(_unread_files(item))
    marks = _marks(item)
    if not setting(config, "override_marks"):
        return resolve([*layers, typed, *_mark_layers(marks, None)])
    # A mark's permission was meant for the target that the test would have had without the command line.
    intended = _own_target(config) or OPTIONS["target"].default
    for mark in marks:
        intended = mark.get("target", intended)
    return resolve([*layers, *_mark_layers(marks, intended), typed])


def for_campaign(item: pytest.Item, values: Mapping[str, Any]) -> Resolved:
    """Returns the settings of a test that searches through many seeds (a campaign).

    `values` are the arguments of its mark gauntlet_seeds.
    """
    config = item.config
    for_runs = [*_ini_layer(config, None), *_typed_layer(config, None)]
    for mark in _marks(item):
        for_runs += from_code(mark, OF_THE_RUNS_MARK)
    unread = [replace(given, unread="that does not apply to gauntlet_campaign") for given in for_runs]
    unread += [*target_variable(), *_unread_files(item)]
    resolved = resolve([*project_layers(project_table(config)), unread, from_code(values, _OF_A_MARK)])
    resolved.drop(["seed"], "a campaign takes its seeds from `first` and `count`")
    resolved.drop(["keep_data"], "a campaign keeps no runs")
    return resolved


def for_conformance(config: pytest.Config) -> Resolved:
    """Returns the settings with which pytest runs the conformance cases.

    Their target is the first that is set of --gauntlet-target, the variable GAUNTLET_TARGET and `store` in
    [tool.gauntlet], or else Gauntlet's own etcd-compatible node.
    """
    variable = target_variable(reads_it=True)
    default_target = typed_value(config, "target") or (variable[0].value if variable else _own_target(config))
    ini = _ini_layer(config, default_target)
    resolved = resolve(
        [
            *project_layers(check_table(read_config(config.invocation_params.dir))),
            unread_pytest_targets(read=config.inipath if ini else None),
            [replace(given, unread=USE_STORE) if given.name == "target" else given for given in ini],
            variable,
            _typed_layer(config, default_target),
        ]
    )
    resolved.keep_only(_FOR_CONFORMANCE, "that does not apply to the conformance cases")
    return resolved


def _marks(item: Node) -> list[Mapping[str, Any]]:
    """Returns the arguments of the test's marks, the closest last."""
    return [mark.kwargs for mark in item.iter_markers("gauntlet")][::-1]


def _mark_layers(marks: Sequence[Mapping[str, Any]], target: str | None) -> list[list[Setting]]:
    """Returns one layer of settings for each of a test's marks.

    A permission, such as `disposable`, applies to the target of its mark, or else to that of an enclosing
    mark, or else to `target`.
    """
    layers = []
    for mark in marks:
        target = mark.get("target", target)
        layers.append(from_code(mark, _OF_A_MARK, target))
    return layers


def _ini_layer(config: pytest.Config, default_target: str | None) -> list[Setting]:
    folder = config.inipath.parent if config.inipath else Path.cwd()
    place = f"in {shown(config.inipath)}" if config.inipath else ""
    layer = []
    for name, option in PLAN_OPTIONS.items():
        if (given := ini_value(config, name)) is None:
            continue
        try:
            value = parse_in_file(option, _texts(option, given), folder)
        except ValueError as error:
            if typed_value(config, name) is not None:
                continue
            raise ConfigError(f"{ini_name(name)} {error}") from None
        if option.paths in (Paths.FILE, Paths.NAME_OR_FILE) and os.path.isfile(value):
            value = os.path.abspath(value)  # a test may change the working directory before it runs
        targets = _given_for(config, name, default_target, by_option=False)
        layer.append(Setting(name, value, Source.PYTEST_FILE, ini_name(name), place, targets))
    return layer


def _typed_layer(config: pytest.Config, default_target: str | None) -> list[Setting]:
    layer = []
    for name, option in PLAN_OPTIONS.items():
        given = typed_value(config, name)
        if given is None or (given == "" and option.scope is Scope.STORE):  # as from an unset shell variable
            continue
        targets = _given_for(config, name, default_target, by_option=True)
        value = option.parse(_texts(option, given))
        layer.append(Setting(name, value, Source.COMMAND_LINE, option_name(name), given_for=targets))
    for name in PYTEST_OPTIONS:
        for value in replaced_values(config, name):
            key = as_given(option_name(name), f"{value:g}" if isinstance(value, float) else str(value))
            layer.append(Setting(name, value, Source.COMMAND_LINE, key, unread=ONLY_THE_LAST))
    if typed_value(config, "seed") is not None and (first := typed_value(config, "first_seed")) is not None:
        why = f"{option_name('seed')} is the seed of every run"
        layer.append(Setting("first_seed", first, Source.COMMAND_LINE, option_name("first_seed"), unread=why))
    return layer


def _texts(option: Option, given: object) -> list[str]:
    """Splits the value given for an option into a list of strings to parse.

    A list gives its items. The text of a repeatable option has one item on each line, or is split at any
    whitespace if the option takes comma-separated lists.
    """
    if isinstance(given, list):
        return [str(item) for item in given]
    if not option.is_repeated:
        return [str(given)]
    if option.commas:
        return str(given).split()
    return [line.strip() for line in str(given).splitlines() if line.strip()]


def _unread_files(item: Node) -> list[Setting]:
    """Returns Gauntlet's settings from configuration files near a test that pytest did not read, each marked
    with the reason, so that the user can be told that they have no effect.
    """
    config = item.config
    test_file = Path(os.path.relpath(file_of(item), config.rootpath))
    layer = unread_pytest_targets(config.rootpath, config.inipath)
    nearest = read_config((config.rootpath / test_file).resolve().parent)
    if nearest.path and nearest.path != project_table(config).path:
        for given in project_layers(nearest)[0]:
            layer.append(replace(given, unread="it is below pytest's root directory"))
    folders = [config.rootpath / folder for folder in test_file.parents if ".." not in folder.parts]
    for path, values in pytest_files(folders):
        for key, value in values.items():
            if path == config.inipath or key == ini_name("out") or config.getoption(key, None) is not None:
                continue
            if key == ini_name("target"):
                layer.append(unread_pytest_target(path, str(value)))
            else:
                why = "pytest did not read that file"
                layer.append(Setting(key, value, Source.PYTEST_FILE, key, f"in {shown(path)}", unread=why))
    return layer


def _own_target(config: pytest.Config) -> str | None:
    """Returns the target to test from pytest's settings, or else from `store` in [tool.gauntlet], or None."""
    if target := ini_value(config, "target"):
        folder = config.inipath.parent if config.inipath else Path.cwd()
        return target_from(folder, ",".join(_texts(OPTIONS["target"], target)))
    return store_of(project_table(config))


def _given_for(
    config: pytest.Config, name: str, default_target: str | None, by_option: bool
) -> tuple[str, ...]:
    """Returns the targets for which the user gave the option `name`, so that it is not applied to others.

    This concerns only options that allow more on an external cluster, such as `disposable`; others get an
    empty tuple. One given without a target applies to `default_target`. `by_option` is true for a
    command-line flag, and false for one of pytest's ini settings.
    """
    if OPTIONS[name].scope is not Scope.PERMISSION:
        return ()
    target = _target_beside(config, name, by_option) or default_target
    return (target,) if target else ()


def _target_beside(config: pytest.Config, name: str, by_option: bool) -> str | None:
    """Returns the target that the user named in the same source as the option `name`, or None.

    An option such as `disposable` must apply only to that target. `by_option` is true if it is a command-line
    flag, and false if it is one of pytest's ini settings.

    pytest joins the file's `addopts`, PYTEST_ADDOPTS, the arguments and any @FILE among them into one command
    line, and lets `-o` replace single settings of the file. So the target that it ends up with may be from
    another source.
    """
    typed = list(map(str, config.invocation_params.args))
    addopts = expanded(config, config.getini("addopts"))

    def turned_on_in(arguments: Sequence[str]) -> bool:
        if by_option:
            return any(argument.partition("=")[0] == option_name(name) for argument in arguments)
        return any(f"{ini_name(name)}=" in argument for argument in arguments)

    without_a_target = None if by_option else _own_target(config)
    if turned_on_in(typed):
        return without_a_target
    for place in (
        [argument for argument in typed if argument.startswith("@")],
        shlex.split(os.environ.get("PYTEST_ADDOPTS", "")),
    ):
        if turned_on_in(arguments := expanded(config, place)):
            return _target_among(config, arguments) or without_a_target
    if turned_on_in(addopts):
        return _target_among(config, addopts) or _target_of_the_file(config) or without_a_target
    if by_option:
        return None
    return _target_of_the_file(config) or _target_among(config, addopts) or without_a_target


def expanded(config: pytest.Config, arguments: Sequence[str]) -> list[str]:
    """Returns pytest's arguments with each `@FILE` replaced by the lines of that file."""
    words = []
    for argument in arguments:
        if argument.startswith("@") and (file := config.invocation_params.dir / argument[1:]).is_file():
            words += expanded(config, os.fsdecode(file.read_bytes()).splitlines())
        else:
            words.append(argument)
    return words


def _target_among(config: pytest.Config, arguments: Sequence[str]) -> str | None:
    """Returns the target of --gauntlet-target, or else of `-o gauntlet_target=`."""
    parser = ArgumentParser(add_help=False, allow_abbrev=False)
    parser.add_argument(option_name("target"), dest="target")
    parser.add_argument("-o", "--override-ini", dest="settings", action="append", default=[])
    given = parser.parse_known_args(arguments)[0]
    settings = dict(text.partition("=")[::2] for text in given.settings)
    if not given.target and (target := settings.get("gauntlet_target")):
        return target_from(config.rootpath, target)
    return str(given.target) if given.target else None


def _target_of_the_file(config: pytest.Config) -> str | None:
    """Returns the target to test from pytest's configuration file, ignoring any `-o` override, or else from
    `store` in [tool.gauntlet].
    """
    if config.inipath and (target := pytest_settings(config.inipath).get("gauntlet_target")):
        return target_from(config.inipath.parent, str(target))
    return store_of(project_table(config))


def file_of(node: Node) -> Path:
    """Returns the file of a test or a module. Before version 7, pytest had only `fspath`."""
    return Path(getattr(node, "path", None) or str(node.fspath))


def out_folder(config: pytest.Config) -> Path | None:
    """Returns the folder that keeps the runs of all tests, if there is one."""
    given: str | None = setting(config, "out")
    return None if given is None else Path(config.rootpath, given)


def is_strict(config: pytest.Config) -> bool:
    return bool(setting(config, "strict_tests")) or is_on(project_table(config), STRICT_TESTS)


def fails_unseen(config: pytest.Config) -> bool:
    by_option = bool(setting(config, "fail_unseen"))
    return by_option or is_strict(config) or is_on(project_table(config), FAIL_UNSEEN)


def project_table(config: pytest.Config) -> Config:
    """Returns the table [tool.gauntlet], searched upwards from pytest's root, or else from where it started.

    Raises HarnessError if the table is unreadable or invalid.
    """
    found = read_config(config.rootpath)
    return check_table(found if found.path else read_config(config.invocation_params.dir))
