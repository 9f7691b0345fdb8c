"""Reads a project's settings from its files and environment, as the layers that resolve.py combines.

In [tool.gauntlet], `store` and `profile` apply at every entry point, and the limits apply along with the
store. A table inherits these from the tables in parent directories. Its other keys apply to `run`, `up`,
`examine` and `cleanup`.
"""

from __future__ import annotations

import configparser
import os
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import product
from pathlib import Path
from typing import Any, Final

from gauntlet.harness.settings.option_declaration import Option, Paths, Scope
from gauntlet.harness.settings.options import OPTIONS, names_in
from gauntlet.harness.settings.pyproject_table import (
    FILE,
    TABLE,
    Config,
    ConfigError,
    command_from,
    path_from,
    read_config,
    read_toml,
    shown,
)
from gauntlet.harness.settings.resolve import Setting, Source
from gauntlet.harness.settings.target_spec import Kind, TargetSpec

STORE: Final = "store"
PROFILE: Final = "profile"
FAIL_UNSEEN: Final = "fail-unseen"
STRICT_TESTS: Final = "strict-tests"
TARGET_VARIABLE: Final = "GAUNTLET_TARGET"
ENDPOINTS_VARIABLE: Final = "ETCDCTL_ENDPOINTS"
OUTPUT_KEYS: Final = ("out", "ui", "ui-listen", "verbose", "json")  # options of `run` that are in no plan
_NAMES: Final = {option.key: name for name, option in OPTIONS.items() if option.usage}
KEYS: Final = (STORE, FAIL_UNSEEN, STRICT_TESTS, *OUTPUT_KEYS, *_NAMES)
SUITE: Final = "chaos"  # the folder that `gauntlet init` writes
USE_STORE: Final = f"`{STORE}` in [tool.{TABLE}] of {FILE} names the store for every command and for pytest"
ONLY_RUNS: Final = "only run, up, examine and cleanup read that"
_PYTEST_FILES: Final = {  # in pytest's order, with the places of its settings
    "pytest.toml": ["pytest"],
    ".pytest.toml": ["pytest"],
    "pytest.ini": ["pytest"],
    ".pytest.ini": ["pytest"],
    FILE: ["tool.pytest.ini_options", "tool.pytest"],
    "tox.ini": ["pytest"],
    "setup.cfg": ["tool:pytest"],
}


def check_table(config: Config) -> Config:
    """Validates the keys of a [tool.gauntlet] table, and returns the table.

    Raises ConfigError for a key that no entry point reads, because it may be a misspelling of `store`.
    """
    config.check(KEYS)
    is_on(config, FAIL_UNSEEN)
    is_on(config, STRICT_TESTS)
    return config


def _defining(config: Config, key: str) -> Config:
    """Returns the nearest [tool.gauntlet] table that has this key, searching from `config` upwards.

    A folder with defaults of its own thus still inherits from its project.
    """
    while config.path and key not in config.values and config.folder != config.folder.parent:
        try:
            config = read_config(config.folder.parent)
        except ConfigError:  # some other project's
            break
    return config


def store_of(config: Config) -> str | None:
    """Returns the target that the project's setting `store` names, or None if it is not set.

    Raises ConfigError if the value is empty or not a string.
    """
    config = _defining(config, STORE)
    store = config.get(STORE, str)
    if store is not None and not store.strip():
        raise ConfigError(f"{config.path}: {STORE} is empty; name a target, or leave it out")
    return None if store is None else target_from(config.folder, store)


def project_layers(config: Config, reads_all: bool = False) -> list[list[Setting]]:
    """Returns the project's [tool.gauntlet] settings as two lists: those that apply to every command and to
    pytest, such as the store, and the other keys of the nearest table.

    The latter are marked as ignored unless `reads_all`. Raises ConfigError for a wrong value that is not
    ignored.
    """
    everywhere = [*_store_settings(config), *_limits(config)]
    rest = []
    for key in sorted(config.values, key=lambda key: key == "target"):  # its note stands next to the verdict
        name = _NAMES.get(key, key)
        if key in (STORE, PROFILE, FAIL_UNSEEN, STRICT_TESTS):
            continue
        if key == "target":
            rest.append(_read(config, name, unread="" if reads_all else USE_STORE))
        elif not reads_all:
            if name not in names_in(Scope.LIMIT):
                rest.append(
                    Setting(name, config.values[key], Source.PROJECT, key, _in(config.path), unread=ONLY_RUNS)
                )
        elif name in names_in(Scope.PERMISSION):
            rest.append(_read(config, name, given_for=_targets_named(config)[-1:]))
        elif name in OPTIONS:
            rest.append(_read(config, name))
    return [everywhere, rest]


def _store_settings(config: Config) -> Iterator[Setting]:
    if store := store_of(config):
        yield Setting("target", store, Source.PROJECT, STORE, _in(_defining(config, STORE).path))
    if (table := _defining(config, PROFILE)).get(PROFILE, str):
        yield _read(table, PROFILE)


def _limits(config: Config) -> Iterator[Setting]:
    """Yields the project's limits for an external cluster, such as the key prefix and the write budget.

    Limits from a table in a parent directory apply only to a cluster that the same table names.
    """
    for name in names_in(Scope.LIMIT):
        table = _defining(config, OPTIONS[name].key)
        if OPTIONS[name].key in table.values:
            targets = _targets_named(table)
            unread = "" if targets or table is config else f"that table is further up, and names no {STORE}"
            yield _read(table, name, given_for=targets, unread=unread, only_external=True)


def _targets_named(config: Config) -> tuple[str, ...]:
    """Returns the values of `store` and `target` in this [tool.gauntlet] table, omitting any that is
    unset.
    """
    targets = [store_of(config)]
    if "target" in config.values:
        targets.append(_read(config, "target").value)
    return tuple(target for target in targets if target)


def _read(config: Config, name: str, **details: Any) -> Setting:
    """Parses the option `name`, which is set in the [tool.gauntlet] table `config`, into a `Setting`.

    A string is accepted for an option of any type, as on the command line. `details` are further fields of
    the `Setting`.
    """
    option = OPTIONS[name]
    value = config.get(option.key, *_toml_types(name))
    texts = value if isinstance(value, list) else [str(value)]
    try:
        parsed = parse_in_file(option, texts, config.folder)
    except ValueError as error:
        raise ConfigError(f"{config.path}: {option.key} {error}") from None
    return Setting(name, parsed, Source.PROJECT, option.key, _in(config.path), **details)


def _toml_types(name: str) -> tuple[type, ...]:
    option = OPTIONS[name]
    if option.is_repeated or option.commas or name in ("target", "lock_delays"):
        return str, list
    if name == "bugs_of":
        return str, int, float
    if isinstance(option.default, float):
        return float, int, str
    return type(option.default), str


def parse_in_file(option: Option, texts: list[str], folder: Path) -> Any:
    """Parses an option's value from a settings file in `folder`.

    Paths in the value are made relative to the working directory.
    """
    if not option.is_repeated:
        texts = [",".join(texts)]
    return option.parse([_located(text, option.paths, folder) for text in texts])


def _located(text: str, paths: Paths, folder: Path) -> str:
    match paths:
        case Paths.TARGET:
            return target_from(folder, text)
        case Paths.FILE:
            return path_from(folder, text)
        case Paths.NAME_OR_FILE if (folder / text).is_file():
            return path_from(folder, text)
        case Paths.WORDS | Paths.COMMAND:
            return command_from(folder, text, quoted=paths is Paths.COMMAND)
        case Paths.MODULES if ":" in text:
            _import_from(folder)
    return text


def _import_from(folder: Path) -> None:
    """Appends the folder to `sys.path`, so that a `module:Class` is found beside the file that names it."""
    if str(folder) not in sys.path:
        sys.path.append(str(folder))


def _in(path: Path | None) -> str:
    return f"in {shown(path)}" if path else ""


def target_variable(reads_it: bool = False) -> list[Setting]:
    """Returns a list with the setting from the environment variable GAUNTLET_TARGET, or [] if it is not set.

    Unless `reads_it`, the setting is marked as ignored, so that the user can be told.
    """
    if not (target := os.environ.get(TARGET_VARIABLE)):
        return []
    unread = "" if reads_it else "only the conformance cases under pytest read that"
    return [Setting("target", target, Source.VARIABLE, TARGET_VARIABLE, unread=unread)]


def has_users_endpoints() -> bool:
    """Returns whether ETCDCTL_ENDPOINTS is set by the user, and not by a run that started this process."""
    return bool(os.environ.get(ENDPOINTS_VARIABLE)) and "GAUNTLET_COPY" not in os.environ


def is_on(config: Config, key: str) -> bool:
    """Returns a boolean setting from the nearest table that has it. Raises ConfigError for another type."""
    config = _defining(config, key)
    value = config.values.get(key)
    return bool(value == "true" or (value != "false" and config.get(key, bool)))


def simulated_target(text: str) -> str:
    """Returns the full --target for a command that only simulates, adding `simulated:` if it was left out.

    Raises ConfigError if the target is invalid or cannot be simulated.
    """
    spec = TargetSpec.parse(text)
    if spec.kind is Kind.ETCD and not spec.proxy:
        return f"{Kind.SIMULATED}:{text}"
    if spec.mistake or not spec.simulated:
        raise ConfigError(
            spec.mistake or f"--target {text} cannot be simulated; use simulated or simulated:etcd:VERSION"
        )
    return text


def simulated_store(store: str) -> str:
    """Returns the target that runs this store in simulated time. Raises ConfigError if there is none."""
    spec = TargetSpec.parse(store)
    if spec.proxy or spec.kind not in (Kind.REFERENCE, Kind.ETCD, Kind.SIMULATED):
        raise ConfigError(
            f"the project's {STORE}, {store}, cannot be simulated; name the target simulated for Gauntlet's"
            " own node, or simulated:etcd:VERSION"
        )
    return {Kind.REFERENCE: Kind.SIMULATED.value, Kind.ETCD: f"{Kind.SIMULATED}:{store}"}.get(
        spec.kind, store
    )


def target_from(folder: Path, target: str) -> str:
    """Returns a target from a settings file in `folder`, with paths relative to the working directory."""
    if TargetSpec.parse(target).own_class:
        _import_from(folder)
    return TargetSpec.parse(target).with_paths(
        lambda path: path_from(folder, path), lambda line: command_from(folder, line)
    )


def pytest_settings(path: Path) -> dict[str, Any]:
    """Returns the `gauntlet_*` settings in a pytest configuration file. An unreadable file has none."""
    found: dict[str, Any] = {}
    with suppress(OSError, ValueError, AttributeError, configparser.Error):
        for place in _PYTEST_FILES.get(path.name, ["pytest", *_PYTEST_FILES[FILE]]):
            if path.suffix == ".toml":
                table = read_toml(path)
                for name in place.split("."):
                    table = table.get(name, {})
            else:
                parser = configparser.ConfigParser(interpolation=None)
                parser.read(path, encoding="utf-8-sig")
                table = dict(parser[place]) if place in parser else {}
            found |= {name: value for name, value in table.items() if name.startswith("gauntlet_")}
    return found


def pytest_files(folders: Iterable[Path]) -> Iterator[tuple[Path, dict[str, Any]]]:
    """Yields each of pytest's files in these folders that has settings of Gauntlet, with those settings."""
    for folder, name in product(folders, _PYTEST_FILES):
        if os.path.isfile(f"{folder}/{name}") and (settings := pytest_settings(folder / name)):
            yield folder / name, settings


def unread_pytest_targets(folder: Path | None = None, read: Path | None = None) -> list[Setting]:
    """Finds the `gauntlet_target` settings that do not apply here, so that the user can be told.

    It searches pytest's configuration files in and above `folder`, except the file `read`, and returns each
    as a setting that is marked as ignored.
    """
    here = (folder or Path.cwd()).absolute()
    layer = []
    for path, settings in pytest_files((here, here / SUITE, *here.parents)):
        if path != read and (target := settings.get("gauntlet_target")):
            layer.append(unread_pytest_target(path, str(target)))
    return layer


def unread_pytest_target(path: Path, target: str) -> Setting:
    located = target_from(path.parent, target)
    return Setting("target", located, Source.PYTEST_FILE, "gauntlet_target", _in(path), unread=USE_STORE)
