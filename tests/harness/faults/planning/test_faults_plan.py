"""Plans: drawn from the seed alone, never too bold, quiet at the right times."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path
from random import Random

import pytest
from gauntlet.harness.faults import Fault, FaultSpecError, known_faults, make_plan, parse_faults
from gauntlet.harness.faults.fault import LEADER
from gauntlet.harness.faults.registry import GROUPS
from gauntlet.harness.targets import NETWORK
from gauntlet.harness.targets.base import PACKETS, PEER_PACKETS
from hypothesis import example, given, settings
from hypothesis import strategies as st

FAULTS = known_faults()
ALL = {fault.needs for fault in FAULTS.values()}


class Nap(Fault):
    """Nobody does anything for a while, which is what a fault of somebody's own may look like."""

    kind = "client"
    needs = NETWORK

    async def took_effect(self) -> bool:
        return True

    async def heal(self) -> None: ...

    def words(self) -> str:
        return f"{self.who} naps"


def members(count: int) -> list[str]:
    return [f"m{number}" for number in range(1, count + 1)]


def names(text: str) -> list[str]:
    return [fault.name() for fault in parse_faults(text)]


def test_names_and_groups() -> None:
    assert names("kill, cut,cut") == ["cut", "kill"]
    assert names("none") == []
    assert names("all") + names("disaster,app,traffic") == [name for name in FAULTS if name != "leaderless"]
    assert {FAULTS[name].kind for name in names("process")} == {"process", "recovery"}
    assert names("network") == names("peer,client")
    assert not set(GROUPS) & set(FAULTS)


def test_who_may_not_lose_packets_gets_the_same_plan_without_that() -> None:
    lost = 0
    for seed in map(str, range(200)):
        roots, others = (
            make_plan(FAULTS.values(), members(3), seed, 20.0, capabilities).faults
            for capabilities in (ALL, ALL - {PACKETS, PEER_PACKETS})
        )
        assert [each for each in roots if "packet" not in each.fault.name()] == list(others)
        lost += len(roots) - len(others)
    assert lost > 10


def test_a_fault_of_ones_own() -> None:
    assert parse_faults(f"{__name__}:Nap,cut") == [FAULTS["cut"], Nap]
    plan = make_plan([Nap], members(1), "1", 10.0, [NETWORK])
    assert {fault.fault for fault in plan.faults} == {Nap}


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("", "unknown fault ''; `gauntlet faults` lists them"),
        ("cut,", "`gauntlet faults`"),
        ("boom", "`gauntlet faults`"),
        ("Kill", "did you mean kill?"),
        ("cut;kill", "did you mean kill?"),
        ("none,cut", "none cannot be combined with other faults"),
        ("nowhere:Boom", "no fault 'nowhere:Boom': No module named 'nowhere'"),
        ("json:loads", "json:loads is no Fault"),
    ],
)
def test_unknown_names_say_where_to_look(text: str, words: str) -> None:
    with pytest.raises(FaultSpecError) as caught:
        parse_faults(text)
    assert words in str(caught.value)
    assert "\n" not in str(caught.value)


def test_every_fault_says_in_a_sentence_what_it_does() -> None:
    said = [fault.about() for fault in FAULTS.values()]
    assert len(set(said)) == len(said)
    assert all(text[0].isupper() and text.endswith(".") and len(text) > 30 for text in said)


def test_the_same_seed_gives_the_same_plan() -> None:
    first, again = (make_plan(parse_faults("all"), members(5), "7", 60.0, ALL) for _ in range(2))
    assert first == again
    assert first.faults != make_plan(parse_faults("all"), members(5), "8", 60.0, ALL).faults
    assert json.loads(json.dumps(first.as_json())) == first.as_json()


@settings(max_examples=150, deadline=None)
@given(
    seed=st.integers(0, 10**6),
    count=st.integers(1, 7),
    duration=st.floats(0.5, 120.0),
    chosen=st.sets(st.sampled_from(sorted(FAULTS)), min_size=1),
)
@example(seed=0, count=2, duration=1.0, chosen={"bridge", "cut"})
@example(seed=0, count=3, duration=1.0, chosen={"bridge"})
def test_every_plan_keeps_the_rules(seed: int, count: int, duration: float, chosen: set[str]) -> None:
    plan = make_plan(parse_faults(",".join(sorted(chosen))), members(count), str(seed), duration, ALL)
    usable = {name for name in chosen if count >= FAULTS[name].least_members}
    if not usable:  # then these are allowed in clusters where they are the same as another fault
        usable = chosen & {
            name for name, least in (("cut", 2), ("split", 2), ("bridge", 3)) if count >= least
        }
    assert plan.refused.keys() == chosen - usable
    assert bool(plan.faults) == bool(usable)
    assert len({fault.id for fault in plan.faults}) == len(plan.faults)
    for phase in plan.phases:
        assert phase.quiet > 0
        assert len(phase.faults) <= 4
        for fault in phase.faults:
            shortest, longest = fault.fault.seconds
            assert shortest * 0.99 <= fault.end - fault.start <= longest * 1.01
        down = [name for fault in phase.faults if fault.fault.takes_down for name in fault.params["members"]]
        assert len(down) == len(set(down))
        alone = sum(fault.fault.takes_down for fault in phase.faults) == 1
        assert alone or len(down) <= (count - 1) // 2
    assert {fault.name for fault in plan.faults} == usable
    drawn = make_plan(list(parse_faults(",".join(sorted(chosen)))), members(count), str(seed), duration, ALL)
    assert plan.faults[: len(drawn.faults)] == drawn.faults
    assert len(plan.faults) - len(drawn.faults) == len(usable - {fault.name for fault in drawn.faults})
    if len(drawn.phases) > 2:
        assert sum(phase.seconds for phase in drawn.phases) <= duration
    if plan.phases:
        assert not plan.phases[-1].faults


@pytest.mark.parametrize(("duration", "least"), [(2.0, 1), (10.0, 2), (30.0, 6), (60.0, 14)])
def test_there_are_enough_faults(duration: float, least: int) -> None:
    for seed in range(30):
        plan = make_plan(parse_faults("peer,kill,pause"), members(3), str(seed), duration, ALL)
        assert len(plan.faults) >= least


def test_every_kind_comes_before_any_comes_twice() -> None:
    plan = make_plan(parse_faults("cut,mute,latency,kill"), members(3), "1", 60.0, ALL)
    assert {fault.fault.name() for fault in plan.faults[:4]} == {"cut", "mute", "latency", "kill"}


def test_recovery_by_snapshot_comes_in_every_plan() -> None:
    for seed in range(10):
        plan = make_plan(parse_faults("all"), members(3), str(seed), 5.0, ALL - {"failpoints"})
        assert plan.faults[0].fault.name() == "snapshot-recovery"


def test_what_a_target_cannot_do_is_named() -> None:
    plan = make_plan(parse_faults("all"), members(3), "1", 30.0, [NETWORK])
    assert {fault.fault.kind for fault in plan.faults} == {"client"}
    assert plan.refused["kill"] == "kill needs members that Gauntlet starts"
    alone = make_plan(parse_faults("cut,kill"), members(1), "1", 30.0, ALL)
    assert {fault.fault.name() for fault in alone.faults} == {"kill"}
    assert alone.refused == {"cut": "cut needs at least 3 members, not 1"}


def test_only_some_of_a_plan() -> None:
    plan = make_plan(parse_faults("all"), members(3), "1", 60.0, ALL)
    assert plan.only("") == plan
    some = plan.only("f1,f9")
    assert [fault.id for fault in some.faults] == ["f1", "f9"]
    assert len(some.phases) == 3
    assert make_plan([], members(3), "1", 30.0, ALL).only("f1").faults == []


@pytest.mark.parametrize("name", sorted(FAULTS))
def test_parameters_name_members_and_units(name: str) -> None:
    fault, random = FAULTS[name], Random("parameters")
    clusters = [members(count) for count in (1, 3, 4, 5) if count >= fault.least_members]
    for known in clusters * 50:
        params = fault.draw(random, known)
        hit = params.get("members", [])
        assert {*hit} <= {*known, LEADER}
        assert len({*hit}) == len(hit)
        if "sides" in params:
            left, right = params["sides"]
            both = [*left, *right, *([params["bridge"]] if "bridge" in params else [])]
            assert sorted(both) == known
            assert left
            assert right
        if "circle" in params:
            assert sorted(params["circle"]) == known
        for key, value in params.items():
            if type(value) in (int, float):
                assert re.search(
                    r"_(ms|seconds|bytes|entries|kb_s)$|^(percent|syncs|passes|again|rate|clients|newcomers)$",
                    key,
                ), key


@pytest.mark.integration
def test_the_page_is_current() -> None:
    """If not: python scripts/document_faults.py"""
    script = Path(__file__).parents[4] / "scripts" / "document_faults.py"
    subprocess.run([sys.executable, str(script), "--check"], check=True, timeout=60)
