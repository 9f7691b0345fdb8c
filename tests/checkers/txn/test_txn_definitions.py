"""Every isolation level against its definition, by trying every order of every key's versions."""

import functools
import itertools
import random
from collections import Counter

import pytest
from gauntlet.checkers.history import Run
from gauntlet.checkers.txn import MODELS, check_transactions
from gauntlet.checkers.txn.records import read_txns
from gauntlet.checkers.txn.registers import Registers
from gauntlet.checkers.txn.versions import decide
from porcupine import History, Operation, Outcome, Verdict
from support.simulated_etcd import HISTORIES


def drawn(rng, lists):
    """Each read returns some state of its key: mostly one that a transaction left."""
    keys, values = "xyz"[: rng.randint(1, 3)], itertools.count(1)
    write, txns, busy = "append" if lists else "w", [], Counter()
    for _ in range(rng.randint(2, 6)):
        micro = [(rng.choice(["r", write]), rng.choice(keys), next(values)) for _ in range(rng.randint(1, 4))]
        client = rng.randrange(4)
        called = busy[client] + rng.randint(1, 4)
        busy[client] = called + rng.randint(1, 9)
        outcome = rng.choices([Outcome.OK, Outcome.UNKNOWN, Outcome.FAILED], [20, 2, 1])[0]
        txns.append((client, called, busy[client], outcome, micro))
    blur, wild = rng.choice([0, 3, 30]), rng.choice([0, 0, 0.15])
    commits = sorted(range(len(txns)), key=lambda number: txns[number][2] + rng.gauss(0, blur))
    operations = []
    for number, (client, called, returned, outcome, micro) in enumerate(txns):
        done, states, earlier = [], {}, commits[: commits.index(number)]
        earlier = [each for each in earlier if txns[each][3] is not Outcome.FAILED or wild]
        seen = earlier[: rng.randint(len(earlier) // 2, len(earlier))]
        for f, key, value in micro:
            if key not in states or rng.random() < wild:
                if rng.random() < 0.4:
                    seen = earlier[: rng.randint(0, len(earlier))]
                if rng.random() < wild:
                    seen = rng.sample(commits, rng.randint(0, len(commits)))
                state = [
                    v for each in seen if each != number for g, k, v in txns[each][4] if g != "r" and k == key
                ]
                if state and rng.random() < wild:
                    del state[rng.randrange(len(state))]
                states[key] = state
            if f != "r":
                states[key].append(value)
            elif lists:
                value = tuple(states[key])
            else:
                value = states[key][-1] if states[key] else None
            done.append((f, key, value))
        call = ("txn", tuple((f, key, None if f == "r" else value) for f, key, value in micro))
        response = (("txn", tuple(done)),) if outcome is Outcome.OK else None
        operations.append(Operation(client, call, called, returned, outcome, response))
    return History(operations)


def closure(edges):
    while more := {(a, d) for a, b in edges for c, d in edges if b == c} - edges:
        edges = edges | more
    return edges


def acyclic(edges):
    return all(a != b for a, b in closure(edges))


def levels_kept(history, lists):
    """None for lists that no single order explains: read-uncommitted has no definition for those."""
    micro = {each: dict(each.response)["txn"] if each.is_ok else each.call[1] for each in history}
    author = {value: txn for txn in history for f, _, value in micro[txn] if f != "r"}
    written = {
        (txn, key): [v for g, k, v in micro[txn] if g != "r" and k == key] for txn in history for key in "xyz"
    }
    reads, internal, shown = [], False, set()  # of others: (txn, key, values, position)
    for txn in (each for each in history if each.is_ok):
        state = {}
        for position, (f, key, value) in enumerate(micro[txn]):
            own = tuple(v for g, k, v in micro[txn][:position] if g != "r" and k == key)
            if f != "r":
                if not lists or key in state:
                    state[key] = (*state[key], value) if lists else (value,)
                continue
            values = value if lists else (value,) * (value is not None)
            internal |= state.get(key, values) != values
            state[key] = values
            shown |= set(values)
            if lists and values[len(values) - len(own) :] != own:
                return None
            if lists or values != own[-1:] or not own:
                reads.append((txn, key, values[: len(values) - len(own) * lists], position))
    happened = [t for t in history if t.is_ok or (t.is_unknown and any(author[v] is t for v in shown))]
    dirty = any(
        any(author[v] not in happened for v in values) or values[-1] != written[author[values[-1]], key][-1]
        for _, key, values, _ in reads
        if values
    )
    reads = [(txn, key, values, author[values[-1]] if values else None, at) for txn, key, values, at in reads]
    wr = {(source, txn) for txn, _, _, source, _ in reads if source}
    process = {(a, b) for a in happened for b in happened if a.is_ok and a.client == b.client and a.id < b.id}
    time = {(a, b) for a in happened for b in happened if a.is_ok and a.return_time_ns < b.call_time_ns}
    if lists:
        for (_, key, one, *_), (_, other_key, other, *_) in itertools.combinations(reads, 2):
            if key == other_key and one[: len(other)] != other[: len(one)]:
                return None
    kept = set()
    for orders in itertools.product(
        *(itertools.permutations(t for t in happened if written[t, key]) for key in "xyz")
    ):
        order = {key: (None, *each) for key, each in zip("xyz", orders, strict=True)}

        def later(key, txn, order=order):
            return order[key][order[key].index(txn) + 1 :] if txn in order[key] else ()

        def writes_after(txn, key, at):
            return any(f != "r" and k == key for f, k, _ in micro[txn][at:])

        if lists:
            whole = {key: [v for txn in order[key][1:] for v in written[txn, key]] for key in "xyz"}
            committed = ((key, [v for v in values if author[v] in happened]) for _, key, values, *_ in reads)
            if any(values != whole[key][: len(values)] for key, values in committed):
                continue
        elif any(
            source in happened and writes_after(txn, key, at) and txn not in later(key, source)
            for txn, key, _, source, at in reads
        ):
            continue
        ww = {pair for each in orders for pair in itertools.combinations(each, 2)}
        rw = {
            (txn, other)
            for txn, key, _, source, _ in reads
            for other in later(key, source)
            if other is not txn
        }
        for prefix, given in (("", set()), ("strong-session-", process), ("strong-", process | time)):
            if acyclic(ww | given):
                kept.add(f"{prefix}read-uncommitted")
            if dirty or not acyclic(flow := ww | wr | given):
                continue
            kept.add(f"{prefix}read-committed")
            if not internal and acyclic(flow | {(a, d) for a, b in flow for c, d in rw if b is c}):
                kept.add(f"{prefix}snapshot-isolation")
            if not internal and acyclic(flow | rw):
                kept |= {f"{prefix}serializable".replace("strong-ser", "strict-ser"), "repeatable-read"}
        if dirty or not acyclic(ww | wr):
            continue
        saw = {(txn, author[value]) for txn, _, values, *_ in reads for value in values}
        if not internal and not rw & saw:
            kept.add("read-atomic")
        if all(
            later(key, source)[0] is txn
            for txn, key, _, source, at in reads
            if writes_after(txn, key, at) and not any(f != "r" and k == key for f, k, _ in micro[txn][:at])
        ):
            kept.add("cursor-stability")
        if closure(ww | wr).isdisjoint((b, a) for a, b in rw):
            kept |= {"consistent-view", *["parallel-snapshot-isolation"] * (not internal)}
    return kept


def compare(seed, lists, counts):
    history = drawn(random.Random(seed), lists)
    writers = Counter(key for each in history for key in {k for f, k, _ in each.call[1] if f != "r"})
    if not any(each.is_ok for each in history) or sum(max(0, n - 2) for n in writers.values()) > 3:
        return
    kept = levels_kept(history, lists)
    for model in MODELS:
        result = check_transactions(Run(objects=history), model)
        assert result.verdict is not Verdict.UNKNOWN, (seed, model, result.summary)
        if kept is not None:
            assert (result.verdict is Verdict.VALID) == (model in kept), (seed, model, result.summary)
            assert kept.isdisjoint(result.details["refuted_models"]), (seed, model)
            counts[model, result.verdict] += 1
            counts["searched"] += result.summary.startswith(("no-order", "fractured-read"))


@pytest.mark.parametrize("lists", [True, False], ids=["lists", "registers"])
def test_every_level_has_the_verdict_of_its_definition(lists):
    counts = Counter()
    for seed in range(max(80, HISTORIES)):  # fewer do not refute every level
        compare(seed, lists, counts)
    assert all(counts[model, Verdict.VALID] for model in MODELS)
    assert all(counts[model, Verdict.INVALID] for model in MODELS if "uncommitted" not in model)
    assert counts["searched"]


def lagging(rng, count, keys, lag, snapshots):
    """Transaction i commits at time i. Readers see a state up to `lag` commits old; with `snapshots`, so do
    writers, unless they would miss a write of a key that they write."""
    states, operations, values = [{}], [], itertools.count(1)
    for number in range(count):
        micro = [(rng.choice("rww"), key) for key in rng.sample(range(keys), rng.randint(1, 3))]
        written = [key for f, key in micro if f == "w"]
        seen = states[max(0, number - rng.randint(0, lag))]
        if (written and not snapshots) or any(seen.get(key) != states[-1].get(key) for key in written):
            seen = states[-1]
        done = tuple((f, key, seen.get(key) if f == "r" else next(values)) for f, key in micro)
        states.append(states[-1] | {key: value for f, key, value in done if f == "w"})
        call = ("txn", tuple((f, key, None if f == "r" else value) for f, key, value in done))
        times = 10 * number - rng.randint(0, 80), 10 * number + rng.randint(0, 80)
        operations.append(Operation(number, call, *times, response=(("txn", done),)))
    return History(operations)


def has_schedule(history, snapshots):
    """Tries every order of begins and commits; without `snapshots`, a commit follows its begin at once."""
    txns = [dict(each.response)["txn"] for each in history]
    writes = [{key: value for f, key, value in micro if f == "w"} for micro in txns]

    @functools.cache
    def goes_on(left, running, state):
        held = dict(state)
        for number in running:
            if goes_on(left, running - {number}, frozenset((held | writes[number]).items())):
                return True
        for number in left if snapshots or not running else ():
            reads = all(held.get(key) == value for f, key, value in txns[number] if f == "r")
            alone = all(writes[number].keys().isdisjoint(writes[other]) for other in running)
            if reads and alone and goes_on(left - {number}, running | {number}, state):
                return True
        return not (left or running)

    return goes_on(frozenset(range(len(txns))), frozenset(), frozenset())


def test_the_search_alone_agrees_with_every_schedule():
    """On histories that need guesses, and without the rules, which would find most anomalies first."""
    verdicts = Counter()
    for seed in range(HISTORIES):
        rng = random.Random(seed)
        history = list(lagging(rng, 7, rng.randint(3, 5), 7, snapshots=True))
        written = [micro[1:] for each in history for micro in each.call[1] if micro[0] == "w"]
        for number in range(rng.randint(0, 2)):
            reads = tuple(("r", *pair) for pair in dict(rng.sample(written, min(3, len(written)))).items())
            call = ("txn", tuple((f, key, None) for f, key, _ in reads))
            history.append(Operation(-1 - number, call, 0, 1, response=(("txn", reads),)))
        txns = read_txns(history)
        for model, snapshots in (("serializable", False), ("snapshot-isolation", True)):
            found = decide(txns.real, [Registers(txns)], model, lambda _: False)
            assert (found.order is not None) == has_schedule(history, snapshots), (seed, model)
            verdicts[found.order is None] += 1
            if found.refuting:
                assert decide(found.refuting, [Registers(txns)], model, lambda _: False).refuting, seed
    assert min(verdicts.values()) > HISTORIES / 4


@pytest.mark.parametrize("model", ["serializable", "snapshot-isolation", "parallel-snapshot-isolation"])
def test_a_long_history_with_stale_reads_is_decided(model):
    txns = read_txns(lagging(random.Random(model), 1000, 40, 50, snapshots=model != "serializable"))
    assert decide(txns.real, [Registers(txns)], model, lambda steps: steps > 1_000_000).order


def test_a_search_that_gives_up_is_no_pass(monkeypatch):
    monkeypatch.setattr("gauntlet.checkers.txn.order.LEAST_STEPS", 0)
    monkeypatch.setattr("gauntlet.checkers.txn.order.STEPS", 0)
    run = Run(objects=lagging(random.Random(1), 40, 5, 9, snapshots=True))
    result = check_transactions(run, "snapshot-isolation")
    assert (result.verdict, result.summary[:20]) == (Verdict.UNKNOWN, "no anomaly was found")
