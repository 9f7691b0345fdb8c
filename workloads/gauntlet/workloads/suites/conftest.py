"""Makes the suites keep their runs in `gauntlet-runs`, unless the user configures another directory."""

from __future__ import annotations

import pytest

OUT = "gauntlet-runs"


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("gauntlet_out") is None and not config.getini("gauntlet_out"):
        config.option.gauntlet_out = OUT
