"""The table [tool.gauntlet] of a pyproject.toml, and what all files of settings share: TOML, paths and times.

    [tool.gauntlet]
    store = "etcd:3.7.4"
    faults = ["network", "kill"]       # or "network,kill"
    duration = "2m"                    # or 120

The file is the nearest one with such a table, from the working directory upwards. Names are those of the
options of `gauntlet run`, and those of project.py.
"""

from __future__ import annotations

import json
import os.path
import re
import shlex
import tomllib
from collections.abc import Collection
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import Any

from gauntlet.api.go_text import parse_duration
from gauntlet.harness.errors import HarnessError, unknown
from gauntlet.harness.text.redaction import redact

FILE = "pyproject.toml"
MAX_MIB = 16
TABLE = "gauntlet"
_KINDS = {bool: "true or false", int: "a whole number", float: "a number", str: "text in quotes"}


class ConfigError(HarnessError):
    """A configuration file cannot be read, or has an unknown option or a value of the wrong type."""


@dataclass(frozen=True, slots=True)
class Config:
    """The values of the table [tool.gauntlet], and the path of its file, which is None if no file has one."""

    path: Path | None = None
    values: dict[str, Any] = field(default_factory=dict)

    @property
    def folder(self) -> Path:
        return self.path.parent if self.path else Path.cwd()

    def get(self, name: str, *kinds: type) -> Any:
        """Returns the value of a setting, or None if it is not set.

        Raises ConfigError unless its type is one of `kinds`. A list must consist of strings.
        """
        value = self.values.get(name)
        if int in kinds and isinstance(value, float) and value.is_integer():
            value = int(value)
        if value is None or (
            type(value) in kinds and not (isinstance(value, list) and {*map(type, value)} - {str})
        ):
            return value
        due = _KINDS[kinds[0]]
        if list in kinds:
            due += ", or a list of such"
        found = "a table" if isinstance(value, dict) else json.dumps(value, default=str)[:80]
        raise ConfigError(f"{self.path}: {name} takes {due}, not {found}")

    def check(self, known: Collection[str]) -> None:
        """Raises ConfigError if the table has a name that is not in `known`."""
        for name in self.values:
            if name not in known:
                raise ConfigError(f"{self.path}: {unknown('option', name, known)}")


def read_config(start: Path | None = None) -> Config:
    """Returns the table [tool.gauntlet] of the nearest pyproject.toml that has one, from `start` upwards.

    Names are kept as the file spells them. Raises ConfigError for a file that is not valid TOML.
    """
    start = (start or Path.cwd()).absolute()
    for folder in (start, *start.parents):
        path = folder / FILE
        if not path.is_file():
            continue
        try:
            tools = read_toml(path).get("tool", {})
        except (OSError, ValueError) as error:
            raise ConfigError(f"cannot read {path}: {error}") from error
        if isinstance(tools, dict) and TABLE in tools:
            if not isinstance(tools[TABLE], dict):
                raise ConfigError(f"{path}: tool.{TABLE} must be one table, [tool.{TABLE}]")
            return Config(path, tools[TABLE])
    return Config()


def read_toml(path: Path, *, secret: bool = False) -> dict[str, Any]:
    """Parses a TOML file within the limits on size and nesting. Raises OSError or ValueError.

    All TOML is read through this function. The error for a `secret` file has the number of the line, and none
    of its text.
    """
    from porcupine.files import MIB, read_document  # --help does without

    return read_document(path, lambda text: deepcopy(_parsed(text, secret)), MAX_MIB * MIB)


@lru_cache(maxsize=4)  # a project's pyproject.toml is read several times for each command and each run
def _parsed(text: str, secret: bool) -> dict[str, Any]:
    from porcupine.files import MAX_DEPTH, TOO_DEEP

    # tomllib needs quadratic time and memory for a dotted key.
    if re.search(rf"""(?:\.[ \t]*(?:[\w-]+|"[^"\n]*"|'[^'\n]*')[ \t]*){{{MAX_DEPTH}}}""", text):
        raise ValueError(TOO_DEEP)
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        place = re.search(r"\(at line (\d+), column \d+\)$", str(error))
        if secret:
            number = place[1] if place else text.rstrip().count("\n") + 1
            raise ValueError(f'line {number}: not valid TOML; a line is like name = "value"') from None
        if place:  # the line shows invisible characters
            line = redact(text.split("\n")[int(place[1]) - 1])
            raise ValueError(f"{error}: {line[:80]!r}") from error
        raise


def shown(path: Path) -> str:
    """Returns the path relative to the working directory."""
    return os.path.relpath(path)


def path_from(folder: Path, path: str, exists: bool = True) -> str:
    """Converts a path written in a settings file in `folder` to one relative to the working directory.

    With `exists`, a path that exists only relative to the working directory is left as it is, because earlier
    releases read it that way.
    """
    there = folder / path
    if not path or path.startswith(("/", "~")) or folder.resolve() == Path.cwd():
        return path
    if exists and not there.exists() and Path(path).exists():
        return path
    return os.path.join(shown(folder), path.removeprefix("./"))


def command_from(folder: Path, line: str, quoted: bool = True) -> str:
    """Rewrites the relative paths in a command or option value from a settings file in `folder`.

    Each word that is the path of an existing file is made relative to the working directory.
    """

    def located(word: re.Match[str]) -> str:
        path = path_from(folder, word[0]) if os.path.exists(folder / word[0]) else word[0]
        return shlex.quote(path) if quoted and path != word[0] else path

    return re.sub(r"(?:(?<![^\s=])|(?<=^exec:))[\w.-]+/[\w./+@-]+(?!\S)", located, line)


def seconds(value: str | float, unit: float | None = 1.0) -> float:
    """Parses a duration such as `500ms`, `1m30s` or a bare number, and returns it in seconds.

    A bare number is multiplied by `unit`, or refused if `unit` is None. Raises ValueError for anything else.
    The caller checks the range: a bare number may be any float.
    """
    if unit is not None:
        with suppress(ValueError):
            return float(str(value)) * unit
    try:
        return round(parse_duration(str(value)), 9)
    except ValueError:
        raise ValueError(f"{value!r} is no time: give it as 500ms, 90s, 30m or 1h30m") from None


def applies_here() -> bool:
    """Returns whether `gauntlet run` would read defaults from a file if started in the working directory."""
    try:
        return read_config().path is not None
    except ConfigError:
        return True
