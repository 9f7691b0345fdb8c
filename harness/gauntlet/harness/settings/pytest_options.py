"""The settings of the pytest plugin, and which of them count for a test.

The mark takes every field of a plan (plan.py). What it says counts, then the command line (--gauntlet-target
and the others of `OPTIONS`), then the ini options of the same names, then the project's `store` (project.py).
--gauntlet-override-marks puts the command line first. The summary names every setting that did not apply.

A permission (settings/terms.py) is the exception: it holds only for the target that was named beside it.
"""

from __future__ import annotations

import os
import shlex
from argparse import ArgumentParser, ArgumentTypeError
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from gauntlet.harness.settings.config import Config


def _duration(text: str) -> float:
    from gauntlet.harness.settings.config import seconds

    try:
        return seconds(text)
    except ValueError as error:
        raise ArgumentTypeError(str(error)) from error


OPTIONS = {
    "target": (
        "TARGET",
        "reference, simulated, [simulated:]etcd:VERSION, etcd:/path/to/etcd or endpoints:HOST:PORT,...",
    ),
    "workload": ("NAME", "what clients do in tests that do not say it; mixed when not given"),
    "faults": ("NAMES", "faults, or groups of them, in tests that do not say it; all when not given"),
    "nodes": ("N", "members of the cluster in tests that do not say it; 3 when not given"),
    "duration": ("TIME", "of the load, such as 90s or 2m, in tests that do not say it; 10s when not given"),
    "rate": ("N", "steps a second at most in tests that do not say it; less suits a small or busy machine"),
    "suite": ("NAME", "of gauntlet.workloads.suites: smoke (2 minutes, the default), standard (20) or long"),
    "seed": ("N", "seed of every run; random by default"),
    "toxiproxy": ("SERVER", "auto, real, embedded or http://HOST:PORT"),
    "prefix": ("PREFIX", "of all keys that are used on an endpoints: cluster; /gauntlet when not given"),
    "write_budget": ("MIB", "that one run may write to an endpoints: cluster; 64 when not given"),
    "known": ("CODES", "of findings that the store is known to have, with commas; they do not count"),
    "profile": ("NAME", "how the store differs from etcd: kubernetes, or a file of differences"),
    "bugs_of": ("VERSION", "apply this etcd's known bugs to a store that is not identified as etcd"),
    "out": ("DIR", "keep run directories here, not in the test's tmp_path, with a page that links them"),
}
NUMBERS: dict[str, Callable[[str], Any]] = {
    "nodes": int,
    "duration": _duration,
    "rate": float,
    "seed": int,
    "write_budget": float,
}
_KINDS: dict[object, str] = {int: "a whole number", float: "a number", _duration: "a time"}
SWITCHES = {
    "disposable": "the endpoints: cluster may be changed at will, and its data destroyed",
    "allow_missing_faults": "leave out named faults that cannot be injected",
    "allow_used_prefix": "use the prefix even if it is another client's lock, or an API server's",
    "fail_unseen": "fail a test that never reads a verdict that is not valid, or whose rerun replaces one",
    "override_marks": "options on the command line take precedence over the mark gauntlet",
}


def option_name(name: str) -> str:
    return f"--gauntlet-{name.replace('_', '-')}"


def over(below: dict[str, Any], above: Mapping[str, Any]) -> dict[str, Any]:
    """`faults` and `phases` exclude each other, so either replaces both."""
    either = {"faults", "phases"}
    return {name: value for name, value in below.items() if name not in either or not either & {*above}} | {
        **above
    }


def passed_over_by(
    request: pytest.FixtureRequest, target: str | None, named: bool = False, ini_counts: bool = True
) -> list[str]:
    """The project's settings that do not apply to a test of this target. named: by the test or its caller."""
    from gauntlet.harness.settings import project
    from gauntlet.harness.settings.config import read_config

    config, table, target = request.config, project_table(request.config), target or "reference"
    notes, read = [], (project.STORE, project.PROFILE, project.FAIL_UNSEEN, "target")
    if not named and "target" in table.values and table.values["target"] != target:
        notes += project.passed_over(table.path, ["target"], project.USE_STORE)
    if not named and project.store_of(table) not in (None, target):
        notes += project.passed_over(table.path, [project.STORE], "gauntlet_target comes first")
    notes += project.passed_over(
        table.path, (key for key in table.values if key not in read), project.ONLY_RUNS
    )
    if not named:
        notes += project.other_pytest_targets(target, config.rootpath, config.inipath if ini_counts else None)
    nearest = read_config((config.rootpath / request.node.location[0]).resolve().parent)
    if not named and nearest.path != table.path and project.store_of(nearest) not in (None, target):
        notes += project.passed_over(nearest.path, [project.STORE], "it is below pytest's root directory")
    below_root = (each for each in Path(request.node.location[0]).parents if ".." not in each.parts)
    for path, settings in project.pytest_files(config.rootpath / each for each in below_root):
        names = [name for name in settings if name != "gauntlet_out" and config.getoption(name, None) is None]
        for name in names if path != config.inipath else ():
            why = project.USE_STORE if name == "gauntlet_target" else "pytest did not read that file"
            notes += project.passed_over(path, [name], why)
    return list(dict.fromkeys(notes))


def merged(config: pytest.Config, marks: Sequence[Mapping[str, Any]]) -> tuple[dict[str, Any], list[str]]:
    """The values for a test with these marks, and a sentence for each setting that does not apply to it.
    The closest mark comes last."""
    from gauntlet.harness.settings.terms import withheld

    overrides = setting(config, "override_marks")
    typed_target, own_target = config.getoption("gauntlet_target"), _own_target(config)
    marked_targets = [mark["target"] for mark in marks if "target" in mark]
    if overrides:
        of_the_marks = marked_targets[-1] if marked_targets else own_target or "reference"
        target = typed_target or of_the_marks
    else:
        target = marked_targets[-1] if marked_targets else typed_target or own_target or "reference"
        of_the_marks = target

    defaults, ignored = _configured_for(config, target, typed_target or own_target)
    typed = _typed(config, defaults)
    marked: dict[str, Any] = {}
    dropped: list[str] = []
    for mark in marks:
        names = withheld(mark, mark.get("target", marked.get("target", of_the_marks)), target)
        marked = over(marked, {name: value for name, value in mark.items() if name not in names})
        dropped += names
    given = over(defaults, marked)
    if overrides:
        given = over(given, typed)
    ignored += [_not_carried_over(f"{name} of a mark", target) for name in dropped if not given.get(name)]
    ignored += [
        f"a mark overrides {option_name(name)}; --gauntlet-override-marks reverses that"
        for name, value in typed.items()
        if given.get(name) != value
    ]
    return given, ignored


def for_conformance(config: pytest.Config) -> tuple[dict[str, Any], list[str]]:
    """The values for the conformance cases, and a sentence for each setting that does not apply to them.
    Their target is --gauntlet-target, the variable GAUNTLET_TARGET, the project's `store` or the node."""
    from gauntlet.harness.settings import project
    from gauntlet.harness.settings.config import read_config

    named = config.getoption("gauntlet_target", None) or os.environ.get("GAUNTLET_TARGET")
    table = project.check_table(read_config(config.invocation_params.dir))
    target, notes = named or project.store_of(table) or "reference", []
    if not named:
        notes += project.passed_over(table.path, table.values.keys() & {"target"}, project.USE_STORE)
        notes += project.other_pytest_targets(target)
    if not hasattr(config.option, "gauntlet_target"):  # the plugin is turned off
        return {"target": target}, notes
    given, ignored = _configured_for(config, target, named or _own_target(config))
    return given | {"target": target}, notes + ignored


def command_line(config: pytest.Config) -> dict[str, Any]:
    return _typed(config, configured(config))


def _typed(config: pytest.Config, given: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in given.items() if config.getoption(f"gauntlet_{name}") is not None}


def configured(config: pytest.Config) -> dict[str, Any]:
    """What the command line and the ini options say, by the names of a plan's values."""
    return merged(config, [])[0]


def _configured_for(
    config: pytest.Config, target: str, default_target: str | None
) -> tuple[dict[str, Any], list[str]]:
    """Returns the settings without the permissions that are not for `target`, and a sentence for each of
    those. A permission without a target beside it is for `default_target`."""
    from gauntlet.harness.settings.terms import PERMISSIONS, withheld

    given, ignored = _all_settings(config), []
    for name in PERMISSIONS:
        if name in given and withheld({name: True}, _target_beside(config, name) or default_target, target):
            del given[name]
            source = option_name(name) if config.getoption(f"gauntlet_{name}") else f"gauntlet_{name}"
            ignored.append(_not_carried_over(source, target))
    return given, ignored


def _not_carried_over(permission: str, target: str) -> str:
    from gauntlet.harness.text.redaction import redact

    return f"{permission} does not carry over to another target, {redact(target)}"


def _target_beside(config: pytest.Config, name: str) -> str | None:
    """Returns the target that is named in the place where this switch is turned on.

    pytest joins the file's `addopts`, PYTEST_ADDOPTS, the arguments and any @FILE among them into one command
    line, and lets `-o` replace single settings of the file. So the target that it ends up with may be from
    another place.
    """
    by_option = config.getoption(f"gauntlet_{name}")
    typed = list(map(str, config.invocation_params.args))
    addopts = _expanded(config, config.getini("addopts"))

    def turned_on_in(arguments: Sequence[str]) -> bool:
        if by_option:
            return option_name(name) in arguments
        return any(f"gauntlet_{name}=" in argument for argument in arguments)

    without_a_target = None if by_option else _own_target(config)
    if turned_on_in(typed):
        return without_a_target
    for place in (
        [argument for argument in typed if argument.startswith("@")],
        shlex.split(os.environ.get("PYTEST_ADDOPTS", "")),
    ):
        if turned_on_in(arguments := _expanded(config, place)):
            return _target_among(config, arguments) or without_a_target
    if turned_on_in(addopts):
        return _target_among(config, addopts) or _target_of_the_file(config) or without_a_target
    if by_option:
        return None
    return _target_of_the_file(config) or _target_among(config, addopts) or without_a_target


def _expanded(config: pytest.Config, arguments: Sequence[str]) -> list[str]:
    """Returns the arguments with the lines of each @FILE in its place."""
    expanded = []
    for argument in arguments:
        if argument.startswith("@") and (file := config.invocation_params.dir / argument[1:]).is_file():
            expanded += _expanded(config, os.fsdecode(file.read_bytes()).splitlines())
        else:
            expanded.append(argument)
    return expanded


def _target_among(config: pytest.Config, arguments: Sequence[str]) -> str | None:
    """Returns the target of --gauntlet-target, or else of `-o gauntlet_target=`."""
    from gauntlet.harness.settings.project import target_from

    parser = ArgumentParser(add_help=False, allow_abbrev=False)
    parser.add_argument(option_name("target"), dest="target")
    parser.add_argument("-o", "--override-ini", dest="settings", action="append", default=[])
    given = parser.parse_known_args(arguments)[0]
    settings = dict(text.partition("=")[::2] for text in given.settings)
    if not given.target and (target := settings.get("gauntlet_target")):
        return target_from(config.rootpath, target)
    return str(given.target) if given.target else None


def _target_of_the_file(config: pytest.Config) -> str | None:
    """Returns what `_own_target` would if no `-o` replaced it."""
    from gauntlet.harness.settings.project import pytest_settings, store_of, target_from

    if config.inipath and (target := pytest_settings(config.inipath).get("gauntlet_target")):
        return target_from(config.inipath.parent, str(target))
    return store_of(project_table(config))


def _all_settings(config: pytest.Config) -> dict[str, Any]:
    given: dict[str, Any] = {}
    for name in OPTIONS.keys() - {"suite", "out"}:
        if (value := setting(config, name)) is not None:
            try:
                given[name] = NUMBERS.get(name, str)(value)
            except (ValueError, ArgumentTypeError):
                from gauntlet.harness.settings.config import ConfigError

                raise ConfigError(f"gauntlet_{name} takes {_KINDS[NUMBERS[name]]}, not {value!r}") from None
    if target := config.getoption("gauntlet_target") or _own_target(config):
        given["target"] = target
    if profile := config.getoption("gauntlet_profile") or _own_profile(config):
        given["profile"] = profile
    if "known" in given:
        given["known"] = given["known"].replace(",", " ").split()
    switches = ("disposable", "allow_missing_faults", "allow_used_prefix")
    return given | {name: True for name in switches if setting(config, name)}


def _own_target(config: pytest.Config) -> str | None:
    """That of the ini file, or else the project's store. HarnessError."""
    from gauntlet.harness.settings.project import store_of, target_from

    if target := _ini(config, "target"):
        return target_from(config.inipath.parent, target) if config.inipath else str(target)
    return store_of(project_table(config))


def _own_profile(config: pytest.Config) -> str | None:
    """That of the ini file, or else the project's."""
    from gauntlet.harness.settings.project import profile_of

    if name := _ini(config, "profile"):
        beside = config.inipath.parent / name if config.inipath else Path(name)
        return str(beside if beside.is_file() else name)
    return profile_of(project_table(config))


def project_table(config: pytest.Config) -> Config:
    """[tool.gauntlet], from pytest's root upwards, or else from where it was started. HarnessError."""
    from gauntlet.harness.settings.config import read_config
    from gauntlet.harness.settings.project import check_table

    found = read_config(config.rootpath)
    return check_table(found if found.path else read_config(config.invocation_params.dir))


def may_name_a_store(config: pytest.Config) -> bool:
    """Without loading more of Gauntlet."""
    for folder in (config.invocation_params.dir, config.rootpath, *config.rootpath.parents):
        with suppress(OSError):
            if b"tool.gauntlet" in (folder / "pyproject.toml").read_bytes():
                return True
    return False


def _ini(config: pytest.Config, name: str) -> Any:
    """pytest 9 refuses a number or a list in its native TOML, where a setting is declared as text."""
    try:
        return config.getini(f"gauntlet_{name}")
    except (TypeError, pytest.UsageError):
        from gauntlet.harness.settings.project import pytest_settings

        if name in SWITCHES or config.inipath is None:
            raise
        value = pytest_settings(config.inipath).get(f"gauntlet_{name}")
        return ",".join(map(str, value)) if isinstance(value, list) else str(value)


def setting(config: pytest.Config, name: str) -> Any:
    given = config.getoption(f"gauntlet_{name}")
    return given if given is not None else _ini(config, name) or None
