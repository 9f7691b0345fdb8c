"""What docs/coverage.md says of answers is so: when one is another than etcd gave, its check notices."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace
from functools import cache
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest
from gauntlet.checkers.history import read
from gauntlet.checkers.registry import judge_one
from gauntlet.harness.hunt.attempt import attempt
from gauntlet.harness.plan import SIMULATED
from porcupine.search import Verdict

SCRIPT = Path(__file__).resolve().parents[2] / "scripts" / "document_coverage.py"
SPEC = spec_from_file_location("document_coverage", SCRIPT)
assert SPEC is not None
assert SPEC.loader is not None
COVERAGE: Any = module_from_spec(SPEC)
SPEC.loader.exec_module(COVERAGE)

SEEDS = range(1, 9)
MOST = 12  # answers of a run that are altered, one after the other: not every one has its counterpart


@cache
def history(workload: str, seed: int) -> list[dict[str, Any]]:
    """Of a run without faults in simulated time."""
    with TemporaryDirectory() as parent:
        plan = replace(SIMULATED, workload=workload, faults="none", duration=10.0, seed=seed)
        outcome = attempt(plan, Path(parent) / "run")
        assert outcome.verdict is Verdict.VALID, outcome
        assert outcome.directory is not None
        return [json.loads(line) for line in (outcome.directory / "history.jsonl").read_text().splitlines()]


def others(message: Any, path: list[str]) -> Iterator[Any]:
    """The same with another value at the end of the path; of a list, in each of its items in turn."""
    if isinstance(message, list):
        for place, item in enumerate(message):
            yield from ([*message[:place], other, *message[place + 1 :]] for other in others(item, path))
        return
    name, *rest = path
    if not (old := message.get(name)):
        return
    if rest:
        yield from ({**message, name: other} for other in others(old, rest))
    else:
        yield {
            **message,
            name: old[1:] if isinstance(old, list) else f"{old}x" if isinstance(old, str) else old + 1,
        }


def altered(lines: list[dict[str, Any]], rpc: str, field: str) -> Iterator[list[dict[str, Any]]]:
    for place, line in enumerate(lines):
        if line.get("rpc") == rpc and "response" in line:
            for response in others(line["response"], field.split(".")):
                yield [*lines[:place], {**line, "response": response}, *lines[place + 1 :]]


@pytest.mark.campaign
@pytest.mark.parametrize("rpc", COVERAGE.JUDGED)
def test_an_altered_answer_is_noticed(rpc: str) -> None:
    check, workload, field = COVERAGE.JUDGED[rpc]
    for seed in SEEDS:
        for _, lines in zip(range(MOST), altered(history(workload, seed), rpc, field), strict=False):
            run = replace(read(map(json.dumps, lines)), direct=True)  # the cluster is ours
            if judge_one(check, run).verdict is Verdict.INVALID:
                return
    pytest.fail(f"{check} took every answer of {rpc} whose {field} was another one")
