"""Stores of known isolation: no anomaly beyond their level; and brute force: every refutation is
confirmed."""

from __future__ import annotations

import itertools
import random
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, cast

import pytest
from gauntlet.checkers.history import Run
from gauntlet.checkers.txn import check_transactions
from gauntlet.checkers.txn.anomalies import NO_ORDER
from porcupine import History, Operation, Outcome, Verdict
from support.simulated_etcd import HISTORIES

MakeStore = Callable[..., Any]

SERIALIZABLE = "serializable"
SNAPSHOT = {"G2-item"}
READ_COMMITTED = {"G-single", "G-nonadjacent", "G2-item", "lost-update", "internal"}
READ_UNCOMMITTED = READ_COMMITTED | {"G0", "G1a", "G1b", "G1c", "dirty-update", "cyclic-versions"}


def found(run: Run) -> set[str]:
    """The anomalies, whichever clock they needed to be seen."""
    result = check_transactions(run)
    names = result.details["by_value"]["anomalies"] if "by_value" in result.details else ()
    return {name.removesuffix("-process").removesuffix("-realtime") for name in names}


@pytest.mark.parametrize("lists", [True, False], ids=["lists", "registers"])
def test_a_serializable_store_shows_nothing(store: MakeStore, lists: bool) -> None:
    """Where a value is written twice, nobody can tell who saw whom."""
    for seed in range(2 * HISTORIES):
        rng = random.Random(f"{seed}:serializable")
        drawn = {"tick": rng.choice([1, 1, 3, 20]), "values": rng.choice([0, 0, 0, 3, 30])}
        drawn["revision"] = rng.choice([0, 1, rng.randrange(1, 1 << 40)])
        made = store("serializable", rng, lists, failing=0.1, unknown=0.1, **drawn)
        run = made.run(rng.randint(2, 40), clients=rng.randint(1, 6), keys=rng.randint(1, 4))
        result = check_transactions(run)
        undecided = result.verdict is Verdict.UNKNOWN and (drawn["values"] or not result.exercised)
        assert result.verdict is Verdict.VALID or undecided, (seed, result.summary, result.explanation)


@pytest.mark.parametrize("lists", [True, False], ids=["lists", "registers"])
@pytest.mark.parametrize(
    ("level", "allowed", "model", "must"),
    [
        ("snapshot", SNAPSHOT, "strong-snapshot-isolation", {"G2-item"}),
        ("read-committed", READ_COMMITTED, "strong-read-committed", {"G-single", "lost-update", "internal"}),
        ("read-uncommitted", READ_UNCOMMITTED, None, {"G0", "G1a", "G1b", "G1c", "G-single"}),
    ],
)
def test_a_weaker_store_shows_what_its_level_allows(
    store: MakeStore, lists: bool, level: str, allowed: set[str], model: str | None, must: set[str]
) -> None:
    seen: Counter[str] = Counter()
    for seed in range(HISTORIES):
        rng = random.Random(f"{seed}:{level}")
        made = store(level, rng, lists, failing=0.1, unknown=0.1)
        run = made.run(rng.randint(4, 40), clients=rng.randint(2, 6), keys=rng.randint(1, 4))
        names = found(run)
        assert names <= allowed, (seed, names, check_transactions(run).explanation)
        if model is not None and names:
            assert check_transactions(run, model).verdict is Verdict.VALID, (seed, names)
        seen.update(names)
    wanted = must if lists else must - {"G0"}  # the order of a register's versions is seldom known
    assert not [name for name in wanted if not seen[name]], seen


def explainable(operations: Sequence[Operation], realtime: bool, clients: bool = False) -> bool:
    """Is there a serial order? Tries all: every subset of the unknown ones, every permutation.
    clients: where times are equal, each has still asked one thing after the other."""
    known = [each for each in operations if each.outcome is Outcome.OK]
    unknown = [each for each in operations if each.outcome is Outcome.UNKNOWN]

    def micros(operation: Operation) -> Any:
        call, response = cast(Any, operation.call), cast(Any, operation.response)
        return dict(response)["txn"] if operation.is_ok else call[1]

    def fits(order: tuple[Operation, ...]) -> bool:
        state: dict[Any, tuple[Any, ...]] = {}
        for operation in order:
            for f, key, value in micros(operation):
                if f == "r":
                    values = state.get(key, ())
                    wanted = value if isinstance(value, tuple) else (value,) if value is not None else None
                    got = values if isinstance(value, tuple) else values[-1:] or None
                    if operation.is_ok and (wanted or None) != (got or None):
                        return False
                else:
                    state[key] = (*state.get(key, ()), value)
        return True

    def timely(order: tuple[Operation, ...]) -> bool:
        for i, operation in enumerate(order):
            for later in order[i + 1 :]:
                its_own = clients and later.client == operation.client and later.id < operation.id
                if later.is_ok and (its_own or (later.return_time_ns or 0) < operation.call_time_ns):
                    return False
        return True

    for size in range(len(unknown) + 1):
        for chosen in itertools.combinations(unknown, size):
            for order in itertools.permutations([*known, *chosen]):
                if (not realtime or timely(order)) and fits(order):
                    return True
    return False


def bend(rng: random.Random, run: Run) -> Run:
    """Other values in some reads: those of other reads, of other keys, cut or empty."""
    operations = []
    for operation in run.objects:
        response: Any = operation.response
        if operation.is_ok and rng.random() < 0.4:
            micro = [
                (f, key, _other(rng, value)) if f == "r" and rng.random() < 0.6 else (f, key, value)
                for f, key, value in dict(response)["txn"]
            ]
            response = (("txn", tuple(micro)),)
        operations.append(
            Operation(
                operation.client,
                operation.call,
                operation.call_time_ns,
                operation.return_time_ns,
                operation.outcome,
                response,
            )
        )
    return Run(objects=History(operations))


def _other(rng: random.Random, value: Any) -> Any:
    if isinstance(value, tuple):
        return rng.choice([value[:-1], value[1:], value[::-1], (*value, rng.randint(1, 8))])
    return rng.choice([None, rng.randint(1, 8)])


@pytest.mark.parametrize("lists", [True, False], ids=["lists", "registers"])
def test_the_verdict_is_that_of_trying_every_order(store: MakeStore, lists: bool) -> None:
    agreed: Counter[bool] = Counter()
    searched = 0
    for seed in range(2 * HISTORIES):
        rng = random.Random(f"{seed}:brute")
        level = rng.choice(["serializable", "snapshot", "read-committed", "read-uncommitted"])
        made = store(level, rng, lists, failing=0.1, unknown=0.1, tick=rng.choice([1, 1, 4]))
        run = made.run(rng.randint(2, 6), clients=rng.randint(1, 4), keys=rng.randint(1, 3), longest=3)
        if rng.random() < 0.5:
            run = bend(rng, run)
        operations = list(run.objects)
        for model, realtime in (("serializable", False), ("strict-serializable", True)):
            result = check_transactions(run, model)
            if result.verdict is Verdict.UNKNOWN and not any(each.is_ok for each in operations):
                continue
            possible = explainable(operations, realtime)
            expected = {Verdict.VALID} if possible else {Verdict.INVALID}
            if (
                realtime
                and possible
                and result.verdict is Verdict.INVALID
                and not explainable(operations, True, True)
            ):
                continue
            assert result.verdict in expected, (seed, model, result)
            agreed[possible] += 1
            searched += NO_ORDER in result.summary
    assert min(agreed[True], agreed[False]) > HISTORIES / 4
    assert lists or searched, "every refutation of registers was found by a rule"
