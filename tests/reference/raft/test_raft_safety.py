"""Safety under random faults, and the proof that a broken core would be caught."""

from __future__ import annotations

import itertools
from typing import Any

import pytest
from gauntlet.reference.raft.raft import Raft

STEPS = 1_000


@pytest.mark.parametrize("seeds", [50, pytest.param(300, marks=pytest.mark.nightly)])
def test_safety_holds(raft_simulation: Any, seeds: int) -> None:
    """A failure names its seed: `raft_simulation.Simulation(seed).run(STEPS)` repeats it."""
    applied = leaders = reads = 0
    for seed in range(seeds):
        simulation = raft_simulation.Simulation(seed)
        try:
            simulation.run(STEPS)
        except raft_simulation.Violation as violation:
            pytest.fail(f"seed {seed}, {simulation.options}: {violation}")
        applied += len(simulation.committed)
        leaders += len(simulation.leaders)
        reads += simulation.served_reads
    # Faults must not have kept the clusters from doing anything.
    assert applied > 10 * seeds
    assert leaders > 2 * seeds
    assert reads > seeds


@pytest.mark.nightly
def test_safety_holds_for_long(raft_simulation: Any) -> None:
    for seed in range(10_000, 10_300):
        try:
            raft_simulation.Simulation(seed).run(5_000)
        except raft_simulation.Violation as violation:
            pytest.fail(f"seed {seed}: {violation}")


def test_a_seed_repeats(raft_simulation: Any) -> None:
    """The same seed gives the same run, to the byte: nothing depends on hash order or on the clock."""
    runs = []
    for _ in range(2):
        simulation = raft_simulation.Simulation(7)
        simulation.run(STEPS)
        runs.append(
            (simulation.committed, simulation.leaders, simulation.served_reads, simulation.rng.random())
        )
    assert runs[0] == runs[1]


MUTANTS = {
    "a second vote in a term": (Raft._on_vote_request, "self.vote == NONE and self.lead == NONE", "True"),
    "a vote for a shorter log": (
        Raft._on_vote_request,
        "or not self.log.is_up_to_date(message.log_term, message.index)",
        "",
    ),
    "commit without a quorum": (
        Raft._maybe_commit,
        "self.configuration.voters.committed_index(matches)",
        "max(matches.values())",
    ),
    "a read without a quorum": (Raft._start_read, "self.options.read_only_lease_based", "True"),
}


@pytest.mark.parametrize("name", MUTANTS)
def test_a_broken_rule_is_caught(name: str, raft_simulation: Any, mutate: Any) -> None:
    mutate(*MUTANTS[name])
    for seed in itertools.chain(range(300), range(20_000, 20_300)):
        try:
            raft_simulation.Simulation(seed).run(STEPS)
        except raft_simulation.Violation:
            return
    pytest.fail(f"{name}: no seed shows it")
