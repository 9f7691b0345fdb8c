"""When a hunt ends, and what it names then. Its runs are pretended."""

from __future__ import annotations

import asyncio
import json
from contextlib import closing
from pathlib import Path

import pytest
from gauntlet.harness.cli.terminal.hunt_result import HuntResult
from gauntlet.harness.hunt import session
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.bug_report import REPORT
from gauntlet.harness.hunt.directory import HuntDirectory
from gauntlet.harness.hunt.search import Search
from gauntlet.harness.hunt.symptoms import Symptom
from gauntlet.harness.hunt.workers import Workers
from gauntlet.harness.plan import Plan
from porcupine.search import Verdict

pytestmark = pytest.mark.integration

STALE = Symptom("etcd", "stale answer", "real_time", "KV/Range")
ASKED = {"given": {"target": "simulated", "first": 0}, "seconds": 1000, "settings": []}


class Pretending(Workers):
    """Each run shows a finding, but that of seed 1 never ends."""

    async def attempt(self, plan: Plan, place: Path) -> Outcome:
        if plan.seed == 1:
            await asyncio.Event().wait()
        return Outcome(plan, Verdict.INVALID, (STALE,))

    async def write_report(self, finding, folder) -> None:
        (folder / REPORT).write_text("# stale\n")


@pytest.fixture
def time_to_shrink(monkeypatch):
    """Holds the seconds that each hunt had for shrinking."""
    seconds = []

    async def examine(_search, left):
        seconds.append(left())

    monkeypatch.setattr(Search, "examine", examine)
    return seconds


def go_on(directory: HuntDirectory, jobs: int = 1) -> Search:
    hunting = session._go(directory, True, Pretending(jobs), 0, print, directory.path, True)
    return asyncio.run(asyncio.wait_for(hunting, 60))[0]


def interrupted_hunt(path: Path) -> HuntDirectory:
    """It has searched for 1,000 s, and has not written the report of its finding."""
    with closing(HuntDirectory.create(path, ASKED)) as directory:
        directory.spent = 1000
        directory.note(Outcome(Plan("simulated", seed=0), Verdict.INVALID, (STALE,)))
    return HuntDirectory(path)


def test_fail_fast_waits_for_no_other_run_and_shrinks_briefly(tmp_path, time_to_shrink):
    with closing(HuntDirectory.create(tmp_path, ASKED)) as directory:
        assert go_on(directory, jobs=2).findings.runs == 1
    assert 0 < time_to_shrink[0] <= session.GRACE


def test_a_resumed_hunt_shrinks_within_the_time_that_it_was_given(tmp_path, time_to_shrink):
    with closing(interrupted_hunt(tmp_path)) as directory:
        directory.extend(4)
        go_on(directory)
    assert time_to_shrink[0] <= 4 * (1 + session.AFTERWARDS)


def test_a_resumed_hunt_gives_no_run_the_folder_of_an_earlier_one(tmp_path):
    plan = Plan("simulated", seed=0)
    with closing(HuntDirectory.create(tmp_path, ASKED)) as directory:
        directory.place(Plan("simulated", seed=1))  # of a run that is given up
        (kept := directory.place(plan)).mkdir(parents=True)
        directory.note(Outcome(plan, Verdict.INVALID, (STALE,), directory=kept))
    with closing(HuntDirectory(tmp_path)) as directory:
        assert directory.place(plan) > kept


@pytest.mark.usefixtures("time_to_shrink")
def test_a_report_is_named_only_once_it_is_written(tmp_path):
    def named(search: Search, directory: HuntDirectory) -> tuple[bool, bool]:
        result = HuntResult(search, directory, directory.write_index(search.findings), (), True)
        [finding] = json.loads(result.as_json())["findings"]
        return STALE.slug in "\n".join(result.lines()), finding["report"] is not None

    with closing(interrupted_hunt(tmp_path)) as directory:
        assert named(Search(Pretending(1), print, directory), directory) == (False, False)
        assert named(go_on(directory), directory) == (True, True)
