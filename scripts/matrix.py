"""Writes docs/evidence/matrix.md: how etcd's newest releases, our node and other stores compare.

    python scripts/matrix.py              # all of it; an hour at most; goes on where it was interrupted
    python scripts/matrix.py kine t4      # these only, printed and not written

Programs that are not there are built into the cache, the way their projects say: by Go, or by npm. The page
says what was seen, and gives no reasons but the traits that probes have shown.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import subprocess
import sys
import tempfile
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from gauntlet.checkers.traits import Trait
from gauntlet.harness.conformance import cases
from gauntlet.harness.conformance.case import PROFILES, REGISTRY, Case
from gauntlet.harness.conformance.draft import drafted
from gauntlet.harness.conformance.probes import probes
from gauntlet.harness.conformance.report import cause_of
from gauntlet.harness.conformance.runner import Result, Status, run_suite
from gauntlet.harness.plan import NotPossible
from gauntlet.harness.settings.profile import Profile
from gauntlet.harness.testing import Settings, SharedCluster
from gauntlet.harness.tools.cache import building, cached
from gauntlet.workloads.registry import BUILT_IN
from porcupine.search import Verdict

PAGE = Path(__file__).resolve().parent.parent / "docs" / "evidence" / "matrix.md"
SECONDS = 3.0  # of load, for each workload
SEED = 1
TRIES = 1  # more, for what failed: a slow machine fails what waits, a store what it always fails
FAILED = (Status.FAIL, Status.KNOWN)
WORDS = {Verdict.VALID: "yes", Verdict.INVALID: "**no**", Verdict.UNKNOWN: "-"}
GO = {"kine": "github.com/k3s-io/kine", "t4": "github.com/t4db/t4/cmd/t4"}
assert cases.__name__  # importing them enters them in the table


@dataclass(frozen=True, slots=True)
class Store:
    name: str
    version: str
    target: str  # with {program} for one that is installed here
    alone: str = ""  # how a single member is started, where that differs
    jobs: int = 2  # cases at a time

    @property
    def title(self) -> str:
        return f"{self.name} {self.version}".strip()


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
        "0.17.6",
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
        f"{ANTIETCD} --node_id {{{{name}}}} --cluster_key gauntlet --cluster {{{{cluster}}}}",
        ANTIETCD,
        jobs=8,  # most of its time goes into waiting for responses that never come
    ),
)

CAUSES = 8  # that are shown for each store
LONGEST = 150  # characters of each


def program(store: Store) -> Path:
    """Of another store, from the cache; installed when it is not there."""
    by_go = store.name in GO
    name = store.name if by_go else f"node_modules/.bin/{store.name}"
    if (found := cached(store.name, store.version, name)) is None:
        print(f"installing {store.title}", file=sys.stderr)
        with building(store.name, store.version) as folder:
            by_npm = ["npm", "install", "--prefix", str(folder), "--ignore-scripts"]
            command = (
                ["go", "install", f"{GO[store.name]}@v{store.version}"]
                if by_go
                else [*by_npm, f"{store.name}@{store.version}"]
            )
            subprocess.run(command, check=True, stdout=sys.stderr, env={**os.environ, "GOBIN": str(folder)})
        found = cached(store.name, store.version, name)
    assert found is not None, f"{store.title} was installed without {name}"
    return found


def measure(store: Store, folder: Path) -> dict[str, Any]:
    """What the page shows of one store; kept in the folder, and taken from there the next time."""
    kept = folder / f"{store.title}.json"
    found: dict[str, Any] = json.loads(kept.read_text(encoding="utf-8")) if kept.exists() else {}

    def keep(name: str, value: Any) -> None:
        found[name] = value
        kept.write_text(json.dumps(found, indent=1), encoding="utf-8")

    installed = program(store) if "{program}" in store.target else ""
    target, alone = (each.format(program=installed) for each in (store.target, store.alone or store.target))
    lines: dict[str, list[str]] = found.get("cases", {})
    tries = found.get("tries", 0)
    while tries <= TRIES:
        settled = {name for name, (_, status, _) in lines.items() if status != Status.FAIL.value}
        again = [case for case in REGISTRY.all() if case.name not in settled]
        lines |= {result.case.name: _line(result) for result in _ask(alone, again, store.jobs)}
        keep("cases", lines)
        keep("tries", tries := tries + 1)
    plan = {"target": target, "faults": "none", "rate": 150.0, "clients": 6, "timeout": 5.0, "seed": SEED}
    with SharedCluster(folder / "members") as shared:
        for name in (kind.name() for kind in BUILT_IN if kind.name() not in found):
            verdict, said = _serve(shared, {**plan, "workload": name}, folder / "runs")
            print(f"{store.title}, {name}: {verdict.value} {said}", file=sys.stderr)
            keep(name, [verdict.value, said])
    if "profile" not in found:
        suite = partial(run_suite, alone, seed=SEED, jobs=2)
        profile, outcome = asyncio.run(drafted(suite, REGISTRY.select(["kubernetes"]), Profile("kubernetes")))
        probed = _ask(alone, probes(Trait))
        keep("traits", [each.case.title for each in probed if each.status is Status.FAIL])
        keep("profile", len(outcome.results) - len(profile.accepted))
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


def failures(row: Mapping[str, Any]) -> dict[str, str]:
    """Name of a case or workload -> what was said."""
    found = {name: said for name, (_, status, said) in row["cases"].items() if Status(status) in FAILED}
    for kind in BUILT_IN:
        verdict, said = row[kind.name()]
        if Verdict(verdict) is Verdict.INVALID:
            found[kind.name()] = said
    return found


def causes(row: Mapping[str, Any]) -> Iterator[str]:
    """What failed most often, each with the first case or workload that showed it."""
    said = failures(row)
    alike: dict[str, list[str]] = defaultdict(list)
    for name, text in said.items():
        alike[cause_of(text)].append(name)
    largest = sorted(alike.values(), key=len, reverse=True)
    for first, *others in largest[:CAUSES]:
        text = re.sub(r" \(to .*|conformance/\S*?/\S*?/", "", said[first]).replace("`", "'")
        shown = f"`{text[:LONGEST]}{'...' * (len(text) > LONGEST)}`"
        yield f"- {shown} (`{first}`{f' and {len(others)} more' * bool(others)})"
    if rest := sum(map(len, largest[CAUSES:])):
        yield f"- {rest} others"


def page(rows: Mapping[Store, dict[str, Any]]) -> str:
    lines = [
        "# Stores compared",
        "",
        "Made by `python scripts/matrix.py`. Every store ran as Gauntlet starts it"
        " ([Targets](../reference/targets.md)), unchanged and with nothing in between, and got the same cases"
        " ([Conformance](../reference/conformance.md)) and workloads.",
        "",
        "kine, T4 and antietcd do not claim all of etcd's API. A failure says that a client would notice the"
        " difference, not that the store has a bug. kine runs on SQLite with its default parameters.",
        "",
        "## Conformance",
        "",
        "Cases that passed, that failed, and that are not offered: the store says that it has no such call,"
        " or its version lacks the feature. Known bugs of a release count as failed.",
        "",
        "| store | " + " | ".join(PROFILES) + " |",
        "|---" * (len(PROFILES) + 1) + "|",
    ]
    for store, row in rows.items():
        shares = " | ".join(share(row["cases"].values(), areas) for areas in PROFILES.values())
        lines.append(f"| {store.title} | {shares} |")
    lines += [
        "",
        "The [traits](../reference/conformance.md#profiles) that probes show, and the Kubernetes cases that"
        " do not fail under a profile with them:",
        "",
        "| store | traits | Kubernetes |",
        "|---|---|---|",
        *(
            f"| {store.title} | {', '.join(f'`{each}`' for each in row['traits'])} | {row['profile']} |"
            for store, row in rows.items()
        ),
        "",
        "## Workloads",
        "",
        f"{SECONDS:g} seconds of each, without faults or a profile. **yes**: served, with no violation;"
        " **no**: a response violates a guarantee; **-**: most of its calls are refused."
        " A store may serve only a part: `lock` also locks by txns, and `membership` changes no members of a"
        " single-member store. Known bugs of an etcd release are suppressed.",
        "",
        "| workload | " + " | ".join(store.title for store in rows) + " |",
        "|---" * (len(rows) + 1) + "|",
    ]
    for kind in BUILT_IN:
        cells = " | ".join(WORDS[Verdict(row[kind.name()][0])] for row in rows.values())
        lines.append(f"| `{kind.name()}` | {cells} |")
    lines += ["", "## What fails"]
    for store, row in rows.items():
        lines += ["", f"### {store.title}", "", *(list(causes(row)) or ["Nothing."])]
    return "\n".join(lines) + "\n"


def main(wanted: Sequence[str]) -> int:
    chosen = [each for each in STORES if not wanted or any(word in each.title.lower() for word in wanted)]
    folder = Path(tempfile.gettempdir(), "gauntlet-matrix")
    folder.mkdir(exist_ok=True)
    rows = {store: measure(store, folder) for store in chosen}
    if wanted:
        print(page(rows))
        return 0
    PAGE.write_text(page(rows), encoding="utf-8")
    for store in chosen:  # or the next time would tell the same, whatever has changed
        (folder / f"{store.title}.json").unlink()
    return 0


if __name__ == "__main__":
    sys.exit(main([word.lower() for word in sys.argv[1:]]))
