"""Concurrent histories with errors that state something get the verdict that trying every order gives."""

from itertools import combinations, permutations
from random import Random

import pytest
from porcupine import check
from porcupine.formats import detect, edn
from porcupine.models import by_name
from porcupine.search import search

ERRORS = ["key-does-not-exist", "key-already-exists", "timeout"]
WRONG = object()


def register_step(held, _process, function, value, error):
    if error:
        stated = {"key-does-not-exist": held is None, "key-already-exists": held is not None}
        if function == "cas":
            stated["precondition-failed"] = held != value[0]
        return held if stated.get(error, True) else WRONG
    if function == "write":
        return value
    expected, written = value if function == "cas" else (value, value)
    return written if held == expected else WRONG


def mutex_step(holder, process, function, _value, error):
    if error:
        return holder if (holder is not None if function == "acquire" else holder != process) else WRONG
    before, after = (None, process) if function == "acquire" else (process, None)
    return after if holder == before else WRONG


def drawn(rng, model):
    """Returns the function, the value and a possible error of an operation."""
    if model == "mutex":
        return rng.choice([("acquire", None, "already-held"), ("release", None, "not-held")])
    function = rng.choice(["read", "write", "write"] + ([] if model == "register" else ["cas"]))
    if function == "cas":
        return function, (rng.randrange(2), rng.randrange(2)), rng.choice([*ERRORS, "precondition-failed"])
    return function, rng.randrange(2), rng.choice(ERRORS)


def history(rng, model):
    """Returns the lines, and (call time, return time or None, what a step takes) for each operation."""
    lines, operations, running, processes = [], [], {}, [0, 1, 2]
    while running or len(operations) < 5:
        process = rng.choice(processes)
        if process in running:
            called, function, value, error = running.pop(process)
            kind = rng.choice(["ok", "ok", "fail", "fail", "info"])
            step = process, function, value, error if kind == "fail" else None
            operations.append((called, None if kind == "info" else len(lines), step))
            if kind == "info":
                processes[processes.index(process)] += 3
        elif len(operations) + len(running) < 5:
            kind, (function, value, error) = "invoke", drawn(rng, model)
            running[process] = len(lines), function, value, error
        else:
            continue
        text = edn.write((None, value) if model == "versioned-register" else value)
        lines.append(
            f"{{:process {process}, :type :{kind}, :f :{function}, :value {text}, :error :{error}}}\n"
        )
    return lines, operations


def explains(order, step):
    state = None
    for _, returned, fields in order:
        after = step(state, *fields)
        if after is not WRONG:
            state = after
        elif returned is not None:
            return False
    return not any(
        later[1] is not None and later[1] < earlier[0] for earlier, later in combinations(order, 2)
    )


@pytest.mark.parametrize("model", ["register", "cas-register", "versioned-register", "mutex"])
@pytest.mark.parametrize("count", [100, pytest.param(1500, marks=pytest.mark.nightly)])
def test_the_search_agrees_with_all_orders(model, count):
    rng, verdicts = Random(model), set()
    step = mutex_step if model == "mutex" else register_step
    for _ in range(count):
        lines, operations = history(rng, model)
        valid = any(explains(order, step) for order in permutations(operations))
        read = detect.read(lines, detect.EDN, model)
        assert bool(check(read, by_name(model))) == valid, "".join(lines)
        assert (search(list(read), by_name(model), quick=False).verdict == "valid") == valid, "".join(lines)
        verdicts.add(valid)
    assert verdicts == {True, False}
