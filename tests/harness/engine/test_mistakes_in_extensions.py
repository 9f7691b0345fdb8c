"""A mistake in a user's workload or fault is reported as theirs."""

from __future__ import annotations

from pathlib import Path

import pytest
from gauntlet.harness.engine.exception_summary import in_a_line
from gauntlet.harness.faults.registry import FaultSpecError, parse_faults
from gauntlet.workloads.workload import Workload, step


class Mistaken(Workload):
    def __init__(self) -> None:
        int("one")


def test_an_error_names_the_line_of_the_workload(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="one") as caught:
        Mistaken()
    line = Mistaken.__init__.__code__.co_firstlineno + 1
    assert in_a_line(caught.value, tmp_path).startswith(f"error at {__file__}:{line}: ValueError")


def test_a_step_without_a_weight_is_refused() -> None:
    with pytest.raises(TypeError, match="needs a weight"):
        step(Workload.begin)  # type: ignore[arg-type]  # what a bare @step does


@pytest.mark.parametrize(
    ("module", "body", "said"),
    [("half_a_fault", "pass", "must define heal, took_effect, words"), ("bad_fault", "x = y", "NameError")],
)
def test_a_fault_that_cannot_run_is_refused_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, module: str, body: str, said: str
) -> None:
    source = f"from gauntlet.harness.faults import Fault\nclass Mine(Fault): {body}"
    (tmp_path / f"{module}.py").write_text(source)
    monkeypatch.syspath_prepend(tmp_path)
    with pytest.raises(FaultSpecError, match=said):
        parse_faults(f"{module}:Mine")
