"""A finding is shown again by a smaller run, on clusters that repeat themselves and on those that do not."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from random import Random

from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.shrink import shrink
from gauntlet.harness.hunt.symptoms import Symptom
from gauntlet.harness.plan import SIMULATED, Plan

BUG = Symptom("etcd", "stale answer")
CALLS = ("KV/Put", "KV/Range", "KV/Txn", "Lease/LeaseGrant", "Watch/Watch")


def small(plan: Plan, shows: Callable[[Plan], bool]) -> Plan:
    """What is left of the plan when `shows` decides."""

    async def run(tried: Plan) -> Outcome:
        began = tuple(tried.only.split(",")) if tried.only else ("f1", "f2", "f3", "f4")
        calls = tuple(tried.calls.split(",")) if tried.calls else CALLS
        shown = (BUG,) if shows(tried) else ()
        return Outcome(tried, symptoms=shown, faults=began if tried.faults != "none" else (), calls=calls)

    async def work() -> Outcome:
        return await shrink(await run(plan), BUG, run, at_once=2)

    return asyncio.run(work()).plan


def test_one_fault_and_two_kinds_of_requests_are_left() -> None:
    plan = replace(SIMULATED, faults="all", flags=("--pre-vote=false", "--max-wals=1"), clients=6)

    def shows(tried: Plan) -> bool:
        faults = tried.only.split(",") if tried.only else ["f3"]
        calls = tried.calls.split(",") if tried.calls else CALLS
        return tried.faults != "none" and "f3" in faults and {"KV/Put", "KV/Range"} <= {*calls}

    left = small(plan, shows)
    assert (left.only, left.calls, left.flags, left.clients) == ("f3", "KV/Put,KV/Range", (), 1)
    assert left.until < 2


def test_what_needs_no_fault_is_shown_by_a_single_member() -> None:
    left = small(Plan(target="etcd:3.7.4", duration=10.0, tls=True, env=("A=1",)), lambda tried: True)
    assert (left.faults, left.nodes, left.clients, left.tls, left.env) == ("none", 1, 1, False, ())


def test_on_a_real_cluster_a_lucky_run_is_not_enough() -> None:
    """A plan that shows it one time in ten is not taken for one that does so always."""
    random = Random(1)
    plan = Plan(target="etcd:3.7.4", faults="kill", nodes=3, duration=10.0)
    left = small(plan, lambda tried: tried.faults != "none" or random.random() < 0.1)
    assert left.faults == "kill"


def test_a_race_of_simulated_etcd_shrinks_to_its_lock_site() -> None:
    sites = tuple(f"server/a.go:{line}" for line in range(1, 41))

    async def run(plan: Plan) -> Outcome:
        delayed = sites if "%" in plan.lock_delays else tuple(plan.lock_delays.split(","))
        began = tuple((plan.only or "f1,f2,f3").split(",")) * (plan.faults != "none")
        races = sites[26] in delayed and "f2" in began and Random(plan.command()).random() < 0.4
        return Outcome(plan, symptoms=(BUG,) * races, faults=began, sites=delayed)

    first = asyncio.run(run(Plan("simulated:etcd:3.5.2", clients=6, lock_delays="30%")))
    left = asyncio.run(shrink(first, BUG, run, at_once=2)).plan
    assert (left.lock_delays, left.only, left.clients) == (sites[26], "f2", 1)
