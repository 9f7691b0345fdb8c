"""Leases that were granted, kept, revoked and left to run out by the book are valid; with one answer altered
they are not.

What no judge can find: an end within the bounds that etcd leaves open (a lease may stay for some seconds, and
a keep-alive without an answer may have renewed it). Nor can it know what a lease had been granted before the
recording began: such histories are not altered.
"""

from __future__ import annotations

import json
import random
from collections import Counter
from collections.abc import Callable

from gauntlet.checkers.history import decoded
from gauntlet.checkers.registry import by_name
from gauntlet.checkers.verdict import CheckResult
from porcupine.search import Verdict
from support.simulated_etcd import SECOND, SEEDS, Message, Process, Simulation, message


def holder(simulation: Simulation, client: int, turns: int) -> Process:
    """Grants a lease, attaches a key, keeps it for a while, and lets it go in one way or another. It may have
    one from before the recording began."""
    rng, key = simulation.rng, f"k{client}"
    if 100 + client in simulation.etcd.leases:
        yield from keep(simulation, client, key, 100 + client, 3)
    for turn in range(turns):
        ttl = rng.randint(2, 9)
        asked = message(ID=rng.choice([0, 100 + client]), TTL=ttl)
        granted = yield from simulation.call(client, "Lease/LeaseGrant", asked)
        if granted is None:
            yield 5 * SECOND
            continue
        put = {"key": key, "value": simulation.value(f"{client}.{turn}"), "lease": granted["ID"]}
        yield from simulation.call(client, "KV/Put", put)
        yield from keep(simulation, client, key, granted["ID"], ttl)


def keep(simulation: Simulation, client: int, key: str, lease: int, ttl: int) -> Process:
    rng = simulation.rng
    for _ in range(rng.randint(0, 5)):
        yield int(rng.uniform(0.1, 0.7) * ttl * SECOND)
        yield from simulation.renew(client, lease)
        yield from look(simulation, client, key, lease)
    match rng.randrange(4):
        case 0:
            yield from simulation.call(client, "Lease/LeaseRevoke", {"ID": lease})
        case 1:
            yield from simulation.call(client, "KV/Put", {"key": key, "value": simulation.value("free")})
        case 2:
            yield from simulation.call(client, "KV/DeleteRange", {"key": key})
    yield int(rng.uniform(0, 1.5) * ttl * SECOND)
    yield from look(simulation, client, key, lease)


def look(simulation: Simulation, client: object, key: str, lease: int) -> Process:
    yield from simulation.call(client, "Lease/LeaseTimeToLive", {"ID": lease, "keys": True})
    yield from simulation.call(client, "KV/Range", {"key": key})


def simulated(seed: int, late: bool = False) -> list[Message]:
    """late: may the recording begin when there are leases already?"""
    rng = random.Random(f"{seed}:leases")
    simulation = Simulation(seed, unknown=rng.choice([0, 0.1, 0.2]), step=SECOND // 1000)
    clients = rng.randint(1, 3)
    simulation.repeats = rng.random() < 0.3
    for client in range(clients if late and rng.random() < 0.5 else 0):
        simulation.left_behind(100 + client, f"k{client}")

    def curious() -> Process:
        for _ in range(10):
            yield rng.randint(0, 4 * SECOND)
            client = rng.randrange(clients)
            yield from look(simulation, "curious", f"k{client}", 100 + client)

    for client in range(clients):
        simulation.start(holder(simulation, client, rng.randint(1, 4)))
    simulation.start(curious())
    simulation.run()
    return simulation.lines


def judged(lines: list[Message], election_ms: int | None = None) -> CheckResult:
    run = decoded(enumerate(lines, 1))
    run.leader_changes, run.election_ms = (), election_ms
    return by_name("lease")(run)


def test_leases_by_the_book_are_valid() -> None:
    for seed in SEEDS:
        lines = simulated(seed, late=True)
        result = judged(lines)
        any_lease = any(line.get("response", {}).get("TTL", 0) > 0 for line in lines)
        allowed = {Verdict.VALID} if any_lease else {Verdict.VALID, Verdict.UNKNOWN}
        assert result.verdict in allowed, f"seed {seed}: {result.summary} {result.explanation}"


# ---- one answer altered ----

Alteration = Callable[[random.Random, list[Message]], bool]


def _asked(lines: list[Message], alive: bool) -> list[Message]:
    """Questions for leases with time left, or for such as were gone."""
    return [
        line
        for line in lines
        if line.get("outcome") == "ok"
        and line["rpc"] == "Lease/LeaseTimeToLive"
        and (line["response"].get("TTL", 0) > 1 if alive else line["response"].get("TTL") == -1)
    ]


def _kept(lines: list[Message], line: Message) -> bool:
    """Did its client know that the lease lives: renewed or granted a moment ago, and nobody revokes it?"""
    number, called = line["request"]["ID"], line["call_ns"]
    for each in lines:
        if each["rpc"] == "Lease/LeaseRevoke" and each["request"]["ID"] == number:
            return False
    for each in lines:
        answer = each.get("response", {})
        granted = each["rpc"] == "Lease/LeaseGrant" and each.get("return_ns", called) < called
        renewed = each["rpc"] == "Lease/LeaseKeepAlive" and each["at_ns"] < called
        if (granted or renewed) and answer.get("ID") == number and answer.get("TTL", 0) > 0:
            back = each["return_ns"] if granted else each["at_ns"]
            if called < back + answer["TTL"] * SECOND // 2 - SECOND:
                return True
    return False


def gone_early(rng: random.Random, lines: list[Message]) -> bool:
    asked = [line for line in _asked(lines, alive=True) if _kept(lines, line)]
    if asked:
        response = rng.choice(asked)["response"]
        response["TTL"] = -1
        response.pop("grantedTTL")
        response.pop("keys", None)
    return bool(asked)


def much_too_long(rng: random.Random, lines: list[Message]) -> bool:
    asked = _asked(lines, alive=True)
    if asked:
        response = rng.choice(asked)["response"]
        response["TTL"] = response["grantedTTL"] + 1
    return bool(asked)


def _of_a_known_grant(lines: list[Message]) -> list[Message]:
    """Questions for leases with time left. Before a grant is answered, its id may be that of an older one."""
    grants = [line for line in lines if line["rpc"] == "Lease/LeaseGrant" and "response" in line]
    return [
        line
        for line in _asked(lines, alive=True)
        for number, called in [(line["request"]["ID"], line["call_ns"])]
        if any(each["response"]["ID"] == number and each["return_ns"] <= called for each in grants)
    ]


def another_ttl(rng: random.Random, lines: list[Message]) -> bool:
    asked = _of_a_known_grant(lines)
    if asked:
        rng.choice(asked)["response"]["grantedTTL"] += 10
    return bool(asked)


def a_key_that_is_not_its(rng: random.Random, lines: list[Message]) -> bool:
    asked = _of_a_known_grant(lines)
    if asked:
        rng.choice(asked)["response"]["keys"] = ["somebody's"]
    return bool(asked)


def back_again(rng: random.Random, lines: list[Message]) -> bool:
    """Gone for one question, there for the next one of the same client; nobody grants it anew."""
    gone = _asked(lines, alive=False)
    pairs = [
        (one, other)
        for one in gone
        for other in gone
        if one["request"] == other["request"] and one["return_ns"] < other["call_ns"]
        if not any(_may_grant(line, one, other) for line in lines)
    ]
    if pairs:
        _, other = rng.choice(pairs)
        other["response"] |= {"TTL": 3, "grantedTTL": 9}
    return bool(pairs)


def _may_grant(line: Message, one: Message, other: Message) -> bool:
    """One without an answer may happen late."""
    if line["rpc"] != "Lease/LeaseGrant":
        return False
    until = line["return_ns"] + (10 * SECOND if line["outcome"] == "unknown" else 0)
    number = line.get("response", line["request"]).get("ID", 0)
    return (
        number in (0, one["request"]["ID"])
        and until >= one["call_ns"]
        and line["call_ns"] <= other["return_ns"]
    )


ALTERATIONS: list[Alteration] = [gone_early, much_too_long, another_ttl, a_key_that_is_not_its, back_again]


def test_with_one_answer_altered_they_are_not() -> None:
    done: Counter[str] = Counter()
    for seed in SEEDS:
        rng = random.Random(f"{seed}:altered")
        alter = ALTERATIONS[seed % len(ALTERATIONS)]
        lines = json.loads(json.dumps(simulated(seed)))
        if alter(rng, lines):
            result = judged(lines, election_ms=1000)  # else a lost grant may have been raised to 75 s
            assert result.verdict is Verdict.INVALID, f"seed {seed}, {alter.__name__}: {result.summary}"
            done[alter.__name__] += 1
    assert len(done) == len(ALTERATIONS), done
