"""etcd-io/raft's TLA+ specification allows what our members do, and refuses it of members without a rule."""

from __future__ import annotations

import importlib.util
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from gauntlet.reference.raft.raft import Raft
from support.needs import need

VALIDATOR = Path(__file__).resolve().parents[3] / "scripts" / "validate_raft_trace.py"
EVENTS = 300
SEEDS = range(1, 21)

MUTANTS = {
    "a vote for a shorter log": (
        Raft._on_vote_request,
        "or not self.log.is_up_to_date(message.log_term, message.index)",
        "",
    ),
    "a second vote in a term": (Raft._on_vote_request, "self.vote == NONE and self.lead == NONE", "True"),
    "commit without a quorum": (
        Raft._maybe_commit,
        "self.configuration.voters.committed_index(matches)",
        "max(matches.values())",
    ),
}
MakeTrace = Callable[[int, int], list[dict[str, Any]]]


@pytest.fixture
def refusal(tmp_path: Path) -> Callable[[list[dict[str, Any]]], str | None]:
    need("tlc")
    spec = importlib.util.spec_from_file_location("validate_raft_trace", VALIDATOR)
    assert spec is not None
    assert spec.loader is not None
    validator = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(validator)

    def check(trace: list[dict[str, Any]]) -> str | None:
        file = tmp_path / "trace.ndjson"
        file.write_text("".join(json.dumps(event) + "\n" for event in trace), encoding="utf-8")
        try:
            reason: str | None = validator.refusal(file, EVENTS)
        except validator.Unavailable as error:
            pytest.fail(str(error), pytrace=False)
        return reason

    return check


def test_traces_hold_all_that_matters(raft_trace: MakeTrace) -> None:
    """Else it would be easy to allow them."""
    snapshots = terms = restarts = 0
    names: set[str] = set()
    for seed in SEEDS:
        events = [line["event"] for line in raft_trace(seed, EVENTS)]
        names |= {event["name"] for event in events}
        received = [event["msg"]["type"] for event in events if event["name"].startswith("Receive")]
        snapshots += "MsgSnap" in received
        terms += max(event["state"]["term"] for event in events)
        restarts += sum(event["name"] == "InitState" for event in events) - 4
    assert names >= {"BecomeLeader", "BecomeFollower", "Replicate", "Commit", "ChangeConf", "ApplyConfChange"}
    assert snapshots > len(SEEDS) / 2
    assert terms > len(SEEDS) * 1.5
    assert restarts > len(SEEDS)


@pytest.mark.nightly
@pytest.mark.parametrize("seed", SEEDS)
def test_the_specification_allows_what_a_cluster_does(seed: int, raft_trace: MakeTrace, refusal: Any) -> None:
    assert refusal(raft_trace(seed, EVENTS)) is None


@pytest.mark.nightly
@pytest.mark.parametrize("name", MUTANTS)
def test_the_specification_refuses_a_mutant(
    name: str, raft_trace: MakeTrace, refusal: Any, mutate: Any
) -> None:
    sound = {seed: raft_trace(seed, EVENTS) for seed in SEEDS}
    mutate(*MUTANTS[name])
    for seed in SEEDS:
        trace = raft_trace(seed, EVENTS)
        if trace != sound[seed] and refusal(trace) is not None:
            return
    pytest.fail(f"{name}: no trace of {len(SEEDS)} shows it")
