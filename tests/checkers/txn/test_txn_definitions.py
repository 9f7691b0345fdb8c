"""Every isolation level against its definition, by trying every order of every key's versions."""

import itertools
import random
from collections import Counter

import pytest
from gauntlet.checkers.history import Run
from gauntlet.checkers.txn import MODELS, check_transactions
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
                states[key] = state[: len(state) - (rng.random() < wild)]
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
    for seed in range(2 * HISTORIES):
        compare(seed, lists, counts)
    assert all(counts[model, Verdict.VALID] for model in MODELS)
    assert all(counts[model, Verdict.INVALID] for model in MODELS if "uncommitted" not in model)
    assert counts["searched"]
