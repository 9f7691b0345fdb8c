"""The version numbers of the file formats that the harness writes.

Those of histories and certificates are in porcupine. A version is an extra field of a JSON object that is
written anyway, so a reader that does not know the field ignores it. It is raised only when an earlier release
would misread the file.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

from gauntlet.harness.errors import HarnessError

FIELD: Final = "format_version"


class FormatError(HarnessError):
    """Raised when a file has a format version that this release cannot read."""


class Format(NamedTuple):
    name: str
    version: int

    def stamped(self, value: Mapping[str, Any]) -> dict[str, Any]:
        return {**value, FIELD: self.version}

    def check(self, value: Mapping[str, Any], path: Path, error: type[FormatError] = FormatError) -> None:
        """Raises `error` unless this release can read the format version of `value`, a JSON object from the
        file `path`.
        """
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
