"""Clusters of real etcd and what they need."""

from __future__ import annotations

import asyncio
import re
import sys
from collections.abc import Callable, Coroutine, Iterator
from pathlib import Path
from typing import Any

import pytest
import support
from gauntlet.harness.targets.base import TargetOptions
from support.needs import need


@pytest.fixture
def run[T]() -> Callable[[Coroutine[Any, Any, T]], T]:
    """Runs a coroutine with a deadline."""

    def runner(main: Coroutine[Any, Any, T]) -> T:
        async def bounded() -> T:
            async with asyncio.timeout(600):
                result = await main
            for _ in range(5):  # turns of the loop in which closed transports let go of their sockets
                await asyncio.sleep(0)
            return result

        return asyncio.run(bounded())

    return runner


@pytest.fixture(scope="session")
def etcd() -> str:
    """A target of real etcd."""
    return f"etcd:{support.etcd()}"


@pytest.fixture(params=["embedded", "real"])
def toxiproxy(request: pytest.FixtureRequest) -> str:
    kind: str = request.param
    if kind == "real":
        need("toxiproxy")
    return kind


@pytest.fixture
def options(tmp_path: Path, toxiproxy: str) -> TargetOptions:
    return TargetOptions(directory=tmp_path / "members", toxiproxy=toxiproxy, start_timeout=30.0)


@pytest.fixture
def guides_target(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Makes the module `my_target` of the guide importable, and returns its file."""
    page = Path(__file__).parents[3] / "docs" / "extend" / "write-a-target.md"
    (source,) = re.findall(r'```python title="my_target.py"\n(.*?)```', page.read_text(), re.DOTALL)
    (tmp_path / "my_target.py").write_text(source)
    monkeypatch.syspath_prepend(tmp_path)
    yield tmp_path / "my_target.py"
    sys.modules.pop("my_target", None)
