"""Prints how soon a hunt that is told nothing finds each mutant of the node.

    python scripts/hunt_mutants.py                          all of them, and the node as it is
    python scripts/hunt_mutants.py stale-reads control

Each gets the runs of `gauntlet hunt`, on real processes, until a finding fits its safeguard. The runs behind
all findings stay, to be read. The exit code is 1 when a mutant is not found in time, or the control shows
anything.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import shlex
import sys
import time
from contextlib import closing
from itertools import count, islice
from pathlib import Path
from zlib import crc32

from gauntlet.harness.hunt.directory import HuntDirectory
from gauntlet.harness.hunt.draw import drawn, settable
from gauntlet.harness.hunt.search import Search
from gauntlet.harness.hunt.session import PER_CORE, SECONDS
from gauntlet.harness.hunt.symptoms import Symptom
from gauntlet.harness.hunt.workers import Workers
from gauntlet.harness.plan import MUTANTS, Plan
from gauntlet.harness.records.rundir import RUNS
from gauntlet.harness.tools.cancel_safe_asyncio import ended

OF_TESTS = Path(__file__).resolve().parent.parent / "tests" / "mutants" / "one_member.py"
CONTROL, CONTROL_SEEDS = "control", 20
SAFEGUARDS = {
    "raft": "short-log-vote commit_without_majority leads_without_election term_goes_back",
    "ReadIndex": "stale-reads reads_without_quorum follower_reads_too_early",
    "log": "early-acknowledgement missing-sync",
    "snapshot": "snapshot_without_leases",
    "restart": "reused-revisions cannot_start_again unsynced-database",
    "apply": "lost-apply write_lost values_differ deletes_differ",
    "MVCC": "compares_ignored values_mixed_up sort_ignored reads_of_the_past last_key_missing"
    " hash_of_something_else",
    "compaction": "compaction_takes_too_much compacted_past_is_read watch_skips_a_compaction",
    "watch": "event_lost event_sent_twice progress_too_early catch_up_misses_one",
    "lease": "lease_ends_early lease_never_ends lease_leaves_keys",
    "lock": "lock_without_waiting lock_out_of_turn lock_without_key",
    "election": "elected_without_waiting newest_candidate_leads resign_does_nothing",
    "auth": "inner_txn_unchecked reads_unchecked deletes_unchecked watches_unchecked leases_unchecked"
    " password_kept",
    "membership": "newcomers_left_out learner_promoted_unready",
}
GUARDED = {name: what for what, names in SAFEGUARDS.items() for name in names.split()}
# The check that has to tell, where a safeguard has one of its own.
TOLD_BY = {what: what for what in ("watch", "lease", "lock", "election", "auth")} | {"membership": "cluster"}
MAY_END_MEMBERS = ("raft", "log", "restart")


def say(line: str) -> None:
    print(line, file=sys.stderr, flush=True)


def started_by(name: str) -> tuple[str, dict[str, str]]:
    """The target, and what else a plan is given. As `etcd:PATH` it would be excused for etcd's known bugs."""
    if name == CONTROL or name in MUTANTS:
        return "reference", {"mutant": name} if name in MUTANTS else {}
    return f"command:{shlex.join((sys.executable, str(OF_TESTS), name))} {{flags}}", {}


def fits(name: str, symptom: Symptom) -> bool:
    """Can it come of the mutant? Else it is a bug of the node as it is, or of the harness."""
    safeguard = GUARDED[name]
    if symptom.known or not symptom.proven:
        return False
    if safeguard in TOLD_BY:
        return symptom.check == TOLD_BY[safeguard]
    return symptom.check not in ("members", "logs") or safeguard in MAY_END_MEMBERS


def catch(name: str, directory: HuntDirectory) -> tuple[Symptom, Plan] | None:
    """The first run that shows the mutant; of the control, anything."""
    shown = ((symptom, each.plan) for each in directory.outcomes for symptom in each.symptoms)
    return next((each for each in shown if name == CONTROL or fits(name, each[0])), None)


async def hunt(name: str, jobs: int, seconds: float, out: Path) -> bool:
    """Prints its row, and says whether that is as it should be. Each begins at a seed of its own."""
    target, given = started_by(name)
    settings = settable("reference", say)
    plans = (drawn(seed, target, given, settings) for seed in count(crc32(name.encode()) % 100_000))
    asked = {"given": given, "seconds": seconds, "settings": settings}
    with closing(HuntDirectory.create(out / name, asked)) as directory:
        async with Workers(jobs) as workers:
            search, began = Search(workers, say, directory), time.monotonic()
            findings = search.findings
            taken = islice(plans, CONTROL_SEEDS if name == CONTROL else None)
            seeking = asyncio.create_task(search.seek(taken, lambda: True))
            while not (
                seeking.done()
                or catch(name, directory)
                or (name != CONTROL and time.monotonic() > began + seconds)
            ):
                await asyncio.wait([seeking], timeout=0.2)
            took = time.monotonic() - began
            await ended(seeking)
    for line in (*findings.describe(), *findings.describe_undecided()):
        say(f"{name}: {line}")
    caught = catch(name, directory)
    row = cells(*caught) if caught else "nothing | |"
    print(f"| {GUARDED.get(name, '')} | `{name}` | {row} | {findings.runs} | {took:.0f} |", flush=True)
    return not findings.failed and (caught is None) == (name == CONTROL)


def cells(symptom: Symptom, plan: Plan) -> str:
    return f"{symptom.bare[:70]} | {plan.workload} | {plan.faults.replace(',', ', ')}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("names", nargs="*", default=[*GUARDED, CONTROL], metavar="MUTANT")
    parser.add_argument("--seconds", type=float, default=SECONDS, help=f"for each ({SECONDS:.0f})")
    parser.add_argument("--jobs", type=int, default=PER_CORE * len(os.sched_getaffinity(0)))
    parser.add_argument("--out", type=Path, default=RUNS / time.strftime("mutants-%Y%m%d-%H%M%S"))
    asked = parser.parse_args()
    if unknown := set(asked.names) - {*GUARDED, CONTROL}:
        parser.error(f"no such mutant: {', '.join(sorted(unknown))}")
    print("| safeguard | mutant | finding | workload | faults | runs | seconds |\n" + "|---" * 7 + "|")
    done = [asyncio.run(hunt(name, asked.jobs, asked.seconds, asked.out)) for name in asked.names]
    return 0 if all(done) else 1


if __name__ == "__main__":
    sys.exit(main())
