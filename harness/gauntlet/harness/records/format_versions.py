"""The versions of the formats that the harness writes. Histories and certificates have theirs in porcupine.

A version is one more field of an object that is written anyway, so a reader that does not know it passes it
over. It grows only when an earlier release would misread the file.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

from gauntlet.harness.errors import HarnessError

FIELD: Final = "format_version"


class FormatError(HarnessError):
    """A file states a version that this release cannot read."""


class Format(NamedTuple):
    name: str
    version: int

    def stamped(self, value: Mapping[str, Any]) -> dict[str, Any]:
        return {**value, FIELD: self.version}

    def check(self, value: Mapping[str, Any], path: Path, error: type[FormatError] = FormatError) -> None:
        """Raises `error` unless this release can read the value, which came from `path`."""
        from porcupine.history import HistoryError  # too slow to load for --help
        from porcupine.jsonl import check_version

        try:
            check_version(value, self.name, self.version)
        except HistoryError as found:
            raise error(f"{path}: {found}") from found


RUN_FORMAT: Final = Format("run", 2)
LONG_RUN_FORMAT: Final = Format("run", 3)  # of the plans of a run whose epochs carry lines
HUNT_FORMAT: Final = Format("hunt", 1)
BASELINE_FORMAT: Final = Format("baseline", 1)
OUTPUT_FORMAT: Final = Format("output", 1)  # of every --json
