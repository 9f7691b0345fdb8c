"""The table [tool.gauntlet] of a pyproject.toml: what a project would type each time.

    [tool.gauntlet]
    target = "etcd:3.7.4"
    faults = ["network", "kill"]       # or "network,kill"
    duration = "2m"                    # or 120

The file is the nearest one with such a table, from the working directory upwards. Names are those of the
options of `gauntlet run`.
"""

from __future__ import annotations

import tomllib
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from gauntlet.api.go_text import parse_duration
from gauntlet.harness.errors import HarnessError, unknown

FILE = "pyproject.toml"
MAX_MIB = 16
TABLE = "gauntlet"


class ConfigError(HarnessError):
    """A file that cannot be read, or a name in it that there is not."""


@dataclass(frozen=True, slots=True)
class Config:
    """`path` is None where no file has the table."""

    path: Path | None = None
    values: dict[str, Any] = field(default_factory=dict)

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
        if isinstance(tools, dict) and isinstance(tools.get(TABLE), dict):
            return Config(path, tools[TABLE])
    return Config()


def read_toml(path: Path) -> dict[str, Any]:
    """OSError or ValueError."""
    with path.open("rb") as file:
        data = file.read(MAX_MIB << 20)
        if file.read(1):
            raise ValueError(f"it is larger than the limit of {MAX_MIB} MiB")
    try:
        return tomllib.loads("\n".join(line.decode("utf-8-sig") for line in data.splitlines()))
    except UnicodeDecodeError:
        raise ValueError("it is not UTF-8, which TOML requires: save it as UTF-8") from None
    except RecursionError:
        raise ValueError("its values are nested too deeply") from None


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
