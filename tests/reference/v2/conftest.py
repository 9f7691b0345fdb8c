from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import support
from support.v2_servers import Server


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Callable[..., Server]]:
    """`server(command)` is not started yet, and is ended with the test."""
    made: list[Server] = []

    def make(command: list[str] = support.REFERENCE) -> Server:
        made.append(Server(tmp_path / f"m{len(made) + 1}", command))
        return made[-1]

    yield make
    for each in made:
        each.stop()
