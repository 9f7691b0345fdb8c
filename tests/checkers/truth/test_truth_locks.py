"""Locks and elections whose holders follow one another by the book are valid; with one answer altered they
are not.

Some holders forget their lease and go on when it has run out: etcd promises no more than that their guarded
writes are refused. So what is altered is about holders whose lease certainly lived.
"""

from __future__ import annotations

import json
import random
from collections import Counter
from collections.abc import Callable
from itertools import pairwise

import pytest
from gauntlet.checkers.history import decoded
from gauntlet.checkers.registry import by_name
from gauntlet.checkers.verdict import CheckResult
from porcupine.search import Verdict
from support.simulated_etcd import ALL, SECOND, SEEDS, Message, Process, Simulation


def write(simulation: Simulation, client: int, key: str, token: int, value: str) -> Process:
    """Of the guarded resource."""
    compare = {"key": key, "target": "CREATE", "create_revision": token}
    request = {"compare": [compare], "success": [{"request_put": {"key": "resource", "value": value}}]}
    yield from simulation.call(client, "KV/Txn", request)


def lease_of(simulation: Simulation, client: int) -> Process:
    """Long enough for everything, or too short for its holder."""
    ttl = simulation.rng.choice([600, 600, 600, 2])
    granted = yield from simulation.call(client, "Lease/LeaseGrant", {"TTL": ttl})
    return None if granted is None else granted["ID"]


def contender(simulation: Simulation, client: int, turns: int) -> Process:
    rng, lease = simulation.rng, None
    for turn in range(turns):
        lease = lease or (yield from lease_of(simulation, client))
        token = None if lease is None else (yield from simulation.acquire(client, "l", lease))
        if token is None:
            yield from forget(simulation, lease)
            lease = None
            continue
        for number in range(rng.randint(1, 3)):
            yield from write(
                simulation, client, f"l/{lease:x}", token, simulation.value(f"{client}.{turn}.{number}")
            )
            yield rng.choice([0, 0, SECOND])
        yield from simulation.call(client, "Lock/Unlock", {"key": f"l/{lease:x}"})
    yield from forget(simulation, lease)


def forget(simulation: Simulation, lease: int | None) -> Process:
    """What a client that is gone left behind goes with its lease."""
    yield 0
    if lease in simulation.etcd.leases:
        simulation.do("Lease/LeaseRevoke", {"ID": lease})


def candidate(simulation: Simulation, client: int, turns: int) -> Process:
    rng, lease = simulation.rng, None
    for turn in range(turns):
        lease = lease or (yield from lease_of(simulation, client))
        value = simulation.value(f"{client}.{turn}")
        token = None if lease is None else (yield from simulation.acquire(client, "e", lease, value))
        if token is None:
            yield from forget(simulation, lease)
            lease = None
            continue
        leader = {"name": "e", "key": f"e/{lease:x}", "rev": token, "lease": lease}
        yield from simulation.call(client, "Election/Leader", {"name": "e"})
        for number in range(rng.randint(0, 2)):
            request = {"leader": leader, "value": simulation.value(f"{client}.{turn}.{number}")}
            yield from simulation.call(client, "Election/Proclaim", request)
            yield from simulation.call(client, "Election/Leader", {"name": "e"})
        yield from simulation.call(client, "Election/Resign", {"leader": leader})
        yield rng.choice([0, simulation.pause()])
    yield from forget(simulation, lease)


def simulated(seed: int, kind: str = "lock") -> list[Message]:
    rng = random.Random(f"{seed}:{kind}")
    simulation = Simulation(seed, unknown=rng.choice([0, 0, 0.1]), step=SECOND // 1000)
    left = rng.randint(2, 4)
    simulation.repeats = rng.random() < 0.3
    for lease in range(100, 100 + rng.choice([0, 0, 0, 1, 2])):  # they stand in the queue already
        simulation.left_behind(lease, f"{kind[0]}/{lease:x}")

    def one(client: int) -> Process:
        nonlocal left
        yield from (contender if kind == "lock" else candidate)(simulation, client, rng.randint(1, 4))
        left -= 1
        simulation.over = not left

    def play() -> Process:
        first = yield from simulation.call("first", "KV/Range", {"key": "\0", "range_end": ALL})
        start = first["header"]["revision"] + 1
        for member in simulation.members:
            asked = {"key": "\0", "range_end": ALL, "start_revision": start}
            simulation.start(simulation.watch(f"store {member}", member, asked))
        for client in range(left):
            simulation.start(one(client))
        if kind == "election":
            simulation.start(simulation.observe("observer", "e"))

    simulation.start(play())
    simulation.run()
    return simulation.lines


def judged(lines: list[Message], kind: str = "lock") -> CheckResult:
    run = decoded(enumerate(lines, 1))
    run.leader_changes = ()
    return by_name(kind)(run)


@pytest.mark.parametrize("kind", ["lock", "election"])
def test_what_went_by_the_book_is_valid(kind: str) -> None:
    for seed in SEEDS:
        result = judged(simulated(seed, kind), kind)
        told = f"seed {seed}: {result.summary} {result.explanation}"
        assert result.verdict is Verdict.VALID or not result.exercised, told


# ---- one answer altered ----

Alteration = Callable[[random.Random, list[Message]], bool]


def _answered(lines: list[Message], rpc: str) -> list[Message]:
    return [line for line in lines if line["rpc"] == rpc and line.get("outcome") == "ok"]


def _long(lines: list[Message]) -> set[int]:
    """The leases that live to the end."""
    grants = _answered(lines, "Lease/LeaseGrant")
    return {line["response"]["ID"] for line in grants if line["request"]["TTL"] == 600}


def _holds(lines: list[Message], take: str, leave: str) -> list[tuple[Message, Message]]:
    """(what acquired, what let go) of those with a long lease, in turn. Letting go without an answer may
    still take away a key that its client has later."""
    lost = {line["client"] for line in lines if line["rpc"] == leave and line["outcome"] == "unknown"}
    alive = _long(lines)
    found = []
    for taken in _answered(lines, take):
        after = [
            line
            for line in lines
            if line["rpc"] == leave
            and line["client"] == taken["client"]
            and line["call_ns"] >= taken["return_ns"]
        ]
        kept = taken["request"]["lease"] in alive and taken["client"] not in lost
        if after and after[0]["outcome"] == "ok" and kept:
            found.append((taken, after[0]))
    return sorted(found, key=lambda each: each[0]["return_ns"])


def _too_early(lines: list[Message], rng: random.Random, take: str, leave: str) -> bool:
    """One is told that it holds before the one before it has let go."""
    pairs = [
        (first, second)
        for first, second in pairwise(_holds(lines, take, leave))
        if first[0]["request"]["lease"] != second[0]["request"]["lease"]
        and first[0]["return_ns"] + 2 < first[1]["call_ns"]
        and second[0]["call_ns"] < first[1]["call_ns"]
    ]
    if pairs:
        first, second = rng.choice(pairs)
        second[0]["return_ns"] = max(first[0]["return_ns"], second[0]["call_ns"]) + 1
    return bool(pairs)


def locked_too_early(rng: random.Random, lines: list[Message]) -> bool:
    return _too_early(lines, rng, "Lock/Lock", "Lock/Unlock")


def elected_too_early(rng: random.Random, lines: list[Message]) -> bool:
    return _too_early(lines, rng, "Election/Campaign", "Election/Resign")


def somebody_elses_key(rng: random.Random, lines: list[Message]) -> bool:
    taken = _answered(lines, "Lock/Lock") + _answered(lines, "Election/Campaign")
    if taken:
        response = rng.choice(taken)["response"]
        response.get("leader", response)["key"] = "l/somebody"
    return bool(taken)


def _writes(lines: list[Message]) -> list[Message]:
    """Guarded ones that succeeded."""
    return [line for line in _answered(lines, "KV/Txn") if line["response"].get("succeeded")]


def a_holder_refused(rng: random.Random, lines: list[Message]) -> bool:
    writes = [
        write
        for taken, left in _holds(lines, "Lock/Lock", "Lock/Unlock")
        for write in _writes(lines)
        if write["client"] == taken["client"] and taken["return_ns"] <= write["call_ns"] <= left["call_ns"]
    ]
    if writes:
        response = rng.choice(writes)["response"]
        del response["succeeded"], response["responses"]
    return bool(writes)


def a_late_write(rng: random.Random, lines: list[Message]) -> bool:
    """A former holder's, carried out behind that of the next one."""
    writes = sorted(_writes(lines), key=lambda line: line["response"]["header"]["revision"])
    tokens = [line["request"]["compare"][0]["create_revision"] for line in writes]
    if len(set(tokens)) > 1:
        writes[0]["response"]["header"]["revision"] = writes[-1]["response"]["header"]["revision"] + 1
    return len(set(tokens)) > 1


def an_older_leader(rng: random.Random, lines: list[Message]) -> bool:
    shown = _answered(lines, "Election/Leader")
    pairs = [
        (one, other)
        for one in shown
        for other in shown
        if one["response"]["kv"]["create_revision"] < other["response"]["kv"]["create_revision"]
        and one["response"]["header"]["revision"] < other["response"]["header"]["revision"]
    ]
    later = [
        (one, other, last)
        for one, other in pairs
        for last in shown
        if last["response"]["header"]["revision"] > other["response"]["header"]["revision"]
    ]
    if later:
        one, _, last = rng.choice(later)
        last["response"]["kv"] = one["response"]["kv"]
    return bool(later)


def an_observer_that_goes_back(rng: random.Random, lines: list[Message]) -> bool:
    told = [line for line in lines if line["rpc"] == "Election/Observe" and "response" in line]
    if len(told) > 1:
        place = rng.randrange(len(told) - 1)
        one, other = told[place], told[place + 1]
        one["response"], other["response"] = other["response"], one["response"]
    return len(told) > 1


def proclaimed_after_it_resigned(rng: random.Random, lines: list[Message]) -> bool:
    proclaimed = _answered(lines, "Election/Proclaim")
    pairs = [
        (one, gone)
        for one in proclaimed
        for gone in _answered(lines, "Election/Resign")
        if one["request"]["leader"] == gone["request"]["leader"]
    ]
    if pairs:
        one, gone = rng.choice(pairs)
        one |= {"client": "late", "call_ns": gone["return_ns"] + 1, "return_ns": gone["return_ns"] + 2}
    return bool(pairs)


ALTERATIONS: dict[str, list[Alteration]] = {
    "lock": [locked_too_early, somebody_elses_key, a_holder_refused, a_late_write],
    "election": [
        elected_too_early,
        somebody_elses_key,
        an_older_leader,
        an_observer_that_goes_back,
        proclaimed_after_it_resigned,
    ],
}


@pytest.mark.parametrize("kind", ["lock", "election"])
def test_with_one_answer_altered_it_is_not(kind: str) -> None:
    done: Counter[str] = Counter()
    for seed in SEEDS:
        rng = random.Random(f"{seed}:altered")
        alter = ALTERATIONS[kind][seed % len(ALTERATIONS[kind])]
        lines = json.loads(json.dumps(simulated(seed, kind)))
        if alter(rng, lines):
            result = judged(lines, kind)
            assert result.verdict is Verdict.INVALID, f"seed {seed}, {alter.__name__}: {result.summary}"
            done[alter.__name__] += 1
    assert len(done) == len(ALTERATIONS[kind]), done


@pytest.mark.parametrize("kind", ["lock", "election"])
def test_one_history_is_judged_by_all_checks(kind: str) -> None:
    for seed in SEEDS[: len(SEEDS) // 10]:
        run = decoded(enumerate(simulated(seed, kind), 1))
        run.leader_changes = ()
        for name in ("etcd", "watch", "lease", kind):
            result = by_name(name)(run)
            assert result.verdict is Verdict.VALID or not result.exercised, (
                f"seed {seed}, {name}: {result.summary} {result.explanation}"
            )
