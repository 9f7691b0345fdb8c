"""States that grow count against the memory budget, and never cost a verdict that is certain."""

import random
import subprocess
import sys

import pytest
from porcupine import Budget, Model, Operation, Rejected, Verdict, check
from porcupine.models import Kv, Set, Stack
from porcupine.shrink import Shrinker
from porcupine.tree import Tree


def one_after_the_other(calls):
    return [Operation(0, call, 2 * at, 2 * at + 1) for at, call in enumerate(calls)]


class Journal(Model):
    """Its state is small itself, and holds all its weight one level down."""

    def init(self):
        return 0, ()

    def step(self, state, operation):
        return (
            Rejected("never") if operation.call == ("fail",) else (state[0] + 1, (*state[1], operation.call))
        )

    def partition(self, operations):
        return {key: [each for each in operations if each.client == key] for key in (1, 0)}


class OwnSet(Set):
    def partition(self, operations):
        return {None: operations}


class Shared(Model):
    def init(self):
        return Tree()

    def step(self, state, operation):
        return state.put(b"%d" % operation.call[1], 1)


@pytest.mark.parametrize(
    ("model", "name"), [(Journal(), "add"), (OwnSet(), "add"), (Stack(), "push"), (Shared(), "put")]
)
def test_the_budget_counts_what_states_hold_and_not_what_they_share(model, name):
    history = one_after_the_other((name, number) for number in range(4000))
    result = check(history, model, budget=Budget(memory_bytes=20_000_000), kernel="python")
    assert result.verdict is (Verdict.VALID if isinstance(model, Shared) else Verdict.UNKNOWN)
    assert ("memory" in result.reason) != isinstance(model, Shared)


def test_states_that_the_search_cannot_meet_again_are_let_go(monkeypatch):
    monkeypatch.setattr("porcupine.search.STATE_BYTES", 1_000_000)
    history = one_after_the_other(("push", number) for number in range(2000))
    history.append(Operation(0, ("pop",), 9000, 9001, response=7))
    result = check(history, Stack(), budget=Budget(memory_bytes=3_000_000), kernel="python", explained=False)
    assert result.verdict is Verdict.INVALID
    assert result.parts[0].found.dead_ends[0].state[0] == 1999


def test_what_the_model_of_a_map_learns_is_bounded(monkeypatch):
    history = one_after_the_other(("append", "k", f"{number} ") for number in range(50))
    history.append(Operation(0, ("get", "k"), 200, 201, response="".join(each.call[2] for each in history)))
    assert type(Kv().for_part(history)) is not Kv
    monkeypatch.setattr("porcupine.models.kv.MOST_LEARNED", 1000)
    assert type(Kv().for_part(history)) is Kv
    assert check(history, Kv(), kernel="python")


def test_memory_that_runs_out_later_leaves_the_verdict(monkeypatch):
    def out_of_memory(*_):
        raise MemoryError

    class Hungry(Journal):
        def step(self, state, operation):
            return out_of_memory() if operation.client == 0 else super().step(state, operation)

    monkeypatch.setattr(Shrinker, "shrink", out_of_memory)
    result = check([Operation(1, ("fail",), 0, 1), Operation(0, ("add", 1), 0, 1)], Hungry())
    assert [part.verdict for part in result.parts] == [Verdict.INVALID, Verdict.UNKNOWN]
    assert result.verdict is Verdict.INVALID
    assert result.explanation.text


def set_test(adds, removed):
    """Ten clients add; then one element is missing from the read."""
    rng, running, elements = random.Random(adds), {}, iter(range(adds))
    events = []
    for element in elements:
        while (client := rng.randrange(10)) in running:
            events.append((client, "ok", "add", running.pop(client)))
        events.append((client, "invoke", "add", running.setdefault(client, element)))
    events += [(client, "ok", "add", element) for client, element in running.items()]
    events += [(0, kind, "remove", adds // 2) for kind in ("invoke", "ok") if removed]
    left = " ".join(str(element) for element in range(adds) if element != adds // 2)
    events += [(0, "invoke", "read", "nil"), (0, "ok", "read", f"#{{{left}}}")]
    return "".join("{{:process {} :type :{} :f :{} :value {}}}\n".format(*event) for event in events)


@pytest.mark.integration
@pytest.mark.skipif(sys.platform != "linux", reason="other systems do not enforce ulimit -v")
@pytest.mark.parametrize(
    ("program", "adds", "removed"),
    [
        ("gauntlet.harness check", 4990, False),
        ("gauntlet.harness check", 20_000, True),
        ("porcupine", 3000, False),
    ],
)
def test_a_large_set_is_decided_within_a_gigabyte(program, adds, removed):
    command = ["sh", "-c", f'ulimit -v 1000000; exec "$0" -m {program} - --model set', sys.executable]
    done = subprocess.run(command, input=set_test(adds, removed), capture_output=True, text=True, check=False)
    assert done.stdout.startswith("VALID" if removed else "INVALID"), done
