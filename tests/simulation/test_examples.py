"""The tests of docs/search/simulation.md, run as they stand there."""

from __future__ import annotations

import asyncio
import inspect
import re
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest

DOCUMENT = Path(__file__).resolve().parents[2] / "docs" / "search" / "simulation.md"
Test = Callable[[], Coroutine[Any, Any, None]]


def examples() -> dict[str, Test]:
    found: dict[str, Test] = {}
    for block in re.findall(r"^```python\n(.*?)^```$", DOCUMENT.read_text(encoding="utf-8"), re.M | re.S):
        names: dict[str, Any] = {}
        exec(compile(block, str(DOCUMENT), "exec"), names)
        found |= {
            name: value
            for name, value in names.items()
            if name.startswith("test_") and inspect.iscoroutinefunction(value)
        }
    return found


EXAMPLES = examples()


def test_the_example_is_found() -> None:
    assert len(EXAMPLES) == 1


@pytest.mark.parametrize("test", EXAMPLES.values(), ids=EXAMPLES)
def test_example(test: Test) -> None:
    asyncio.run(test())
