"""Prints which bugs of etcd's robustness track record a hunt finds that is told only the release.

    python scripts/track_record.py --out gauntlet-runs/track-record

The bugs are those of tests/robustness/README.md in etcd's repository. Each has one release, and each release
one hunt of ten minutes. A finished hunt in --out is read again, and an interrupted one is resumed.

Attribution goes by signature and traces no cause:
1. A run counts if it has the bug's symptom and what the bug needs, and lacks what look-alike bugs of that
   release need. So the numbers of runs are lower bounds.
2. Where a run does not tell and was shrunk, the shrunk run decides for it.
   If two members agree and the third differs, only a defragmentation of that one counts.
3. A run that fits two look-alike bugs counts for neither. Nor does one count whose files were damaged.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from enum import Flag, auto
from pathlib import Path

from gauntlet.checkers.codes import Code
from gauntlet.harness.engine.fault_choice import extensions
from gauntlet.harness.engine.prepare import prepare
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.directory import HUNT, HuntDirectory, read_asked
from gauntlet.harness.hunt.findings import Findings
from gauntlet.harness.hunt.sitting import counts
from gauntlet.harness.hunt.symptoms import Symptom
from gauntlet.harness.known_bugs.table import SPOILING
from gauntlet.harness.records.rundir import RUNS, RunDirectory, read_lines
from gauntlet.harness.records.schema import FaultRecord, faults_of, members_of

MINUTES = 10
DEFRAGMENT = "Maintenance/Defragment"


class Had(Flag):
    """The circumstances of a run."""

    NOTHING = 0
    PEERS = auto()
    CRASH = auto()
    RESTART = auto()
    POWER_LOSS = auto()
    PAUSE = auto()
    SNAPSHOT = auto()  # a member joined, or was made to fall behind the logs of the others
    COMPACTION = auto()
    DEFRAG = auto()
    AUTH = auto()
    DAMAGE = auto()
    WRONG_STORE = auto()  # then watches and reads are wrong in every way


@dataclass(frozen=True, slots=True)
class Signature:
    """`labels`: a symptom's label contains one of them. `without`: what look-alike bugs need."""

    labels: tuple[str, ...]
    needs: Had = Had.NOTHING
    without: Had = Had.NOTHING
    call: str = ""

    def fits(self, symptom: Symptom, had: Had) -> bool:
        shown = any(label in symptom.label for label in self.labels) and self.call in ("", symptom.call)
        return shown and self.needs in had and not had & (self.without | Had.DAMAGE)


@dataclass(frozen=True, slots=True)
class Bug:
    """Any of the `signatures` shows it. `unreachable`: why no such hunt can find it."""

    number: int
    title: str
    release: str
    signatures: tuple[Signature, ...] = ()
    unreachable: str = ""


DIVERGED = (Code.MEMBERS_DIFFER, Code.HASH_MISMATCH)
REUSED = (Code.REVISION_REUSED, Code.TWO_WRITES_WITH_ONE_REVISION)
LOST = (*REUSED, Code.ACKNOWLEDGED_WRITE_MISSING)
TWICE = (Code.WRITE_APPLIED_TWICE,)

# On one member 13766 (fixed in 3.5.3) looks like 14370 (fixed in 3.5.5). Only 3.5.5 has 14571 as it was
# reported. 18089 (fixed in 3.5.16) masks 19179 (fixed in 3.5.18). Hence four releases.
BUGS = (
    Bug(13766, "members diverge after a crash", "3.5.2",
        (Signature(DIVERGED, Had.PEERS | Had.CRASH, Had.DEFRAG | Had.COMPACTION | Had.AUTH),)),
    Bug(14370, "a single member loses a write in a crash", "3.5.4",
        (Signature((*LOST, Code.STALE_RESPONSE), Had.CRASH, Had.PEERS | Had.DEFRAG | Had.COMPACTION),)),
    Bug(14571, "permissions are stale after a snapshot", "3.5.5",
        (Signature((Code.FALSE_PERMISSION_DENIED,), Had.AUTH | Had.SNAPSHOT),
         Signature(DIVERGED, Had.AUTH | Had.SNAPSHOT, Had.DEFRAG | Had.COMPACTION))),
    Bug(14685, "a crash in a defragmentation applies writes twice", "3.5.5",
        (Signature(TWICE, Had.CRASH | Had.DEFRAG, Had.PEERS),
         Signature((*TWICE, *DIVERGED), Had.CRASH | Had.DEFRAG, Had.COMPACTION | Had.SNAPSHOT | Had.AUTH))),
    Bug(15220, "a progress notification overtakes events", "3.5.4",
        (Signature(("etcd#15220",), without=Had.SNAPSHOT | Had.WRONG_STORE),)),
    Bug(15271, "a watch goes back in time after a snapshot", "3.5.5",
        (Signature((Code.EVENT_SENT_TWICE,), Had.SNAPSHOT, Had.WRONG_STORE),)),
    Bug(17247, "a transaction buffer duplicates an event", "", unreachable="no release has it"),
    Bug(17529, "a starved watch loses compacted events", "3.5.5",
        (Signature((Code.SILENT_SKIP_OVER_COMPACTION,), Had.COMPACTION, Had.SNAPSHOT | Had.WRONG_STORE),)),
    Bug(17780, "a crash in a compaction lowers the revision", "3.5.5",
        (Signature(REUSED, Had.CRASH | Had.COMPACTION, Had.DEFRAG | Had.AUTH),)),
    Bug(18055, "two snapshots in a row crash a member", "3.5.17",
        (Signature(("failed to open snapshot backend",), Had.PEERS),)),
    Bug(18089, "a watch misses the delete at a compaction", "3.5.4",
        (Signature(("etcd#18089",), Had.COMPACTION, Had.WRONG_STORE),)),
    Bug(18667, "members diverge when a transaction reads a compacted revision", "3.5.17",
        unreachable="a known bug, whose requests are sent only with `--strict`"),
    Bug(19179, "a watch misses the delete at a compaction after a restart", "3.5.17",
        (Signature(("etcd#19179",), Had.COMPACTION | Had.RESTART, Had.WRONG_STORE),
         Signature(("etcd#19179",), Had.COMPACTION | Had.SNAPSHOT, Had.WRONG_STORE))),
    Bug(20221, "a watch from a future revision gets older events or notifications", "3.5.17",
        (Signature((Code.EVENT_BEFORE_START,), Had.PEERS, Had.WRONG_STORE),)),
    Bug(20271, "a defragmentation during a snapshot corrupts the database", "3.5.17",
        (Signature(("Page expected to be",), Had.DEFRAG | Had.SNAPSHOT, Had.POWER_LOSS),
         Signature(DIVERGED, Had.DEFRAG | Had.SNAPSHOT | Had.RESTART,
                   Had.POWER_LOSS | Had.COMPACTION | Had.AUTH))),
    Bug(20418, "a read is stale after a pause", "3.5.17",
        (Signature((Code.STALE_RESPONSE,), Had.PEERS | Had.PAUSE, Had.WRONG_STORE, "KV/Range"),)),
)  # fmt: skip
LOOK_ALIKE = (
    {13766, 14370, 14571, 14685, 17780, 18667, 20271, 20418},
    {15220, 15271, 20221},
    {17529, 18089, 19179},
)

OF_FAULTS = {
    "kill": Had.CRASH | Had.RESTART,
    "stale-candidate": Had.CRASH | Had.RESTART,
    "power": Had.CRASH | Had.RESTART | Had.POWER_LOSS,
    "restart": Had.RESTART,
    "compact": Had.COMPACTION,
    "defragment": Had.DEFRAG,
    "switch-auth": Had.AUTH,
    **dict.fromkeys(("pause", "stale-leader"), Had.PAUSE),
    **dict.fromkeys(("snapshot-recovery", "lost-disk", "grow"), Had.PEERS | Had.SNAPSHOT),
    **dict.fromkeys(("bit-flip", "torn-file", "failing-disk", "restore", "force-new-cluster"), Had.DAMAGE),
}


@dataclass(frozen=True, slots=True)
class Sighting:
    """`at`: the second of the hunt at which the run ended. `witness`: that run, or its shrunk one."""

    bug: Bug
    at: float
    symptom: Symptom
    witness: Outcome
    shrunk: bool


def injected(outcome: Outcome) -> list[FaultRecord]:
    """The faults that began. An outcome has only their ids, so where the run was not kept its schedule is
    drawn again: read a hunt with the version of Gauntlet that made it."""
    if outcome.directory is not None:
        faults = faults_of(RunDirectory(outcome.directory))
    else:
        run = prepare(outcome.plan, Path())
        schedules = (run.faults, *extensions(run.plan, run.target, len(run.faults.faults)))
        faults = [FaultRecord(each.id, each.name, params=each.params) for s in schedules for each in s.faults]
    if not set(outcome.faults) <= {each.id for each in faults}:
        raise HarnessError(f"seed {outcome.plan.seed} had faults that are not in its schedule")
    return [each for each in faults if each.id in outcome.faults]


def _spared(outcome: Outcome) -> bool:
    """Does one member differ from all others, which agree, and was it never asked to defragment? That shows
    only in a run that was kept."""
    if outcome.directory is None or not (hashes := members_of(run := RunDirectory(outcome.directory)).hashes):
        return False
    shared = Counter(each.get("hash") for each in hashes.members.values())
    odd = [name for name, each in hashes.members.items() if shared[each.get("hash")] == 1]
    asked = {line["member"] for line in read_lines(run.history_file) if line.get("rpc") == DEFRAGMENT}
    return len(shared) == 2 and len(odd) == 1 and odd[0] not in asked


def circumstances(outcome: Outcome) -> Had:
    plan, calls, faults = outcome.plan, outcome.calls, injected(outcome)
    labels, workloads = {each.label for each in outcome.symptoms}, plan.client_workloads()
    had = Had.NOTHING
    for fault in faults:
        for name in (fault.name, fault.params.get("by", "")):
            had |= OF_FAULTS.get(name, Had.NOTHING)
    for circumstance, holds in (
        (Had.PEERS, plan.nodes > 1),
        (Had.PEERS | Had.SNAPSHOT, "Cluster/MemberAdd" in calls and any(each.spares for each in workloads)),
        (Had.COMPACTION, "KV/Compact" in calls or any("auto-compaction" in flag for flag in plan.flags)),
        (Had.COMPACTION, any(each.params.get("compact", "no") != "no" for each in faults)),
        (Had.DEFRAG, DEFRAGMENT in calls and not _spared(outcome)),
        (Had.AUTH, plan.auth or "Auth/AuthEnable" in calls or any(each.needs_auth for each in workloads)),
        (Had.DAMAGE, not labels.isdisjoint(SPOILING)),
        (Had.WRONG_STORE, not labels.isdisjoint((*DIVERGED, *LOST, *TWICE))),
    ):
        if holds:
            had |= circumstance
    return had


def attribute(release: str, at: float, outcome: Outcome, shrunk: Sequence[Outcome]) -> list[Sighting]:
    """The symptoms of one run that count for a bug. shrunk: what the hunt has made of it."""

    def fitting(witness: Outcome, symptoms: Sequence[Symptom]) -> list[Sighting]:
        had = circumstances(witness)
        return [
            Sighting(bug, at, symptom, witness, witness is not outcome)
            for symptom in symptoms
            for bug in BUGS
            if bug.release == release and any(each.fits(symptom, had) for each in bug.signatures)
        ]

    seen = fitting(outcome, outcome.symptoms)
    for small in shrunk:
        seen += fitting(small, [each for each in small.symptoms if outcome.shows(each)])
    numbers = {each.bug.number for each in seen}
    ambiguous = {number for group in LOOK_ALIKE if len(group & numbers) > 1 for number in group}
    return [each for each in seen if each.bug.number not in ambiguous]


def read(release: str, path: Path) -> tuple[list[Sighting], list[str]]:
    """What a hunt saw of the bugs, in order; and a Markdown list of the findings that count for none."""
    with closing(HuntDirectory(path)) as directory:
        findings = directory.findings()
    sightings: list[Sighting] = []
    so_far, others = Findings(), Counter[Symptom]()
    for line, outcome in zip(read_lines(path / "runs.jsonl"), directory.outcomes, strict=True):
        if not outcome.symptoms:
            continue
        shrunk = [each.small for each in findings if each.small and each.small.plan.seed == outcome.plan.seed]
        seen = attribute(release, line["at"], outcome, shrunk)
        sightings += seen
        before = {each.symptom: each.times for each in so_far}
        so_far.add(outcome)
        met = (each.symptom for each in so_far if each.times != before.get(each.symptom))
        others.update(symptom for symptom in met if all(each.symptom != symptom for each in seen))
    listed = (f"    - {findings.found[symptom].title} (runs: {times})" for symptom, times in others.items())
    return sightings, [f"- {release} ({counts(findings)})", *listed]


def hunt(release: str, first: int, path: Path) -> None:
    """Leaves a finished hunt there. HarnessError if it fails, or the one there was told something else."""
    target = f"simulated:etcd:{release}"
    options = ["--target", target, "--for", f"{MINUTES}m", "--first", str(first)]
    if (path / HUNT).exists():
        asked = read_asked(path)
        if (asked["given"], asked["seconds"]) != ({"target": target, "first": first}, MINUTES * 60):
            raise HarnessError(f"{path} holds another hunt than {' '.join(options)}")
        with closing(HuntDirectory(path)) as directory:
            if directory.spent >= asked["seconds"] and (path / "index.html").exists():
                return
        options = []  # --for would give it more time
    command = [sys.executable, "-m", "gauntlet.harness", "hunt", *options, "--out", str(path)]
    if subprocess.run(command, stdout=sys.stderr, check=False).returncode not in (0, 1, 2):
        raise HarnessError(f"the hunt on {release} did not finish")


def evidence(sighting: Sighting) -> str:
    plan = sighting.witness.plan
    faults = ", ".join(dict.fromkeys(f"`{each.name}`" for each in injected(sighting.witness))) or "no faults"
    run = f"seed {plan.seed}{', shrunk' * sighting.shrunk}: `{plan.workload}` with {faults}"
    return f"{sighting.symptom.label} ({run})".replace("|", r"\|")


def table(sightings: Sequence[Sighting]) -> Iterator[str]:
    yield "| bug | release | found | seconds | runs | evidence |"
    yield "|---" * 6 + "|"
    for bug in BUGS:
        result = f"no | | | {bug.unreachable}"
        if seen := [each for each in sightings if each.bug is bug]:
            runs = len({each.witness.plan.seed for each in seen})
            result = f"yes | {seen[0].at:.0f} | {runs} | {evidence(seen[0])}"
        link = f"[{bug.number}](https://github.com/etcd-io/etcd/issues/{bug.number})"
        yield f"| {link}: {bug.title} | {bug.release or 'none'} | {result} |"


def main(arguments: Sequence[str]) -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--first", type=int, default=1, help="the first seed of each hunt (1)")
    parser.add_argument("--out", type=Path, default=RUNS / "track-record", help="gets a folder per release")
    asked = parser.parse_args(arguments)
    sightings: list[Sighting] = []
    others: list[str] = []
    for release in dict.fromkeys(bug.release for bug in BUGS if bug.release):
        hunt(release, asked.first, asked.out / release)
        seen, listed = read(release, asked.out / release)
        sightings += seen
        others += listed
    total = f"Found {len({each.bug for each in sightings})} of {len(BUGS)}. Findings that count for no row:"
    print(*table(sightings), "", total, "", *others, sep="\n")


if __name__ == "__main__":
    try:
        main(sys.argv[1:])
    except HarnessError as error:
        sys.exit(str(error))
