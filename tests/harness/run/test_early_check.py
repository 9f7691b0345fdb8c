"""A violation of the load is told while the healed cluster is still being tried."""

import asyncio

import pytest
from gauntlet.harness.engine import epoch_loop
from gauntlet.harness.engine.checking import early_check
from gauntlet.harness.engine.progress import Observer
from gauntlet.harness.engine.steps import final_checks
from gauntlet.harness.engine.steps.load_under_faults import LoadUnderFaults
from gauntlet.harness.plan import Plan
from gauntlet.harness.run import run
from porcupine.search import Verdict
from support import until

pytestmark = pytest.mark.integration


class Impatient(Observer):
    impatient = True

    def __init__(self):
        self.said = []

    def say(self, message):
        self.said.append(message)


@pytest.mark.parametrize(("mutant", "verdict"), [("lost-apply", Verdict.INVALID), ("", Verdict.VALID)])
def test_it_tells_what_the_verdict_will_be(mutant, verdict, tmp_path, monkeypatch):
    observer, told_before_the_trials = Impatient(), []

    async def slow_trials(_checks):
        (check,) = (task for task in asyncio.all_tasks() if task.get_name() == "early check")
        await check
        told_before_the_trials.extend(line for line in observer.said if line.startswith("violation found"))

    async def enough_calls(load, _faults):
        """The mutant loses every 25th put."""
        await until(lambda: load._journal.view.counts.outcomes["ok"] > 500, "the load")

    monkeypatch.setattr(LoadUnderFaults, "_until_over", enough_calls)
    if mutant:  # its members never agree
        monkeypatch.setattr(final_checks, "HASH_SECONDS", 0.0)
    monkeypatch.setattr(epoch_loop, "CHECKED_EARLY", 0)
    monkeypatch.setattr(early_check, "USUAL_SECONDS", 0)
    monkeypatch.setattr(final_checks.FinalChecks, "_try_services", slow_trials)
    plan = Plan(target="reference", mutant=mutant, workload="register", faults="none", duration=1, seed=1)
    result = asyncio.run(run(plan, tmp_path / "run", observer))
    assert result.verdict is verdict
    assert len(told_before_the_trials) == bool(mutant)
    assert not result.directory.checkpoint_file.exists()
