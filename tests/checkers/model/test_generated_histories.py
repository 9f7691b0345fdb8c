"""The check `etcd` on generated histories that no client watched: correct ones, and altered ones."""

from collections import Counter
from dataclasses import replace
from random import Random

import pytest
from gauntlet.checkers import Run
from gauntlet.checkers.compat.model import RELEASED
from gauntlet.checkers.etcd import Etcd, decide, with_expiries
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.history import decoded
from gauntlet.checkers.registry import FAILED, by_name
from porcupine.exhaustive import has_order
from porcupine.search import Verdict
from support.random_calls import ArbitraryCalls, RandomCalls
from support.served_histories import served
from support.simulated_clients import simulated


def verdict(run):
    result = by_name("etcd")(run)
    assert FAILED not in result.details, result.summary
    return result.verdict


def correct(seed):
    """Of a new store or a used one, from the model or from a store that shares no code with it."""
    rng = Random(seed)
    if seed % 4 == 0:
        lines = [line for line in simulated(seed, watched=False).lines if line["client"] != "first"]
        return decoded(enumerate(lines, 1))
    sizes = rng.choice([2, 5, 25, 25, 60]), rng.choice([0.1, 0.3, 0.6]), rng.choice([0, 0, 3, 30])
    return Run(served(seed, *sizes, rng.choice([RandomCalls, ArbitraryCalls])))


@pytest.mark.parametrize("histories", [60, pytest.param(10_000, marks=pytest.mark.nightly)])
def test_a_correct_history_is_never_invalid(histories):
    verdicts = {seed: verdict(correct(seed)) for seed in range(histories)}
    print(Counter(verdicts.values()))
    assert not [seed for seed, found in verdicts.items() if found is Verdict.INVALID]
    assert Counter(verdicts.values())[Verdict.VALID] > 0.75 * histories


def altered(seed):
    """A short history of a new store in which one call has the response that it gets in another history."""
    rng, history = Random(seed), served(seed, 7, 0.15)
    first = replace(
        history[0], client="first", call=c.Range(b"\0", c.FROM_KEY), call_time_ns=-2, return_time_ns=-1
    )
    history.insert(
        0, replace(first, outcome=first.outcome.OK, response=c.RangeAnswer(1, (), False, 0), id=99)
    )
    target = rng.choice([operation for operation in history[1:] if operation.is_ok] or history)
    errors = c.COMPACTED, c.FUTURE_REVISION, c.KEY_NOT_FOUND, c.LEASE_NOT_FOUND, c.LEASE_EXISTS, c.EMPTY_KEY
    header_decides = isinstance(target.call, c.Compact) and target.response == c.FUTURE_REVISION
    if isinstance(target.response, c.Refused) and not header_decides and rng.random() < 0.7:
        revision = max(
            [1, *(op.response.revision or 1 for op in history[: history.index(target)] if op.is_ok)]
        )
        target.response = {
            c.Put: c.PutAnswer(revision + 1),
            c.Revoke: c.RevokeAnswer(revision),
            c.Compact: c.CompactAnswer(None),
            c.Grant: c.GrantAnswer(revision, target.call[0]),
            c.Range: c.RangeAnswer(revision, None),
            c.Txn: c.TxnAnswer(revision, True, ()),
        }[type(target.call)]
    else:
        target.response = rng.choice(errors)
    return history


@pytest.mark.parametrize("histories", [100, pytest.param(3000, marks=pytest.mark.nightly)])
def test_errors_are_judged_as_by_trying_every_order(histories):
    """`decide` always is. The check, which takes each response alone, may miss a few."""
    found = Counter()
    for seed in range(histories):
        history = altered(seed)
        truth = Verdict.VALID if has_order(with_expiries(history), Etcd()) else Verdict.INVALID
        assert decide(history).verdict is truth, seed
        found[truth, checked := verdict(Run(history, direct=True, model=RELEASED))] += 1
        assert checked is not Verdict.INVALID or truth is Verdict.INVALID, seed
    print(found)
    assert found[Verdict.INVALID, Verdict.VALID] <= 0.02 * found[Verdict.INVALID, Verdict.INVALID]
