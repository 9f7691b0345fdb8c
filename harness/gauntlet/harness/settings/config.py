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
from dataclasses import dataclass, field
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
    """A file that cannot be read, or a name in it that there is not."""


@dataclass(frozen=True, slots=True)
class Config:
    """`path` is None where no file has the table."""

    path: Path | None = None
    values: dict[str, Any] = field(default_factory=dict)

    @property
    def folder(self) -> Path:
        return self.path.parent if self.path else Path.cwd()

    def get(self, name: str, *kinds: type) -> Any:
        """None if it is not set. ConfigError unless it is of one of the kinds; a list is one of texts."""
        value = self.values.get(name)
        if int in kinds and isinstance(value, float) and value.is_integer():
            value = int(value)
        if value is None or (
            type(value) in kinds and not (isinstance(value, list) and {*map(type, value)} - {str})
        ):
            return value
        due = _KINDS[kinds[0]] + ", or a list of such" * (list in kinds)
        found = "a table" if isinstance(value, dict) else json.dumps(value, default=str)[:80]
        raise ConfigError(f"{self.path}: {name} takes {due}, not {found}")

    def check(self, known: Collection[str]) -> None:
        """ConfigError for a name that is not known."""
        for name in self.values:
            if name not in known:
                raise ConfigError(f"{self.path}: {unknown('option', name, known)}")


def read_config(start: Path | None = None) -> Config:
    """The table, names as they are there. ConfigError for a file that is not TOML."""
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
    """The one reader of TOML, within the limits of every file. OSError or ValueError.

    The error of a `secret` file has the number of the line, and nothing of its text.
    """
    from porcupine.files import MAX_DEPTH, MIB, TOO_DEEP, read_document  # --help does without

    def parse(text: str) -> dict[str, Any]:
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

    return read_document(path, parse, MAX_MIB * MIB)


def shown(path: Path) -> str:
    """As seen from the working directory."""
    return os.path.relpath(path)


def path_from(folder: Path, path: str, exists: bool = True) -> str:
    """A path in a file of this folder, as seen from the working directory. One that `exists` only from there
    stays as it is, because earlier releases read it so."""
    there = folder / path
    if not path or path.startswith(("/", "~")) or folder.resolve() == Path.cwd():
        return path
    if exists and not there.exists() and Path(path).exists():
        return path
    return os.path.join(shown(folder), path.removeprefix("./"))


def command_from(folder: Path, line: str, quoted: bool = True) -> str:
    """The same for the words of a command, or the value of an option, that are paths of existing files."""

    def located(word: re.Match[str]) -> str:
        path = path_from(folder, word[0]) if os.path.exists(folder / word[0]) else word[0]
        return shlex.quote(path) if quoted and path != word[0] else path

    return re.sub(r"(?:(?<![^\s=])|(?<=^exec:))[\w.-]+/[\w./+@-]+(?!\S)", located, line)


def seconds(value: str | float, unit: float | None = 1.0) -> float:
    """The seconds in `500ms`, `1m30s` or a bare number, which counts `unit` seconds (None: is refused).
    ValueError for anything else. The caller checks the range: a bare number may be any float."""
    if unit is not None:
        with suppress(ValueError):
            return float(str(value)) * unit
    try:
        return round(parse_duration(str(value)), 9)
    except ValueError:
        raise ValueError(f"{value!r} is no time: give it as 500ms, 90s, 30m or 1h30m") from None


def applies_here() -> bool:
    """Would `gauntlet run` read defaults from a file in this directory?"""
    try:
        return read_config().path is not None
    except ConfigError:
        return True
