"""Writes docs/evidence/matrix.md: how etcd's newest releases, our node and other stores compare.

    python scripts/matrix.py              # all of it; an hour at most; goes on where it was interrupted
    python scripts/matrix.py kine t4      # these only, printed and not written
    python scripts/matrix.py replicated   # only the replicated stores, likewise

Programs that are not there are built into the cache, the way their projects say: by Go, or by npm. Debian's
package `postgresql` and MinIO must be installed. The page says what was seen, and gives no reasons but the
traits that probes have shown.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import other_stores
from document_reference import table
from gauntlet.checkers.properties import Property
from gauntlet.harness.conformance import cases
from gauntlet.harness.conformance.case import PROFILES, REGISTRY, Case
from gauntlet.harness.conformance.profile_draft import drafted
from gauntlet.harness.conformance.runner import Outcome, Result, Status, run_suite
from gauntlet.harness.plan import DEFAULT, NotPossible
from gauntlet.harness.records.property_results import PropertyResult
from gauntlet.harness.records.schema import faults_of
from gauntlet.harness.settings.store_profile import Profile
from gauntlet.harness.testing import Settings, SharedCluster, run_once
from gauntlet.workloads.registry import BUILT_IN
from msgspec.structs import replace
from porcupine.search import Verdict

PAGE = Path(__file__).resolve().parent.parent / "docs" / "evidence" / "matrix.md"
SECONDS = 3.0  # of load, for each workload
SEED = 1
PROFILED_SECONDS = 30.0
REPLICATED_SEEDS = range(1, 6)
TRIES = 1  # more, for what failed: a slow machine fails what waits, a store what it always fails
FAILED = (Status.FAIL, Status.KNOWN)
assert cases.__name__  # importing them enters them in the table


@dataclass(frozen=True, slots=True)
class Store:
    name: str
    version: str
    target: str  # with {program} for one that is installed here
    jobs: int = 2  # cases at a time

    @property
    def title(self) -> str:
        return f"{self.name} {self.version}".strip()

    @property
    def is_partial(self) -> bool:
        """Whether the store offers only a part of etcd's API, and so needs a profile for a run."""
        return self.target.startswith("command:")


KINE_DEFAULTS = (  # which an endpoint with a path of its own would drop
    "_journal_mode=WAL&_busy_timeout=30000&_synchronous=NORMAL&_txlock=immediate&_stmt_cache_size=20"
    "&cache=shared"
)
ANTIETCD = "command:{program} --ip 127.0.0.1 --port {{port}} --data {{data}}/data.gz --stale_read 0"
STORES = (
    *(Store("etcd", version, f"etcd:{version}") for version in ("3.7.4", "3.6.17", "3.5.36")),
    Store("Gauntlet's node", "", "reference"),
    Store(
        "kine",
        other_stores.KINE,
        f"command:{{program}} --endpoint sqlite://{{{{data}}}}/kine.db?{KINE_DEFAULTS}"
        " --listen-address 127.0.0.1:{{port}} --metrics-bind-address 0",
    ),
    Store(
        "t4",
        "1.1.17",
        "command:{program} run --data-dir {{data}} --listen 127.0.0.1:{{port}}"
        " --metrics-addr 127.0.0.1:{{peer_port}}",
    ),
    Store(
        "antietcd",
        "1.3.1",
        ANTIETCD,
        jobs=8,  # most of its time goes into waiting for responses that never come
    ),
)


@dataclass(frozen=True, slots=True)
class Replicated:
    """Three members of a program over one backend. `arguments` has BACKEND in place of that one's address."""

    title: str
    program: str
    version: str
    arguments: str
    backend: Callable[[], AbstractContextManager[str]]
    env: Mapping[str, str] = field(default_factory=dict)
    lacks: tuple[str, ...] = ()


KINE_LISTENS = "--listen-address 127.0.0.1:{port} --metrics-bind-address 0"
REPLICATED = (
    Replicated(
        f"kine {other_stores.KINE} on PostgreSQL",
        "kine",
        other_stores.KINE,
        f"--endpoint postgres://postgres@{{link:BACKEND}}/{{run}}?sslmode=disable {KINE_LISTENS}",
        other_stores.postgresql,
        lacks=("KV/RangeStream",),
    ),
    Replicated(
        f"kine {other_stores.KINE} on NATS {other_stores.NATS}",
        "kine",
        other_stores.KINE,
        f"--endpoint nats://{{link:BACKEND}}?noEmbed&bucket={{run}} {KINE_LISTENS}",
        other_stores.nats,
        lacks=("KV/RangeStream",),
    ),
    Replicated(
        "t4 1.1.17 on MinIO",
        "t4",
        "1.1.17",
        "run --node-id {name} --data-dir {data} --listen 127.0.0.1:{port} --metrics-addr 127.0.0.1:0"
        " --peer-listen 127.0.0.1:{peer_port} --advertise-peer {advertised} --s3-region us-east-1"
        f" --s3-endpoint http://{{link:BACKEND}} --s3-bucket {other_stores.BUCKET} --s3-prefix {{run}}",
        other_stores.minio,
        {"T4_S3_ACCESS_KEY_ID": other_stores.S3_USER, "T4_S3_SECRET_ACCESS_KEY": other_stores.S3_PASSWORD},
    ),
)


def default_runs(title: str, settings: Mapping[str, Any], folder: Path) -> list[str]:
    """Makes the default run of `gauntlet run` with each seed, and returns the cells of the store's row."""
    results = []
    for seed in REPLICATED_SEEDS:
        result = run_once(
            Settings.of({**settings, "seed": seed, "duration": DEFAULT.duration}), folder / "runs"
        )
        print(f"{title}, {result.directory.path}: {result.describe().splitlines()[0]}", file=sys.stderr)
        results.append(result)
    faults = [fault for result in results for fault in faults_of(result.directory)]
    cells = [title, f"{sum(fault.evidence.took_effect for fault in faults)} of {len(faults)}"]
    for name in Property:
        states = Counter(_state_words(result.properties[name]) for result in results)
        cells.append(", ".join(f"{count} {words}" for words, count in states.most_common()))
    return cells


def _state_words(result: PropertyResult) -> str:
    return "held in part" if result.qualified else result.state.value.replace("_", " ").replace("-", " ")


def replicated_row(store: Replicated, folder: Path) -> list[str]:
    os.environ.update(store.env)
    with store.backend() as address:
        program = other_stores.program(store.program, store.version)
        target = f"command:{program} {store.arguments.replace('BACKEND', address)}"
        profile, _ = drafted_profile(target)
        path = folder / "profile.toml"
        path.write_text(replace(profile, lacks=(*profile.lacks, *store.lacks)).as_toml(), encoding="utf-8")
        return default_runs(store.title, {"target": target, "profile": str(path)}, folder)


def replicated_section(folder: Path) -> list[str]:
    """Measures the replicated stores, and returns the paragraphs about them."""
    rows = [default_runs("etcd 3.7.4", {"target": "etcd:3.7.4", "profile": "kubernetes"}, folder)]
    rows += (replicated_row(store, folder) for store in REPLICATED)
    return [
        "## Replicated stores",
        f"Three members of each store get {len(REPLICATED_SEEDS)} default runs of the workload `kubernetes`,"
        f" with the seeds {REPLICATED_SEEDS[0]} to {REPLICATED_SEEDS[-1]}. Each has the profile that"
        " `--profile kubernetes --draft` writes, and kine's also leaves out `KV/RangeStream`. A cell counts"
        " the runs by their result for that [property](../reference/properties.md)."
        " [Findings](findings.md#in-other-stores) has the causes that are known.",
        table(["store", "faults that took effect", *map(str, Property)], rows),
        "The targets are `command:` and these lines, with the address of the one backend server in place of"
        " `BACKEND`. T4 takes the keys for S3 from its environment.",
        "\n".join(f"    {store.program} {store.arguments}" for store in REPLICATED),
    ]


def measure(store: Store, folder: Path) -> dict[str, Any]:
    """What the page shows of one store; kept in the folder, and taken from there the next time."""
    kept = folder / f"{store.title}.json"
    found: dict[str, Any] = json.loads(kept.read_text(encoding="utf-8")) if kept.exists() else {}

    def keep(name: str, value: Any) -> None:
        found[name] = value
        kept.write_text(json.dumps(found, indent=1), encoding="utf-8")

    installed = other_stores.program(store.name, store.version) if "{program}" in store.target else ""
    target = store.target.format(program=installed)
    lines: dict[str, list[str]] = found.get("cases", {})
    tries = found.get("tries", 0)
    while tries <= TRIES:
        settled = {name for name, (_, status, _) in lines.items() if status != Status.FAIL.value}
        again = [case for case in REGISTRY.all() if case.name not in settled]
        lines |= {result.case.name: _line(result) for result in _ask(target, again, store.jobs)}
        keep("cases", lines)
        keep("tries", tries := tries + 1)
    if store.is_partial:
        if "profiled" not in found:
            keep("profiled", profiled_rows(store, target, folder))
        return found
    plan = {"target": target, "faults": "none", "rate": 150.0, "clients": 6, "timeout": 5.0, "seed": SEED}
    with SharedCluster(folder / "members") as shared:
        for name in (kind.name() for kind in BUILT_IN if kind.name() not in found):
            verdict, said = _serve(shared, {**plan, "workload": name}, folder / "runs")
            print(f"{store.title}, {name}: {verdict.value} {said}", file=sys.stderr)
            keep(name, [verdict.value, said])
    return found


def _serve(shared: SharedCluster, plan: Mapping[str, Any], runs: Path) -> tuple[Verdict, str]:
    """A run that proves nothing is tried for longer."""
    for longer in range(1, TRIES + 2):
        try:
            result = shared.run(
                Settings.of({**plan, "toxiproxy": "embedded", "duration": longer * SECONDS}), runs
            )
        except NotPossible as reason:
            return Verdict.UNKNOWN, str(reason)
        if result.verdict is not Verdict.UNKNOWN:
            break
    return result.verdict, "" if result.verdict is Verdict.VALID else result.describe().splitlines()[0]


def _ask(target: str, cases: Sequence[Case], jobs: int = 2) -> Sequence[Result]:
    if not cases:
        return []
    return asyncio.run(run_suite(target, cases, seed=SEED, jobs=jobs)).results


def _line(result: Result) -> list[str]:
    return [result.case.area, result.status.value, " ".join(result.detail.split())]


def share(lines: Iterable[Sequence[str]], areas: Sequence[str]) -> str:
    counts = Counter(Status(status) for area, status, _ in lines if area in areas)
    failed = sum(counts[status] for status in FAILED)
    return f"{counts[Status.PASS]}, {failed}, {counts.total() - counts[Status.PASS] - failed}"


def conformance_table(rows: Mapping[Store, dict[str, Any]]) -> str:
    """Returns the counts of each store for each API as a whole, and then for each area of etcd's API."""
    groups = {f"**{api}**": areas for api, areas in PROFILES.items()}
    groups |= {f"`{area}`": (area,) for area in PROFILES["etcd"]}
    cells = [
        [title, *(share(row["cases"].values(), areas) for row in rows.values())]
        for title, areas in groups.items()
    ]
    return table(["API or area", *(store.title for store in rows)], cells)


def complete_row(store: Store, row: Mapping[str, Any]) -> list[str]:
    """Returns the cells for a store with the whole API: its workloads' verdicts, and the cases that fail."""
    verdicts = {kind.name(): Verdict(row[kind.name()][0]) for kind in BUILT_IN}
    others = [
        f"`{name}` is {verdict.value}" for name, verdict in verdicts.items() if verdict != Verdict.VALID
    ]
    workloads = "; ".join([f"{len(verdicts) - len(others)} of {len(verdicts)}", *others])
    known = [name for name, (_, status, _) in row["cases"].items() if Status(status) is Status.KNOWN]
    failed = [name for name, (_, status, _) in row["cases"].items() if Status(status) is Status.FAIL]
    return [store.title, workloads, _as_code(known), _as_code(failed)]


def page(rows: Mapping[Store, dict[str, Any]], replicated: Sequence[str]) -> str:
    paragraphs = [
        "# Stores compared",
        "This page shows how much of etcd's API each store serves correctly. `python scripts/matrix.py`"
        " writes it. Every store runs unchanged, as [a target](../reference/targets.md).",
        "kine, T4 and antietcd do not claim all of etcd's API. A failure says that a client would notice the"
        " difference, not that the store has a bug. kine runs on SQLite, unless a row says otherwise.",
        *replicated,
        "## Conformance",
        "Each cell counts the [conformance cases](../reference/conformance.md) that **pass, fail, and do not"
        " run**. A case does not run if the store or its version lacks the feature, or if Gauntlet cannot"
        " start the store as the case needs, for example as a cluster. A case that fails gets a second try."
        " Known bugs of a release count as failed, and no profile applies. To see why cases fail, run"
        " `gauntlet conformance` with `--target` and `--area`.",
        conformance_table(rows),
        "## Stores with the whole API",
        f"Each [workload](../reference/workloads.md) runs for {SECONDS:g} seconds, without faults, and once"
        " more for twice as long if that proves nothing. In these runs, the"
        " [known bugs](../start/verdicts.md#known-bugs) of an etcd release are suppressed.",
        table(
            ["store", "valid workloads", "cases that fail for a known bug", "other cases that fail"],
            [complete_row(store, row) for store, row in rows.items() if not store.is_partial],
        ),
        "## Partial stores under a profile",
        "A [profile](../reference/conformance.md#profiles) lists a store's traits, which are the ways in"
        " which it differs from etcd by design. Each store gets the profile that"
        " `--profile kubernetes --draft` writes. One member then runs the workload `kubernetes` for"
        f" {PROFILED_SECONDS:g} seconds, and is killed now and then. No violation is suppressed."
        " [Findings](findings.md#in-other-stores) has the causes of kine's.",
        table(
            ["store", "traits", "Kubernetes cases that pass", "run", "codes of its violations"],
            [cells for row in rows.values() for cells in row.get("profiled", [])],
        ),
    ]
    return "\n\n".join(paragraphs) + "\n"


def drafted_profile(target: str) -> tuple[Profile, Outcome]:
    """Returns the store's profile for Kubernetes, and the outcome of the cases that it was drafted from."""
    suite = partial(run_suite, target, seed=SEED, jobs=2)
    return asyncio.run(drafted(suite, REGISTRY.select(["kubernetes"]), Profile("kubernetes")))


def under_its_profile(target: str, folder: Path) -> list[str]:
    """Runs the store under its Kubernetes profile, and returns the cells of its row."""
    profile, outcome = drafted_profile(target)
    path = folder / "profile.toml"
    path.write_text(profile.as_toml(), encoding="utf-8")
    load = {"duration": PROFILED_SECONDS, "rate": 150.0, "clients": 8, "timeout": 8.0, "seed": SEED}
    settings = Settings.of({"target": target, "profile": str(path), "faults": "kill", **load})
    result = run_once(settings, folder / "runs")
    codes = sorted({finding["code"] for check in result.record.checks for finding in check.findings})
    passed = f"{outcome.count(Status.PASS)} of {len(outcome.results)}"
    return [_as_code(profile.traits), passed, result.verdict.value, _as_code(codes)]


def _as_code(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names) or "none"


def profiled_rows(store: Store, target: str, folder: Path) -> list[list[str]]:
    """Measures a partial store under its profile. kine gets a second row, for PostgreSQL."""
    rows = [[store.title, *under_its_profile(target, folder)]]
    if store.name == "kine":
        with other_stores.postgresql() as address:
            url = f"postgres://postgres@{address}"
            on_postgresql = re.sub(r"sqlite://\S+", f"{url}/kine{{port}}?sslmode=disable", target)
            rows.append([f"{store.title} on PostgreSQL", *under_its_profile(on_postgresql, folder)])
    return rows


def main(wanted: Sequence[str]) -> int:
    chosen = [each for each in STORES if not wanted or any(word in each.title.lower() for word in wanted)]
    folder = Path(tempfile.gettempdir(), "gauntlet-matrix")
    folder.mkdir(exist_ok=True)
    rows = {store: measure(store, folder) for store in chosen}
    replicated = replicated_section(folder) if not wanted or "replicated" in wanted else []
    if wanted:
        print(page(rows, replicated))
        return 0
    PAGE.write_text(page(rows, replicated), encoding="utf-8")
    for store in chosen:  # or the next time would tell the same, whatever has changed
        (folder / f"{store.title}.json").unlink()
    return 0


if __name__ == "__main__":
    sys.exit(main([word.lower() for word in sys.argv[1:]]))
