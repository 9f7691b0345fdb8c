"""Fixtures of the raft tests."""

from __future__ import annotations

import importlib.util
import inspect
import random
import sys
import textwrap
from collections.abc import Callable
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any

import pytest
import support


def load(name: str) -> ModuleType:
    """A module that lies beside this file."""
    spec = importlib.util.spec_from_file_location(name, Path(__file__).with_name(f"{name}.py"))
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    sys.modules[name] = module
    spec.loader.exec_module(module)
    return module


tool = load("raft_interaction")
simulation = load("raft_simulation")
traces = load("raft_traces")


@pytest.fixture(scope="session")
def upstream_raft() -> Path:
    """The testdata folders of etcd's raft module, v3.7.0."""
    return support.public("raft")


@pytest.fixture(params=["shortest", "longest", "seeded"])
def interaction(request: pytest.FixtureRequest) -> Any:
    """An environment, with election timeouts that are all as short, or long, as they may be, or random."""
    seeded = random.Random("raft transcripts")
    choices: dict[str, Callable[[int], int]] = {
        "shortest": lambda n: 0,
        "longest": lambda n: n - 1,
        "seeded": seeded.randrange,
    }
    return tool.Interaction(choices[request.param])


@pytest.fixture
def shortest() -> Any:
    """An environment in which election timeouts are as short as they may be."""
    return tool.Interaction(lambda n: 0)


@pytest.fixture
def play_transcript() -> Callable[[Path, Callable[[Any], str]], int]:
    """Plays a file against a handler of cases; returns how many there were."""
    play: Callable[[Path, Callable[[Any], str]], int] = tool.play
    return play


@pytest.fixture
def mutate(monkeypatch: pytest.MonkeyPatch) -> Callable[[FunctionType, str, str], None]:
    """Changes a piece of a function's source for the length of a test, wherever the function is called."""

    def change(function: FunctionType, old: str, new: str) -> None:
        source = textwrap.dedent(inspect.getsource(function))
        assert source.count(old) == 1, f"{function.__qualname__} has {source.count(old)} times {old!r}"
        made: dict[str, FunctionType] = {}
        changed = "from __future__ import annotations\n" + source.replace(old, new)
        exec(changed, function.__globals__, made)
        monkeypatch.setattr(function, "__code__", made[function.__name__].__code__)

    return change


@pytest.fixture
def changes_from_text() -> Callable[[str], list[Any]]:
    """Reads "v1 l2 r3 u4"."""
    parse: Callable[[str], list[Any]] = tool.parse_changes
    return parse


@pytest.fixture
def raft_trace() -> Callable[[int, int], list[dict[str, Any]]]:
    """What a cluster does under a seed, until there are so many events."""

    def trace(seed: int, events: int) -> list[dict[str, Any]]:
        made: list[dict[str, Any]] = traces.Cluster(seed, tool).run(events)
        return made

    return trace


@pytest.fixture
def raft_simulation() -> ModuleType:
    return simulation
