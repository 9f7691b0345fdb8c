"""Sequences and runs that begin on the previous minor release."""

import asyncio
from functools import cache
from itertools import islice
from random import Random
from types import SimpleNamespace

import pytest
from gauntlet.harness.conformance.sequences import generate_rounds, storage_version_check, upgrades
from gauntlet.harness.conformance.sequences.pairs import Pairs
from gauntlet.harness.conformance.sequences.search import Search
from gauntlet.harness.conformance.sequences.state_change_catalog import CHANGES
from gauntlet.harness.conformance.sequences.steps import Begin, End
from gauntlet.harness.conformance.sequences.target_abilities import Abilities
from gauntlet.harness.faults.planning.allowed_during_upgrade import suits_an_upgrade
from gauntlet.harness.faults.registry import known_faults
from gauntlet.harness.targets.base import TargetSpecError

TARGET = "simulated:etcd:3.7.4"
MOVES = {"upgrade", "downgrade"}


@cache
def scripts():
    """Returns many sequences without their arbitrary requests, which would take long to draw."""
    abilities, pairs = Abilities.of([TARGET]), Pairs(Random(1))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(generate_rounds, "_ARBITRARY_STEPS", 0)
        return [upgrades.upgrade(seed, abilities, pairs, "3.6.17") for seed in range(25)]


def faults_by_upgraded_members(script):
    """Yields the start of each fault, with the members that are on the newer release before it."""
    upgraded = frozenset()
    for step in script.steps:
        if isinstance(step, Begin):
            yield step, upgraded
            if step.fault in MOVES:
                upgraded ^= set(step.params["members"])


def test_each_has_every_change_and_an_upgrade_of_every_member():
    every_change = {change.__name__ for changes in CHANGES.values() for change in changes}
    for script in scripts():
        assert script.begins_on == "3.6.17"
        assert {name for names in script.changes.values() for name in names} == every_change
        assert any(len(upgraded) == script.nodes for _, upgraded in faults_by_upgraded_members(script))


def test_a_member_moves_only_to_the_release_that_it_does_not_run():
    for script in scripts():
        for step, upgraded in faults_by_upgraded_members(script):
            if step.fault in MOVES:
                [member] = step.params["members"]
                assert (member in upgraded) == (step.fault == "downgrade")


def test_faults_and_snapshots_come_while_the_releases_are_mixed_and_remove_no_member():
    while_mixed = {
        step.fault
        for script in scripts()
        for step, upgraded in faults_by_upgraded_members(script)
        if 0 < len(upgraded) < script.nodes
    }
    assert while_mixed >= {"kill", "power", "snapshot-recovery", *MOVES}
    assert all(suits_an_upgrade(known_faults()[name]) for name in while_mixed - MOVES)
    assert not suits_an_upgrade(known_faults()["lost-disk"])
    assert suits_an_upgrade(known_faults()["lost-disk"], may_be_mixed=False)


def test_only_members_with_a_short_log_wait_for_snapshots():
    kinds = {
        ("--snapshot-count=10" in script.flags, any(step == End("upgrade", True) for step in script.steps))
        for script in scripts()
        if script.nodes > 1
    }
    assert kinds >= {(True, True), (False, False)}
    assert (False, True) not in kinds


@pytest.mark.parametrize("targets", [["simulated"], ["etcd:3.6.17,3.7.4,3.7.4"], [TARGET, TARGET]])
def test_only_a_single_etcd_is_upgraded(targets):
    with pytest.raises(TargetSpecError, match="needs one target, whose members all run one etcd"):
        next(upgrades.endless(1, Abilities.of(targets)))


@pytest.mark.parametrize(
    ("running", "stored", "vacant", "is_wrong"),
    [
        (["3.7.4", "3.7.4"], ["3.7.0", "3.7.0"], 0, False),
        (["3.7.4", "3.7.4"], ["3.7.0", "3.6.0"], 0, True),
        (["3.7.4", "3.7.4"], ["3.6.0", "3.6.0"], 1, False),
        (["3.6.17", "3.7.4"], ["3.6.0", "3.6.0"], 0, False),
        (["3.6.17", "3.7.4"], ["3.6.0", "3.7.0"], 0, True),
        (["3.5.36", "3.6.17"], ["", "3.5.0"], 0, False),
    ],
)
def test_members_store_their_data_for_the_oldest_release(running, stored, vacant, is_wrong, monkeypatch):
    monkeypatch.setattr(storage_version_check, "AGREED_SECONDS", 0)
    members = {f"m{number}": SimpleNamespace(version=version) for number, version in enumerate(running)}

    async def ask(_rpc, member):
        return SimpleNamespace(members=[*members, *range(vacant)], storageVersion=stored[int(member[1])])

    complaint = asyncio.run(
        storage_version_check.wrong_storage_version(SimpleNamespace(members=members), ask)
    )
    assert ("m1 still has the storage version" in complaint) == is_wrong


@pytest.mark.nightly
@pytest.mark.needs("go")
@pytest.mark.parametrize("target", [TARGET, "simulated:etcd:3.6.17", "etcd:3.7.4"])
def test_etcd_passes_them(target):
    search = Search([target])
    drawn = upgrades.endless(1, search.abilities())
    played = set()
    for script in islice(drawn, 3 if target.startswith("simulated") else 1):
        judgement = asyncio.run(search.judge(script))
        assert (judgement.failure, judgement.undecided) == ("", "")
        played |= {fault for _, fault in judgement.pairs}
    assert played >= MOVES
