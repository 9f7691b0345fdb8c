"""What `print(result)` shows: short, in words, with times that a reader can compare."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest
from porcupine import Budget, History, Operation, Outcome, check
from porcupine.models import Register

PAGE = Path(__file__).resolve().parents[2] / "docs" / "test" / "histories.md"
BEGIN = 1_765_974_000_000_000_000  # clocks do not begin at 0


def stale(unit: int) -> History:
    return History(
        [
            Operation(1, ("write", 1), BEGIN, BEGIN + 1 * unit),
            Operation(1, ("write", 2), BEGIN + 2 * unit, BEGIN + 4 * unit),
            Operation(2, ("read",), BEGIN + 5 * unit, BEGIN + 7 * unit, response=1),
        ]
    )


@pytest.mark.parametrize(("unit", "name"), [(1, "ns"), (10**3, "µs"), (10**6, "ms"), (10**9, "s")])
def test_the_operations_and_when_they_were(unit: int, name: str) -> None:
    first, sentence, *operations = str(check(stale(unit), Register())).splitlines()
    assert first == "INVALID: lost write"
    assert sentence.startswith(
        "read() -> 1 by client 2 saw 1, written by write(1) by client 1, after write(2)"
    )
    assert operations == [
        f"  0 to 1 {name}  client 1  write(1)",
        f"  2 to 4 {name}  client 1  write(2)",
        f"  5 to 7 {name}  client 2  read() -> 1",
    ]


def test_an_operation_that_nobody_answered() -> None:
    history = [
        Operation(2, ("read",), 0, 1000, response=1),
        Operation(1, ("write", 1), 2500, 9000, Outcome.UNKNOWN),
    ]
    assert str(check(history, Register())).splitlines()[2:] == [
        "  0 to 1 µs    client 2  read() -> 1",
        "  from 2.5 µs  client 1  write(1) -> unknown",
    ]


def test_valid_and_unknown() -> None:
    valid = check(list(stale(1))[:2], Register())
    assert str(valid) == "VALID: an order explains every response of 2 operations"
    writes = [Operation(number, ("write", number), 0, 100) for number in range(8)]
    reads = [Operation(10 + number, ("read",), 10, 200, response=number) for number in range(8)]
    unknown = check([*writes, *reads], Register(), budget=Budget(configurations=1), kernel="python")
    assert str(unknown).startswith("UNKNOWN: not decided: ")


@pytest.mark.integration
def test_the_sample_of_the_documentation() -> None:
    """It is run, and prints what is shown below it."""
    text = PAGE.read_text(encoding="utf-8")
    (sample,) = (code for code in re.findall(r"```python\n(.*?)```", text, re.DOTALL) if "porcupine" in code)
    ran = subprocess.run([sys.executable, "-c", sample], capture_output=True, text=True, timeout=120)
    assert ran.returncode == 0, ran.stderr
    assert f"```text\n{ran.stdout}```" in text
