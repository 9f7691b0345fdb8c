"""Histories of a store that nobody watched: what its revisions did has to be inferred from the answers."""

from __future__ import annotations

import copy
import json
import random
from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest
from gauntlet.checkers.history import decoded
from gauntlet.checkers.registry import by_name
from gauntlet.checkers.verdict import CheckResult
from porcupine.exhaustive import has_order
from porcupine.history import Operation, Outcome
from porcupine.model import Model, Rejected
from porcupine.search import Verdict
from support.simulated_clients import EVERYTHING, Clients, simulated
from support.simulated_etcd import SEEDS, Etcd, Message, Process, Refused, Simulation

Alteration = Callable[[random.Random, list[Message]], bool]


def judged(lines: list[Message]) -> CheckResult:
    return by_name("etcd")(decoded(enumerate(lines, 1)))


def test_what_a_correct_store_did_is_valid() -> None:
    """Up to a third of the writes have no answer, and some stores were not new. Where nobody watched, that
    can leave a refusal unexplained (seed 2104): rarely, and it is never held against the store."""
    undecided = []
    for seed in SEEDS:
        result = judged(simulated(seed, watched=False).lines)
        assert result.verdict is not Verdict.INVALID, f"seed {seed}: {result.summary} {result.explanation}"
        if result.verdict is Verdict.UNKNOWN:
            undecided.append(seed)
    assert len(undecided) <= len(SEEDS) // 1000, undecided


# ---- against trying every order ----


class Sequential(Model[str]):
    """The simulated store as a model. A state is its content as text."""

    name = "simulated etcd"

    def __init__(self) -> None:
        self.stores: dict[str, Etcd] = {}

    def state(self, etcd: Etcd) -> str:
        name = repr((etcd.revision, sorted(etcd.past.items())))
        self.stores.setdefault(name, etcd)
        return name

    def init(self) -> str:
        return self.state(Etcd())

    def step(self, state: str, operation: Operation) -> str | Rejected:
        etcd, line = copy.deepcopy(self.stores[state]), self.lines[operation.id]
        try:
            answer: Any = etcd.do(line["rpc"], line["request"])
        except Refused as error:
            answer = str(error)
        if operation.is_unknown:
            return Rejected("no effect") if self.state(etcd) == state else self.state(etcd)
        due = line["response"] if line["outcome"] == "ok" else line["error"]["message"]
        return self.state(etcd) if answer == due else Rejected("another answer", answer, due)

    def judge(self, lines: list[Message]) -> bool | None:
        self.lines = lines
        operations = []
        for number, line in enumerate(lines):
            lost = line["outcome"] == "unknown"
            outcome = Outcome.UNKNOWN if lost else Outcome.OK
            times = line["call_ns"], None if lost else line["return_ns"]
            operations.append(Operation(number, number, *times, outcome, id=number))
        return has_order(operations, self)


def small(seed: int) -> list[Message]:
    """A few calls on two keys of a new store, a third of the writes without an answer."""
    simulation = Simulation(seed, unknown=0.35, slow=10)
    clients = Clients(simulation, repeats=seed % 2 == 0)
    clients.keys, clients.leases = ["a", "b"], []

    def one(client: int) -> Process:
        for _ in range(2):
            kind = simulation.rng.choice(["Put", "Put", "DeleteRange", "Txn", "Range", "Range"])
            make = {
                "Put": clients.put,
                "DeleteRange": clients.delete,
                "Txn": clients.txn,
                "Range": clients.range,
            }
            yield from simulation.call(client, f"KV/{kind}", make[kind]())
            yield simulation.pause()

    def play() -> Process:
        yield from simulation.call("first", "KV/Range", EVERYTHING)  # so it is known that the store was new
        for client in range(3):
            simulation.start(one(client))

    simulation.start(play())
    simulation.run()
    return simulation.lines


def another_revision(rng: random.Random, lines: list[Message]) -> bool:
    answered = [line for line in lines[1:] if line["outcome"] == "ok"]
    if answered:
        header = rng.choice(answered)["response"]["header"]
        header["revision"] = max(1, header["revision"] + rng.choice([-1, 1]))
    return bool(answered)


def one_forgotten(rng: random.Random, lines: list[Message]) -> bool:
    lines.pop(rng.randrange(1, len(lines)))
    return True


def as_it_was(_rng: random.Random, _lines: list[Message]) -> bool:
    return True


def another_pair(rng: random.Random, lines: list[Message]) -> bool:
    shown = [line for line in lines if line.get("response", {}).get("kvs")]
    if shown:
        name = rng.choice(["value", "mod_revision", "create_revision", "version"])
        kv = rng.choice(rng.choice(shown)["response"]["kvs"])
        kv[name] = "v9" if name == "value" else max(1, kv[name] + rng.choice([-1, 1]))
    return bool(shown)


@pytest.mark.parametrize("alter", [as_it_was, another_revision, one_forgotten, another_pair])
def test_short_ones_are_judged_as_trying_every_order_does(alter: Alteration) -> None:
    found: Counter[tuple[bool, str]] = Counter()
    for seed in SEEDS[: max(20, len(SEEDS) // 8)]:
        lines = json.loads(json.dumps(small(seed)))
        if not any(line["outcome"] == "ok" for line in lines) or not alter(
            random.Random(f"{seed}:short"), lines
        ):
            continue
        truth = Sequential().judge(lines)
        result = judged(lines)
        told = f"seed {seed}: {truth}, and the check: {result.summary} {result.explanation}"
        if truth is not None and result.exercised:
            assert result.verdict is not (Verdict.INVALID if truth else Verdict.VALID), told
            found[truth, result.verdict.value] += 1
    print(alter.__name__, dict(found))
    decided = sum(count for (_, verdict), count in found.items() if verdict != "unknown")
    assert decided > 0.8 * found.total(), found
