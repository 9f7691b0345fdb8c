"""Which store a project names, for the command line and for pytest.

`store` in [tool.gauntlet] counts everywhere. `target` there counts for `run`, `up` and `cleanup`, and
`gauntlet_target` for pytest when it reads that file; each comes before `store`. An entry point that passes
over a setting says so beside its verdict.
"""

from __future__ import annotations

import configparser
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import fields
from pathlib import Path
from typing import Any, Final

from gauntlet.harness.plan import Plan, option_of
from gauntlet.harness.settings.config import (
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
from gauntlet.harness.settings.spec import Kind, TargetSpec

STORE: Final = "store"
PROFILE: Final = "profile"
FAIL_UNSEEN: Final = "fail-unseen"
_WITHOUT_AN_OPTION: Final = ("application", "standing", "default_duration")  # fields of a plan
KEYS: Final = (
    *(STORE, FAIL_UNSEEN, "out", "ui", "ui-listen", "verbose", "json"),
    *(option_of(field.name)[2:] for field in fields(Plan) if field.name not in _WITHOUT_AN_OPTION),
)
SUITE: Final = "chaos"  # the folder that `gauntlet init` writes
USE_STORE: Final = f"`{STORE}` in [tool.{TABLE}] of {FILE} names the store for every command and for pytest"
ONLY_RUNS: Final = "only run, up and cleanup read that"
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
    """ConfigError for a key that no entry point has: it may be `store`, misspelt."""
    config.check(KEYS)
    fails_unseen(config)
    return config


def _defining(config: Config, key: str) -> Config:
    """The nearest table that has this key: a folder with defaults of its own still belongs to its project."""
    while config.path and key not in config.values and config.folder != config.folder.parent:
        try:
            config = read_config(config.folder.parent)
        except ConfigError:  # some other project's
            break
    return config


def store_of(config: Config) -> str | None:
    """ConfigError for a value that is no text, or an empty one."""
    config = _defining(config, STORE)
    store = config.get(STORE, str)
    if store is not None and not store.strip():
        raise ConfigError(f"{config.path}: {STORE} is empty; name a target, or leave it out")
    return None if store is None else target_from(config.folder, store)


def profile_of(config: Config) -> str | None:
    """Like `store`, it counts everywhere. A file as seen from the working directory."""
    config = _defining(config, PROFILE)
    name = config.get(PROFILE, str)
    return path_from(config.folder, name) if name and (config.folder / name).is_file() else name


def fails_unseen(config: Config) -> bool:
    """ConfigError for a value that is no boolean."""
    config = _defining(config, FAIL_UNSEEN)
    value = config.values.get(FAIL_UNSEEN)
    return bool(value == "true" or (value != "false" and config.get(FAIL_UNSEEN, bool)))


def simulated_store(store: str) -> str:
    """The target that runs this store in simulated time. ConfigError if there is none."""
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
    """A target that a file in this folder names, as seen from the working directory."""
    return TargetSpec.parse(target).with_paths(
        lambda path: path_from(folder, path), lambda line: command_from(folder, line)
    )


def passed_over(path: Path | None, names: Iterable[str], why: str) -> list[str]:
    """The sentence that says so, if there are any."""
    listed = ", ".join(names)
    return [f"passed over {listed} in {shown(path)}: {why}"] if path and listed else []


def pytest_settings(path: Path) -> dict[str, Any]:
    """Gauntlet's among the settings of pytest in a file. None of one that pytest could not read either."""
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
    """Those that have settings of Gauntlet, with these."""
    for path in (folder / name for folder in folders for name in _PYTEST_FILES):
        if path.is_file() and (settings := pytest_settings(path)):
            yield path, settings


def other_pytest_targets(target: str, folder: Path | None = None, read: Path | None = None) -> list[str]:
    """What an entry point says that tests `target`, if pytest's settings in or above the folder name another.
    read: a file of those that has been read."""
    here = (folder or Path.cwd()).absolute()
    for path, settings in pytest_files((here, here / SUITE, *here.parents)):
        named = path != read and settings.get("gauntlet_target")
        if named and target_from(path.parent, str(named)) != target:
            return passed_over(path, ["gauntlet_target"], USE_STORE)
    return []
