"""Prints the figures for docs/evidence, measured in CPU time.

python scripts/measure_simulator.py minute [WORKLOAD...]    a virtual minute under all faults
python scripts/measure_simulator.py etcd [WORKLOAD...]      the same for real etcd, at 100 steps a second
python scripts/measure_simulator.py mutants [MUTANT...]     default seeds from 1 on, up to the first finding

What each mutant's finding says goes to stderr.
"""

from __future__ import annotations

import argparse
import gc
import multiprocessing
import os
import sys
import time
from dataclasses import replace
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory

from gauntlet.harness.hunt.attempt import Outcome, attempt
from gauntlet.harness.hunt.draw import found_programs, with_seed
from gauntlet.harness.hunt.workers import YOUNG_OBJECTS
from gauntlet.harness.plan import MUTANTS, SIMULATED, Plan
from gauntlet.harness.records.rundir import read_lines
from gauntlet.workloads.registry import BUILT_IN

sys.path[:0] = [str(Path(__file__).resolve().parent.parent / each) for each in ("tests/mutants", "tests")]
RULES = import_module("one_rule").NAMES
TESTS = import_module("test_mutants")
WORKLOADS = [each.name() for each in BUILT_IN]
MOST_SEEDS = 200


def measured(plan: Plan, seed: int) -> tuple[Outcome, float, int]:
    """The outcome, the seconds of CPU for running and judging, and the number of unary calls."""
    with TemporaryDirectory() as parent:
        began = time.process_time()
        outcome = attempt(with_seed(plan, seed), Path(parent, "run"))
        cpu = time.process_time() - began
        lines = read_lines(outcome.directory / "history.jsonl") if outcome.directory else ()
        return outcome, cpu, sum("rpc" in line and "outcome" in line for line in lines)


def minute(workload: str) -> str:
    """Each workload has its own seed, and so other faults and machines."""
    seed = WORKLOADS.index(workload) + 1
    outcome, cpu, calls = measured(replace(SIMULATED, workload=workload, faults="all", duration=60.0), seed)
    if outcome.symptoms:
        print(outcome, file=sys.stderr)
    rate, cost = calls / outcome.seconds, cpu * 60 / outcome.seconds
    return f"| `{workload}` | {len(outcome.faults)} | {rate:.0f} | {cost:.1f} s |"


def etcd(workload: str) -> str:
    plan = replace(SIMULATED, target="simulated:etcd:3.7.4", workload=workload, faults="all")
    found_programs(plan.target, print)
    before = os.times()
    outcome, cpu, _ = measured(replace(plan, duration=60.0, rate=100.0), WORKLOADS.index(workload) + 1)
    members = sum(os.times()[2:4]) - sum(before[2:4])
    return f"| `{workload}` | {members * 60 / outcome.seconds:.1f} s | {cpu * 60 / outcome.seconds:.1f} s |"


def mutant(name: str) -> str:
    """Patches this process for good."""
    if name in RULES:
        RULES[name]()
    plan = replace(SIMULATED, mutant="" if name in RULES else name)
    virtual = cpu = 0.0
    for seed in range(1, MOST_SEEDS + 1):
        outcome, took, _ = measured(plan, seed)
        virtual, cpu = virtual + outcome.seconds, cpu + took
        if outcome.symptoms:
            print(f"{name}: {outcome}", file=sys.stderr)
            break
    checks = ", ".join(sorted({each.check for each in outcome.symptoms})) or "**not found**"
    took_all = f"{cpu:.0f} s" if cpu > 0.5 else "under 1 s"
    return f"| `{name}` | {checks} | {seed} | {virtual:.0f} s | {took_all} | {real_load(name)} |"


def real_load(name: str) -> str:
    """How long the load lasts with which tests/mutants tries it on real processes."""
    if name in TESTS.MUTANTS:
        return f"{TESTS.MUTANTS[name][1]} s"
    return f"{Plan().duration:.0f} s" if any(name in each for each in TESTS.RULES.values()) else "no test"


TABLES = {
    "etcd": (etcd, WORKLOADS, "| workload | etcd | simulator, clients and checks |"),
    "minute": (minute, WORKLOADS, "| workload | faults | calls a second | CPU a minute |"),
    "mutants": (
        mutant,
        [*MUTANTS, *RULES],
        "| mutant | found by | seeds | virtual time | CPU | real cluster: load in its test |",
    ),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("table", choices=TABLES)
    parser.add_argument("names", nargs="*")
    asked = parser.parse_args()
    row, known, head = TABLES[asked.table]
    if unknown := set(asked.names) - set(known):
        parser.error(f"unknown: {', '.join(sorted(unknown))}")
    # As in a campaign: the node is loaded beforehand, and garbage is collected rarely.
    measured(replace(SIMULATED, workload="kv", faults="none", duration=0.5), 1)
    gc.freeze()
    gc.set_threshold(YOUNG_OBJECTS)
    print(head, "|---" * (head.count("|") - 1) + "|", sep="\n", flush=True)
    with multiprocessing.get_context("fork").Pool(maxtasksperchild=1) as pool:
        for line in pool.imap(row, asked.names or known):
            print(line, flush=True)


if __name__ == "__main__":
    main()
