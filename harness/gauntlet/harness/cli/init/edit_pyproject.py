"""Adds settings to [tool.gauntlet], and leaves every other byte of a pyproject.toml as it is."""

from __future__ import annotations

import json
import re
import tomllib
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from gauntlet.harness.errors import HarnessError
from gauntlet.harness.settings.pyproject_table import FILE, TABLE, Config

_HEADER = re.compile(rf"(?m)^\ufeff?[ \t]*\[ *tool\.{TABLE} *\][^\n]*\n")


@dataclass(frozen=True, slots=True)
class Edit:
    """A pending change to a pyproject.toml: its whole new `text`, and the `added` settings in one line."""

    path: Path
    text: str
    added: str

    def write(self) -> None:
        """Replaces the file atomically. Raises HarnessError if it cannot be written."""
        path = self.path.resolve()
        partial = path.with_name(f"{path.name}.partial")
        try:
            partial.write_bytes(self.text.encode())
            if path.exists():
                partial.chmod(path.stat().st_mode)
            partial.replace(path)
        except OSError as error:
            raise HarnessError(f"cannot write {self.path}: {error.strerror}") from error


def with_settings(config: Config, repository: Path, wanted: Mapping[str, Any]) -> Edit | None:
    """Returns an edit that adds the missing `wanted` settings to the repository's pyproject.toml.

    `config` holds its current settings. Returns None if none is missing, and raises HarnessError if they
    cannot be added.
    """
    missing = {name: value for name, value in wanted.items() if name not in config.values}
    if not missing:
        return None
    path = repository / FILE
    lines = [f"{name} = {json.dumps(value, ensure_ascii=False)}" for name, value in missing.items()]
    with suppress(OSError, ValueError, KeyError):
        old = path.read_bytes().decode() if path.exists() else ""
        end = "\r\n" if "\r\n" in old else "\n"
        if old and not old.endswith("\n"):
            old += end
        new = "".join(line + end for line in lines)
        if header := _HEADER.search(old):
            text = old[: header.end()] + new + old[header.end() :]
        else:
            gap = end if old else ""
            text = f"{old}{gap}[tool.{TABLE}]{end}{new}"
        if tomllib.loads(text.removeprefix("\ufeff"))["tool"][TABLE] == config.values | missing:
            return Edit(path, text, ", ".join(lines))
    raise HarnessError(f"cannot add to {path}; put this into its [tool.{TABLE}]: {', '.join(lines)}")
