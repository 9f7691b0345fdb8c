"""What stands behind a verdict on transactions: an order that can be carried out, or a few that show the
anomaly."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any

import pytest
from gauntlet.checkers.history import Run
from gauntlet.checkers.txn import check_transactions
from gauntlet.checkers.txn.order import NoOrder, find_order
from gauntlet.checkers.txn.proof import BY_TIME, Order, refusal
from gauntlet.checkers.txn.readings import read
from gauntlet.checkers.txn.records import Txns, read_txns
from porcupine.history import History
from porcupine.search import Verdict

STRICT = "strict-serializable"


def proven(run: Run, model: str = STRICT) -> tuple[Txns, Order | NoOrder | None]:
    txns = read_txns(run.objects)
    return txns, find_order(read(txns), txns, model)


@pytest.mark.parametrize("seed", range(8))
@pytest.mark.parametrize("lists", [True, False], ids=["lists", "registers"])
def test_a_valid_history_has_an_order_and_bent_ones_are_refused(
    seed: int, lists: bool, store: Callable[..., Any]
) -> None:
    rng = random.Random(f"{seed}:{lists}:proof")
    txns, order = proven(store("serializable", rng, lists, failing=0.1, unknown=0.1).run(120, 5, 4))
    assert isinstance(order, Order)
    assert order.bound == BY_TIME
    refused = 0
    for _ in range(20):
        bent = list(order.txns)
        one, other = rng.randrange(len(bent)), rng.randrange(len(bent))
        bent[one], bent[other] = bent[other], bent[one]
        refused += refusal(txns, bent, BY_TIME) is not None
    assert refused > 8, f"seed {seed}: only {refused} of 20"


@pytest.mark.parametrize("level", ["snapshot", "read-committed", "read-uncommitted"])
@pytest.mark.parametrize("lists", [True, False], ids=["lists", "registers"])
def test_a_few_transactions_show_the_anomaly_by_themselves(
    level: str, lists: bool, store: Callable[..., Any]
) -> None:
    alone = named = 0
    for seed in range(15):
        rng = random.Random(f"{seed}:{level}:{lists}")
        run = store(level, rng, lists, failing=0.1, unknown=0.1).run(40, 5, 3)
        result = check_transactions(run)
        if result.verdict is Verdict.VALID:
            continue
        named += 1
        assert result.explanation is not None
        part = [each for each in run.objects if each.id in result.explanation["shrunk"]]
        alone += check_transactions(Run(objects=History(part))).verdict is Verdict.INVALID
    assert named > 3
    assert alone > named / 2, f"only {alone} of {named} were shown by a part"


def test_the_order_keeps_what_the_model_asks_for(history: Callable[..., Run]) -> None:
    # Client 1 reads what client 0 had long replaced: serializable, but neither of a session nor in real time.
    run = history("0 0-1: ax1", "0 2-3: ax2", "0 4-5: rx1,")
    assert check_transactions(run).verdict is Verdict.INVALID
    assert check_transactions(run, "strong-session-serializable").verdict is Verdict.INVALID
    txns, order = proven(run, "serializable")
    assert isinstance(order, Order)
    assert refusal(txns, order.txns, BY_TIME) is not None


def test_weaker_models_allow_cycles_and_then_there_is_no_order(history: Callable[..., Run]) -> None:
    skew = history("0 0-9: rx-; wy1", "1 0-9: ry-; wx2", "2 20-29: rx2; ry1")
    assert check_transactions(skew).verdict is Verdict.INVALID
    result = check_transactions(skew, "snapshot-isolation")
    assert result.verdict is Verdict.VALID
    assert "an order of each key's versions" in result.details["certificate"]["text"]


def test_registers_whose_versions_nobody_tells(history: Callable[..., Run]) -> None:
    """Which write came first follows only from a read that came late."""
    run = history("0 0-90: wx1", "1 0-90: wx2", "2 5-80: rx2; rz-", "3 6-80: rx1; wz5", "4 95-99: rx1")
    _, order = proven(run)
    assert isinstance(order, Order)
    ids = [txn.operation.id for txn in order.txns]
    assert ids.index(1) < ids.index(0)


def test_a_search_that_gives_up_is_no_pass(store: Callable[..., Any]) -> None:
    run = store("serializable", random.Random("late"), False, unknown=0.1).run(1200, 8, 3)
    assert check_transactions(run).verdict is Verdict.VALID
    run.clock, run.seconds = iter(range(10**9)).__next__, 0.0
    result = check_transactions(run)
    assert result.verdict is Verdict.UNKNOWN
    assert "not proven" in result.summary


def test_revisions_tell_the_order(history: Callable[..., Run]) -> None:
    run = history("0 0-90: wx1", "1 0-90: wx2", "2 5-80: rx2", "3 6-80: rx1")
    for operation, revision in zip(run.objects, (3, 2, 2, 3), strict=True):
        operation.response = (*operation.response, ("revision", revision))  # type: ignore[misc]  # a tuple of pairs
    _, order = proven(run)
    assert isinstance(order, Order)
    assert [txn.operation.id for txn in order.txns] == [1, 2, 0, 3]


@pytest.mark.parametrize(
    "lines",
    [
        ["0 0-9 info: ax1; ay1", "1 20-29: rx1,; ry-"],
        ["0 0-9 info: wx1; wy1", "1 20-29: rx1; ry-"],
        ["0 0-9 info: wx1; wy1", "1 20-29: rx1", "1 30-39: ry-"],
        ["0 0-9: ax1; rx1,1"],
        ["0 0-9: ax1", "0 10-19: ax2; rx1,2,1,2"],
    ],
    ids=["torn list", "torn register", "torn register, two reads", "own append twice", "all twice"],
)
def test_half_a_transaction_of_a_client_that_timed_out_is_no_transaction(
    lines: list[str], history: Callable[..., Run]
) -> None:
    assert check_transactions(history(*lines)).verdict is Verdict.INVALID
