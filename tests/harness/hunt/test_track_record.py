"""scripts/track_record.py credits a bug only where its fix ends the finding."""

import asyncio
import runpy
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.directory import HuntDirectory
from gauntlet.harness.hunt.symptoms import DAMAGE, Symptom
from gauntlet.harness.hunt.try_other_etcd import Has, Repeatable, Tried
from gauntlet.harness.known_bugs.table import BY_REFERENCE
from gauntlet.harness.plan import Plan
from gauntlet.harness.settings.target_spec import Version

SCRIPT = runpy.run_path(str(Path(__file__).parents[3] / "scripts" / "track_record.py"))
LOST = Symptom(DAMAGE, "a member loses revisions after a crash")


@pytest.mark.parametrize(
    ("release", "nodes", "fixed", "bugs"),
    [
        ("3.5.2", 3, "3.5.3", {13766}),
        ("3.5.2", 1, "3.5.5", {14370}),
        ("3.5.2", 1, "3.5.3", set()),
        ("3.5.5", 1, "3.5.14", {17780}),
        ("3.5.5", 1, "3.5.10", set()),
        ("3.5.5", 3, "3.9.0", set()),
    ],
)
def test_a_symptom_counts_for_the_bug_whose_fix_ends_it(release, nodes, fixed, bugs, monkeypatch):
    async def measured(outcome, symptom, _workers):
        return Repeatable(symptom, outcome.plan, 6, 6)

    async def tried_on(etcd, *_):
        return Tried(etcd, Has.SHOWS if Version.parse(etcd) < Version.parse(fixed) else Has.LACKS, "")

    monkeypatch.setitem(SCRIPT["credit"].__globals__, "measured", measured)
    monkeypatch.setitem(SCRIPT["credit"].__globals__, "tried_on", tried_on)
    seen = [SCRIPT["Sighting"](release, 1.0, LOST, Outcome(Plan(nodes=nodes, episodes=("kill",))))]
    credits = {
        bug: asyncio.run(SCRIPT["credit"](bug, SCRIPT["candidates"](bug, seen), None))
        for bug in SCRIPT["BUGS"]
    }
    assert {bug.number for bug, credited in credits.items() if credited} == bugs
    assert sum("| yes |" in SCRIPT["row"](bug, [], credited) for bug, credited in credits.items()) == len(
        bugs
    )


def test_its_fixes_are_those_of_the_known_bugs():
    assert len(SCRIPT["BUGS"]) == 16
    for bug in SCRIPT["BUGS"]:
        if bug.fix:
            known = BY_REFERENCE[f"etcd#{bug.number}"]
            assert [*map(known.affects, (*bug.hunted, *bug.fix))] == [True] * (len(bug.hunted) + 1) + [False]
            assert known.counts or bug.labels == (known.reference,)


def test_a_hunt_gets_ten_minutes_and_no_hints(tmp_path, monkeypatch):
    commands = []

    def start(command, **_):
        commands.append(" ".join(command[3:-1]))
        return subprocess.CompletedProcess(command, 1)

    monkeypatch.setattr(subprocess, "run", start)
    SCRIPT["hunt"]("3.5.2", 1, tmp_path)
    given = {"target": "simulated:etcd:3.5.2", "first": 1, "strict": True}
    with closing(HuntDirectory.create(tmp_path, {"given": given, "seconds": 600, "settings": []})):
        SCRIPT["hunt"]("3.5.2", 1, tmp_path)
    assert commands == [
        "hunt --target simulated:etcd:3.5.2 --strict --for 10m --first 1 --no-shrink --out",
        "hunt --no-shrink --out",
    ]
    with pytest.raises(HarnessError, match="another hunt"):
        SCRIPT["hunt"]("3.5.2", 2, tmp_path)
