"""Prints which bugs of etcd's robustness track record a hunt finds that is told only the release.

    python scripts/track_record.py --out gauntlet-runs/track-record

The bugs are those of tests/robustness/README.md in etcd's repository. Each of three releases gets one strict
hunt of ten minutes. A finished hunt in --out is read again, and an interrupted one is resumed.

A bug is credited if a run of a hunt has its symptom, and that run, shrunk and repeated as by `gauntlet
bisect`, shows it on the last release without the bug's fix and not on the first release with it.
"""

from __future__ import annotations

import argparse
import asyncio
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from gauntlet.checkers.codes import Code
from gauntlet.checkers.explain.damage import Harm
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.faults.planning.breakpoint_episode import Episode
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.directory import HUNT, HuntDirectory, read_asked
from gauntlet.harness.hunt.findings import counts
from gauntlet.harness.hunt.simulate import warm_up
from gauntlet.harness.hunt.symptoms import Symptom
from gauntlet.harness.hunt.try_other_etcd import Has, Repeatable, TooRare, measured, tried_on
from gauntlet.harness.hunt.workers import Workers
from gauntlet.harness.records.rundir import RUNS, read_lines
from gauntlet.harness.settings.target_spec import Version

MINUTES = 10
# Older bugs mask newer ones: 13766 and 14370 look like 17780, and 18089 like 19179. Only 3.5.5 has 14571.
HUNTED = ("3.5.2", "3.5.5", "3.5.16")
CANDIDATES = 5  # runs that are tried for a bug


@dataclass(frozen=True, slots=True)
class Bug:
    """`hunted`: the releases whose hunts count. `fix`: the last release without it and the first with it, by
    etcd's changelog. `labels`: that of its symptom contains one. `needs`: a run's options have one."""

    number: int
    title: str
    hunted: tuple[str, ...] = ()
    fix: tuple[str, str] | None = None
    labels: tuple[str, ...] = ()
    needs: tuple[str, ...] = ("",)
    why_not: str = ""


OLD, AUTH, NEW = HUNTED
LOST, REPEATED = Harm.LOST, Harm.REPEATED
WRONG = (*Harm, Code.MEMBERS_DIFFER, Code.HASH_MISMATCH)
RIGHTS = (Code.FALSE_PERMISSION_DENIED, Code.SERVED_WITHOUT_PERMISSION)
BUGS = (
    Bug(13766, "members diverge after a crash",
        (OLD,), ("3.5.2", "3.5.3"), (LOST,), ("--nodes 3", "--nodes 5")),
    Bug(14370, "a single member loses a write in a crash",
        (OLD,), ("3.5.4", "3.5.5"), (LOST,), ("--nodes 1",)),
    Bug(14571, "permissions are stale after a snapshot",
        (AUTH,), ("3.5.5", "3.5.6"), (*RIGHTS, *Harm, Code.MEMBERS_DIFFER), ("--workload auth",)),
    Bug(14685, "a crash in a defragmentation applies writes twice",
        (AUTH,), ("3.5.5", "3.5.6"), (REPEATED, Harm.AHEAD)),
    Bug(15220, "a progress notification overtakes events",
        (AUTH,), ("3.5.7", "3.5.8"), ("etcd#15220",)),
    Bug(15271, "a watch goes back in time after a snapshot",
        (AUTH, OLD), ("3.5.7", "3.5.8"), (Code.EVENT_SENT_TWICE,)),
    Bug(17247, "a transaction buffer duplicates an event", why_not="no release has it"),
    Bug(17529, "a starved watch loses compacted events",
        (AUTH, OLD), ("3.5.12", "3.5.13"), (Code.SILENT_SKIP_OVER_COMPACTION,)),
    Bug(17780, "a crash in a compaction lowers the revision",
        (AUTH,), ("3.5.13", "3.5.14"), (LOST,)),
    Bug(18055, "two snapshots in a row crash a member",
        HUNTED, None, ("etcd#18055",), why_not="no release has a fix"),
    Bug(18089, "a watch misses the delete at a compaction",
        (AUTH,), ("3.5.15", "3.5.16"), ("etcd#18089",)),
    Bug(18667, "members diverge when a transaction reads a compacted revision",
        (NEW, AUTH), ("3.5.36", "3.7.4"), ("etcd#18667",)),
    Bug(19179, "a watch misses the delete at a compaction after a restart",
        (NEW,), ("3.5.17", "3.5.18"), ("etcd#19179",)),
    Bug(20221, "a watch from a future revision gets older events or notifications",
        (NEW,), ("3.5.21", "3.5.22"), ("etcd#20221",)),
    Bug(20271, "a defragmentation during a snapshot corrupts the database",
        (NEW,), ("3.5.22", "3.5.23"), (*WRONG, "Page expected to be", "efrag")),
    Bug(20418, "a read is stale after a pause",
        (NEW,), ("3.5.27", "3.5.28"), (Code.STALE_RESPONSE,)),
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class Sighting:
    """`at`: the second of the hunt at which the run ended."""

    release: str
    at: float
    symptom: Symptom
    outcome: Outcome


def say(line: str) -> None:
    print(line, file=sys.stderr, flush=True)


def hunt(release: str, first: int, path: Path) -> None:
    """Leaves a finished hunt there. HarnessError if it fails, or the one there was told something else."""
    target = f"simulated:etcd:{release}"
    options = ["--target", target, "--strict", "--for", f"{MINUTES}m", "--first", str(first)]
    if (path / HUNT).exists():
        asked = read_asked(path)
        if (asked["given"], asked["seconds"]) != (
            {"target": target, "first": first, "strict": True},
            MINUTES * 60,
        ):
            raise HarnessError(f"{path} holds another hunt than {' '.join(options)}")
        with closing(HuntDirectory(path)) as directory:
            if directory.spent >= asked["seconds"] and (path / "index.html").exists():
                return
        options = []  # --for would give it more time
    command = [sys.executable, "-m", "gauntlet.harness", "hunt", *options, "--no-shrink", "--out", str(path)]
    if subprocess.run(command, stdout=sys.stderr, check=False).returncode not in (0, 1, 2):
        raise HarnessError(f"the hunt on {release} did not finish")


def read(release: str, path: Path) -> tuple[list[Sighting], str]:
    """Every symptom of a hunt, in order; and its counts."""
    with closing(HuntDirectory(path)) as directory:
        summary = f"{release}: {counts(directory.findings())}, {directory.table.aimed} aimed actions"
    ended = (line["at"] for line in read_lines(path / "runs.jsonl"))
    runs = zip(ended, directory.outcomes, strict=True)
    return [Sighting(release, at, shown, run) for at, run in runs for shown in run.symptoms], summary


def candidates(bug: Bug, sightings: Sequence[Sighting]) -> list[Sighting]:
    """One for each run that may show it. Episodes come first, because they repeat best."""
    found: dict[tuple[str, int], Sighting] = {}
    for sighting in sightings:
        plan = sighting.outcome.plan
        words = f"--nodes {plan.nodes} --workload {plan.workload}"
        fits = any(label in sighting.symptom.label for label in bug.labels)
        if fits and sighting.release in bug.hunted and any(word in words for word in bug.needs):
            found.setdefault((sighting.release, plan.seed), sighting)
    return sorted(found.values(), key=lambda sighting: not sighting.outcome.plan.episodes)


async def credit(bug: Bug, seen: Sequence[Sighting], workers: Workers) -> tuple[Sighting, Repeatable] | None:
    if bug.fix is None:
        return None
    for sighting in seen[:CANDIDATES]:
        name = f"{bug.number}, seed {sighting.outcome.plan.seed} on {sighting.release}"
        try:
            finding = await measured(sighting.outcome, sighting.symptom, workers)
        except TooRare as error:
            say(f"{name}: {error}")
            continue
        for release, wanted in zip(bug.fix, (Has.SHOWS, Has.LACKS), strict=True):
            if Version.parse(release) != Version.parse(sighting.release):
                say(f"{name}: {(tried := await tried_on(release, finding, workers, say))}")
                if tried.has is not wanted:
                    break
        else:
            return sighting, finding
    return None


def row(bug: Bug, seen: Sequence[Sighting], credited: tuple[Sighting, Repeatable] | None) -> str:
    result = f"no | | {bug.why_not or ('not confirmed' if seen else '')}"
    if seen and not bug.fix:
        result = f"seen | {seen[0].release}, {seen[0].at:.0f} s | {bug.why_not}"
    if credited:
        sighting, finding = credited
        result = f"yes | {sighting.release}, {sighting.at:.0f} s | {in_words(finding)}"
    link = f"[{bug.number}](https://github.com/etcd-io/etcd/issues/{bug.number})"
    return f"| {link}: {bug.title} | {bug.fix[1] if bug.fix else ''} | {result} |"


def in_words(finding: Repeatable) -> str:
    def parts(episode: Episode) -> Iterator[str]:
        yield f"`{episode.stimulus}`"
        yield from [f"trap in `{episode.trap.split(':')[1].partition('+')[0]}`"] if episode.trap else ()
        yield from (f"`{name}`" for name in episode.named[1:])

    plan = finding.plan
    episodes = "; ".join(", ".join(parts(Episode.parse(text))) for text in plan.episodes)
    return f"`{plan.workload}`: {episodes or 'steady load'}"


async def table(sightings: Sequence[Sighting], workers: Workers) -> list[str]:
    lines, found = ["| bug | fixed in | found | hunt | shrunk run |", "|---" * 5 + "|"], 0
    async with workers:
        for bug in BUGS:
            credited = await credit(bug, seen := candidates(bug, sightings), workers)
            found += credited is not None
            lines.append(row(bug, seen, credited))
    return [*lines, "", f"Found {found} of {len(BUGS)}."]


def main(arguments: Sequence[str]) -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--first", type=int, default=1, help="the first seed of each hunt (1)")
    parser.add_argument("--out", type=Path, default=RUNS / "track-record", help="gets a folder per release")
    asked = parser.parse_args(arguments)
    sightings: list[Sighting] = []
    summaries = []
    for release in HUNTED:
        hunt(release, asked.first, asked.out / release)
        seen, summary = read(release, asked.out / release)
        sightings += seen
        summaries.append(f"- {summary}")
    warm_up()
    print(*asyncio.run(table(sightings, Workers())), "", *summaries, sep="\n")


if __name__ == "__main__":
    try:
        main(sys.argv[1:])
    except HarnessError as error:
        sys.exit(str(error))
