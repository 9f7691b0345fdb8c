"""Prints the `--json` output of the commands whose result is not a saved file."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from gauntlet.harness.cli import settings
from gauntlet.harness.records.format_versions import OUTPUT_FORMAT


def as_json_text(result: Mapping[str, Any]) -> str:
    return json.dumps(OUTPUT_FORMAT.stamped({**result, "passed_over": settings.notes()}), indent=2)


def print_json(result: Mapping[str, Any]) -> None:
    print(as_json_text(result))
