"""Seeds that once found something, told in docs/findings.md."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
from gauntlet.harness.hunt.attempt import attempt
from gauntlet.harness.hunt.draw import with_seed
from gauntlet.harness.plan import SIMULATED
from porcupine.search import Verdict

SEEDS = (500120, 710095, 710361, 712848, 712945, 720053, 720292, 809572)


@pytest.mark.parametrize("seed", SEEDS)
def test_it_is_valid_now(seed: int, tmp_path: Path) -> None:
    outcome = attempt(with_seed(SIMULATED, seed), tmp_path / "run")
    assert outcome.verdict is Verdict.VALID, str(outcome)


def test_users_are_made_although_a_fault_interrupts_it(tmp_path: Path) -> None:
    attempt(with_seed(replace(SIMULATED, duration=20.0), 720053), tmp_path / "run")
    assert '"user":"ann"' in (tmp_path / "run" / "history.jsonl").read_text()
