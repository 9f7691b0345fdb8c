"""The options that the plugin adds to pytest. Each is also a setting of pytest's own files.

pytest loads this module in every session, so it imports only the declarations. pytest_layers.py decides which
values count for a test.
"""

from __future__ import annotations

import re
from argparse import Action, ArgumentParser, ArgumentTypeError, Namespace
from contextlib import suppress
from functools import partial
from typing import Any, Final

import pytest
from gauntlet.harness.settings.option_declaration import OUTPUT, Option, Scope
from gauntlet.harness.settings.options import OPTIONS

# The options of a wrapped command belong in the mark that names the command.
PLAN_OPTIONS: Final = {
    name: option
    for name, option in OPTIONS.items()
    if option.usage and option.scope not in (Scope.COMMAND, Scope.RELAY)
}
_plugin_option = partial(Option, scope=Scope.RUN, heading=OUTPUT)
PYTEST_OPTIONS: Final = PLAN_OPTIONS | {
    "suite": _plugin_option(
        "",
        usage="--suite NAME",
        help="The suite that gauntlet.workloads.suites runs: smoke (the default), standard or long.",
    ),
    "out": _plugin_option(
        "",
        usage="--out DIR",
        help="Keep run directories here, not in the test's tmp_path, with a page that links them.",
    ),
    "fail_unseen": _plugin_option(
        False,
        usage="--fail-unseen",
        help="Fail a test that gets an invalid or unknown verdict and never reads it, or hides it by a "
        "rerun.",
    ),
    "strict_tests": _plugin_option(
        False,
        usage="--strict-tests",
        help="Fail a test if it gets an invalid or unknown verdict that gauntlet_expect does not declare, "
        "if a member crashes, or if an argument of its mark has no effect. `gauntlet init` turns this "
        "on.",
    ),
    "first_seed": _plugin_option(
        0,
        usage="--first-seed N",
        help="The seed of each test's first run; its further runs get N+1, N+2 and so on.",
    ),
    "override_marks": _plugin_option(
        False,
        usage="--override-marks",
        help="Options on the command line take precedence over the mark gauntlet.",
    ),
}


_ALL_VALUES: Final = "{}_all_values"  # beside an option's own attribute of `config.option`


class _StoreLast(Action):
    """Stores the last value, as argparse does, and records all values for `replaced_values`."""

    def __call__(
        self, parser: ArgumentParser, namespace: Namespace, values: Any, option_string: str | None = None
    ) -> None:
        record = _ALL_VALUES.format(self.dest)
        setattr(namespace, record, (*getattr(namespace, record, ()), values))
        setattr(namespace, self.dest, values)


def option_name(name: str) -> str:
    return f"--gauntlet-{PYTEST_OPTIONS[name].key}"


def ini_name(name: str) -> str:
    return f"gauntlet_{PYTEST_OPTIONS[name].key.replace('-', '_')}"


def pytest_help(name: str) -> str:
    """Returns the option's help, with the options that it mentions spelled for pytest."""

    def respelled(flag: re.Match[str]) -> str:
        is_ours = any(flag[0] in option.flags for option in PLAN_OPTIONS.values())
        return f"--gauntlet-{flag[1]}" if is_ours else flag[0]

    return re.sub(r"--([a-z-]+)", respelled, PYTEST_OPTIONS[name].help)


def add_options(parser: pytest.Parser) -> None:
    group = parser.getgroup("gauntlet", "clusters under faults")
    for name, option in PYTEST_OPTIONS.items():
        add = partial(group.addoption, option_name(name), help=pytest_help(name).replace("%", "%%"))
        add_ini = partial(parser.addini, ini_name(name), f"default of {option_name(name)}")
        if option.is_switch:
            add(action="store_true", default=None)
            add_ini(type="bool")
            continue
        if isinstance(option.default, int | float):
            add(metavar=option.metavar, action=_StoreLast, type=partial(_number, option))
        elif option.is_repeated and not option.commas:
            add(metavar=option.metavar, action="append")
        else:  # lists with commas too, so that the command line can replace what `addopts` says
            add(metavar=option.metavar, action=_StoreLast)
        add_ini()


def _number(option: Option, text: str) -> Any:
    try:
        return option.parse([text])
    except ValueError as error:
        raise ArgumentTypeError(str(error)) from error


def typed_value(config: pytest.Config, name: str) -> Any:
    """Returns the value of this Gauntlet option on pytest's command line, or None if it is not given."""
    return config.getoption(ini_name(name), None)


def replaced_values(config: pytest.Config, name: str) -> list[Any]:
    """Returns the values on the command line that a later value of the same option has replaced."""
    values = config.getoption(_ALL_VALUES.format(ini_name(name)), ())
    return [value for value in dict.fromkeys(values) if value != values[-1]]


def ini_value(config: pytest.Config, name: str) -> Any:
    """Returns this option's value in pytest's configuration file, or None. A list in TOML stays a list."""
    if not hasattr(config.option, ini_name(name)):  # the conformance cases also run without the plugin
        return None
    try:
        return config.getini(ini_name(name)) or None
    except TypeError, pytest.UsageError:
        # pytest 9 refuses a number or a list in its native TOML, where a setting is declared as text.
        from gauntlet.harness.settings.project import pytest_settings

        if PYTEST_OPTIONS[name].is_switch or config.inipath is None:
            raise
        value = pytest_settings(config.inipath).get(ini_name(name))
        return value if isinstance(value, list) else str(value)


def setting(config: pytest.Config, name: str) -> Any:
    """Returns a plugin option's value from pytest's command line, else its configuration file, else None."""
    given = typed_value(config, name)
    return ini_value(config, name) if given is None else given


def expected_verdicts(item: pytest.Item) -> tuple[str, ...]:
    """Returns the verdicts that the test's closest mark gauntlet_expect declares."""
    mark = item.get_closest_marker("gauntlet_expect")
    return tuple(mark.args) if mark else ()


def may_name_a_store(config: pytest.Config) -> bool:
    """Returns whether a pyproject.toml around this pytest session mentions `tool.gauntlet`.

    This is a cheap test for a configured store, which imports no more of Gauntlet.
    """
    for folder in (config.invocation_params.dir, config.rootpath, *config.rootpath.parents):
        with suppress(OSError):
            if b"tool.gauntlet" in (folder / "pyproject.toml").read_bytes():
                return True
    return False
