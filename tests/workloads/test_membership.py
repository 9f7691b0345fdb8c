"""Members come and go: on machines of the simulator, and as processes."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import pytest
from gauntlet.harness.hunt.attempt import attempt
from gauntlet.harness.plan import SIMULATED, Plan
from gauntlet.workloads.membership import at_once, in_vain
from gauntlet.workloads.workload import Swarm
from porcupine.search import Verdict
from support import conclusive_run, tiers

# Seeds that start the members they add, and do not wait to add them.
STARTING_AT_ONCE = [seed for seed in range(1, 40) if at_once(Swarm(seed)) and not in_vain(Swarm(seed))]


def answered(directory: Path) -> Counter[str]:
    """RPCs and what became of them, and how often newcomers gave an answer."""
    lines = map(json.loads, (directory / "history.jsonl").read_text().splitlines())
    found: Counter[str] = Counter()
    for line in lines:
        if line.get("outcome") == "ok" and "rpc" in line:
            found[line["rpc"]] += 1
            found["newcomer"] += line["member"] in ("m4", "m5")
    return found


@pytest.mark.parametrize(
    ("seeds", "duration", "clients"),
    [
        pytest.param(STARTING_AT_ONCE, 8.0, 1, id="short"),
        pytest.param(range(1, 20), 30.0, 6, id="long", marks=pytest.mark.nightly),
    ],
)
def test_members_are_added_promoted_and_removed(
    seeds: Sequence[int], duration: float, clients: int, tmp_path: Path
) -> None:
    """Until each has happened: a seed decides what is done, and how often."""
    done: Counter[str] = Counter()
    wanted = {f"Cluster/Member{what}" for what in ("Add", "Promote", "Update", "Remove")} | {"newcomer"}
    for seed in seeds:
        plan = replace(
            SIMULATED, workload="membership", faults="none", seed=seed, duration=duration, clients=clients
        )
        outcome = attempt(plan, tmp_path / str(seed))
        assert outcome.verdict is Verdict.VALID, outcome
        done += answered(tmp_path / str(seed))
        if wanted <= done.keys():
            return
    pytest.fail(f"only {done} in {len(seeds)} runs")


@pytest.mark.nightly
def test_processes_join_a_cluster(tmp_path: Path) -> None:
    """By a seed that starts the members it adds, at once. A slow machine takes its time to start one."""
    seed = STARTING_AT_ONCE[0]
    for seconds in (12.0, 24.0, 48.0):
        if seconds > 12:
            tiers.retried(f"for {seconds:g} s")
        plan = Plan(workload="membership", faults="none", duration=seconds, clients=6, rate=100.0, seed=seed)
        result = conclusive_run(plan, tmp_path)
        assert result.verdict is Verdict.VALID, result.describe()
        if answered(result.directory.path)["newcomer"]:
            return
    pytest.fail("no member that was added answered")


@pytest.mark.nightly
def test_one_member_grows_to_five_and_back(tmp_path: Path) -> None:
    for seed in range(1, 20):
        plan = replace(
            SIMULATED,
            workload="membership",
            faults="none",
            nodes=1,
            seed=seed,
            duration=60.0,
            rate=20.0,
            clients=1,
        )
        assert attempt(plan, tmp_path / str(seed)).verdict is Verdict.VALID
        lines = map(json.loads, (tmp_path / str(seed) / "history.jsonl").read_text().splitlines())
        told = (line["response"]["members"] for line in lines if "members" in (line.get("response") or ()))
        voters = [sum(not each.get("isLearner") for each in members) for members in told]
        if 5 in voters and min(voters[voters.index(5) :]) == 1:
            return
    pytest.fail("no cluster went from one member to five and back")
