"""Writes docs/matrix.md: what etcd's newest releases, our node and other stores keep of etcd's promises.

    python scripts/matrix.py              # all of it; an hour at most; goes on where it was interrupted
    python scripts/matrix.py kine t4      # these only, printed and not written

Programs that are not there are built into the cache, the way their projects say: by Go, or by npm. Whatever
fails needs a reason in REASONS, found by looking, or the page is not written.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from gauntlet.harness.conformance import cases
from gauntlet.harness.conformance.case import PROFILES, REGISTRY, Case
from gauntlet.harness.conformance.runner import Result, Status, run_suite
from gauntlet.harness.plan import NotPossible
from gauntlet.harness.testing import Settings, SharedCluster
from gauntlet.harness.tools.cache import building, cached
from gauntlet.workloads.registry import BUILT_IN
from porcupine.search import Verdict

PAGE = Path(__file__).resolve().parent.parent / "docs" / "matrix.md"
SECONDS = 3.0  # of load, for each workload
SEED = 1
TRIES = 2  # more, for what failed: a slow machine fails what waits, a store what it always fails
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

    @property
    def title(self) -> str:
        return f"{self.name} {self.version}".strip()


ANTIETCD = "command:{program} --ip 127.0.0.1 --port {{port}} --data {{data}}/data.gz --stale_read 0"
STORES = (
    *(Store("etcd", version, f"etcd:{version}") for version in ("3.7.4", "3.6.17", "3.5.36")),
    Store("Gauntlet's node", "", "reference"),
    Store(
        "kine",
        "0.17.6",
        "command:{program} --endpoint sqlite://{{data}}/kine.db --listen-address 127.0.0.1:{{port}}"
        " --metrics-bind-address 0",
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
    ),
)

# For each store: a pattern that is searched in "CASE OR WORKLOAD: what was said", and why that fails. The
# first that fits counts.
IDS = (
    r"^watch\.(creation_is|ids_are|an?_(chosen_)?id_|counted_ids|two_watchers"
    r"|many_watchers|no_events_after|a_watcher_that_a)|^watch.*watch_id"
)
IDS_REASON = "the ids of watches do not count from 0 on each stream, and a client cannot choose one"
NO_PROGRESS = r"progress of the stream|none within 0\.3 s"
UNCHECKED = r"expected the error [A-Z_]+ '[^']*', got \w+Response|expected an error, got"
OTHER_ERROR = r"expected the error .*, got the error|message: expected|cancel_reason: expected"
REASONS: Mapping[str, Sequence[tuple[str, str]]] = {
    "kine": (
        (
            r"^(kv|watch|kubernetes)\.\w*compact(?!_a_fresh)(?!ion: version)",
            "Compact does nothing while kine compacts by itself, as it does by default",
        ),
        (r"version( of b)?: expected|wrong numbers|wrong create flag", "keys have no versions"),
        (
            r"^lease|^lock:|^election:|^api:|lease not found|too large lease",
            "a lease is only its TTL, which is also its id; each key expires separately",
        ),
        (r"^txn:", "a txn that looks like one of an API server's is handled as that pattern"),
        (r"fresh_store|range_of_everything", "a new store holds keys of kine's own"),
        (
            r"from_(a_)?key|empty_key_is|tiny_limit",
            "a range cannot run from a key to the end, and the empty key is not the zero byte",
        ),
        (r"^watch\.starting_in_the_future", "a watch from a future revision is refused"),
        (IDS, IDS_REASON),
        (
            NO_PROGRESS,
            "progress is sent only once every watch of the stream has reached the newest revision",
        ),
        (r"^watch\.prev_kv", "events always have their previous values"),
        (r"revision went back", "after writes at the same time, its cached revision can lag behind them"),
        (
            r"database is locked",
            "on a busy machine, some of many writes at once do not get SQLite's lock in time",
        ),
        (r"^watch\.fragments", "responses are never fragmented"),
        (r"half_closes", "a watch ends when its client has finished sending"),
        (
            r"^maintenance\.|^cluster\.|put_header",
            "headers, status and members leave out ids and counts, and there are no snapshots",
        ),
        (rf"{UNCHECKED}|empty_range_is_refused", "requests that etcd rejects are executed"),
        (OTHER_ERROR, "errors have other codes or messages"),
    ),
    "t4": (
        (
            r"limit_larger_than",
            "a very large limit crashes the process: see [the findings](findings.md#in-other-stores)",
        ),
        (
            r"ignor(e|ing)_(value|lease|both|the)|^(kv|txn|lease):",
            "`ignore_value` and `ignore_lease` are ignored",
        ),
        (
            r"^txn\.compare",
            "values are compared only for equality, an absent one counts as empty, and a range as its"
            " first key",
        ),
        (
            r"prev_kv_inside|headers_inside",
            "inside a txn there are no previous values, and headers are whole",
        ),
        (r"deleted_twice", "a txn may not delete a key twice"),
        (r"later_read_is_refused", "a txn that is rejected for a read still writes"),
        (r"makes_no_revision|^api:", "leases take revisions of their own, without events"),
        (IDS, IDS_REASON),
        (NO_PROGRESS, "progress is sent per watch, not per stream"),
        (r"^watch\.(noput|nodelete|filters)", "filters of watches are ignored"),
        (r"^watch:", "a watch from the past has headers of the past"),
        (
            r"watch\w*_from_(a_compacted|before_a_compaction)",
            "a watch from a compacted revision does not get the notice that etcd sends",
        ),
        (r"half_closes", "a watch ends when its client has finished sending"),
        (r"^watch\.an_empty_key", "the empty key is not the zero byte"),
        (
            r"^lease\.",
            "an unknown lease is an error where etcd succeeds, error messages differ, and ids must be"
            " positive",
        ),
        (r"^maintenance\.|^cluster\.", "there are no alarms and no snapshots, and members have no peer URLs"),
        (
            rf"{UNCHECKED}|empty_range_is_refused|unknown_(order|sort)",
            "requests that etcd rejects are executed",
        ),
        (OTHER_ERROR, "errors have other codes or messages"),
    ),
    "antietcd": (
        (
            r"LeaseGrantResponse|events_go_with_their_lease",
            "lease ids are not numbers, so every case that needs a lease fails",
        ),
        (
            r"^(gateway|http|health)\.",
            "every HTTP request must be a POST that says it is JSON; there are no pages of health,"
            " version or metrics",
        ),
        (
            r"Expected SETTINGS|Code\.UNAVAILABLE|Stream:|KeepAlive: expected one|Snapshot: expected one",
            "it has no gRPC, and no streams but that of watches",
        ),
        (
            r"died with|end of the stream",
            "a watch of a range that is not a directory crashes the process",
        ),
        (r"^set:|put_of_an_empty_value", "a put of an empty value stores nothing"),
        (r"^watch: told after", "a watch that was cancelled is told more"),
        (
            r"^(lock|election):",
            "of three members, one responds from an older revision than another has shown",
        ),
        (r"^\w+:", "responses have no create revisions, versions and counts, and leases take revisions too"),
        (
            r"put_then_get|any_bytes|large_objects|compared_unsigned",
            "keys and values are decoded as UTF-8, and other bytes come back changed",
        ),
        (
            r"(create_revision|version|count|create revisions|value and revisions|cluster_id)[^:]*:"
            r" expected|^maintenance\.",
            "responses have no create revisions, versions, counts or ids",
        ),
        (r"prev_kv|a_watch_goes_on", "there are no previous values"),
        (rf"{UNCHECKED}|negative_start", "requests that etcd rejects are executed"),
        (OTHER_ERROR, "errors have other codes or messages"),
        (NO_PROGRESS, "the response to a progress request names a watch, where etcd's names none (-1)"),
        (r"a_deleted_object_can_be", "a deleted key keeps its revision, so a txn does not see it as absent"),
        (
            r"^watch\.|a_watch_has_every_write",
            "watches have no filters or chosen ids, miss empty values, and replay only the last state",
        ),
        (r"^txn\.", "txns do not nest, do not compare ranges or leases, and return other revisions"),
        (
            r"^kv\.|^limits\.|^kubernetes\.a_list",
            "ranges have no order, no filters and no past, and keys with empty values are missing",
        ),
    ),
}
NAMED = 3  # cases for each reason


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
        again = [case for case in REGISTRY.all() if not lines or lines[case.name][1] == Status.FAIL.value]
        lines |= {result.case.name: _line(result) for result in _ask(alone, again)}
        keep("cases", lines)
        keep("tries", tries := tries + 1)
    plan = {"target": target, "faults": "none", "rate": 150.0, "clients": 6, "timeout": 5.0, "seed": SEED}
    with SharedCluster(folder / "members") as shared:
        for name in (kind.name() for kind in BUILT_IN if kind.name() not in found):
            verdict, said = _serve(shared, {**plan, "workload": name}, folder / "runs")
            print(f"{store.title}, {name}: {verdict.value} {said}", file=sys.stderr)
            keep(name, [verdict.value, said])
    unexplained = explained(store, found)[1]
    for case in (each for each in REGISTRY.all() if each.name in unexplained):
        (result,) = _ask(alone, [case])  # on a new store: what other cases left may have made it slow
        keep("cases", lines := lines | {case.name: _line(result)})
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


def _ask(target: str, cases: Sequence[Case]) -> Sequence[Result]:
    if not cases:
        return []
    return asyncio.run(run_suite(target, cases, seed=SEED, jobs=2)).results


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


def explained(store: Store, row: Mapping[str, Any]) -> tuple[dict[str, list[str]], dict[str, str]]:
    """Reason -> what fails for it; and what has no reason, with what was said."""
    known: dict[str, list[str]] = {}
    unknown: dict[str, str] = {}
    for name, said in failures(row).items():
        why = (why for pattern, why in REASONS.get(store.name, ()) if re.search(pattern, f"{name}: {said}"))
        if store.name == "etcd" and row["cases"].get(name, ("", ""))[1] == Status.KNOWN.value:
            link, _, title = said.partition(": ")
            known.setdefault(f"[{title}]({link})", []).append(name)
            continue
        if (reason := next(why, None)) is None:
            unknown[name] = said
        else:
            known.setdefault(reason, []).append(name)
    return known, unknown


def page(rows: Mapping[Store, dict[str, Any]]) -> str:
    lines = [
        "# Stores compared",
        "",
        "Made by `python scripts/matrix.py`. Every store ran as Gauntlet starts it"
        " ([targets.md](targets.md)), unchanged and with nothing in between, and got the same cases"
        " ([conformance.md](conformance.md)) and workloads.",
        "",
        "kine, T4 and antietcd do not claim all of etcd's API. A failure says that a client would notice the"
        " difference, not that the store has a bug. Each reason was read from the first thing that"
        " went wrong in"
        " a case, so it may hide others.",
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
        "## Workloads",
        "",
        f"{SECONDS:g} seconds of each, without faults. **yes**: served, with no violation;"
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
    lines += ["", "## What fails, and why"]
    for store, row in rows.items():
        known, unknown = explained(store, row)
        lines += ["", f"### {store.title}", ""]
        for reason, names in known.items():
            more = f" and {len(names) - NAMED} more" if len(names) > NAMED else ""
            lines.append(f"- {reason} ({', '.join(f'`{name}`' for name in names[:NAMED])}{more})")
        lines += [f"- not explained: `{name}`: {said}" for name, said in unknown.items()]
        if not known and not unknown:
            lines.append("Nothing.")
    return "\n".join(lines) + "\n"


def main(wanted: Sequence[str]) -> int:
    chosen = [each for each in STORES if not wanted or any(word in each.title.lower() for word in wanted)]
    folder = Path(tempfile.gettempdir(), "gauntlet-matrix")
    folder.mkdir(exist_ok=True)
    rows = {store: measure(store, folder) for store in chosen}
    unknown = [
        f"{store.title}: {name}: {said}"
        for store in rows
        for name, said in explained(store, rows[store])[1].items()
    ]
    if wanted:
        print(page(rows))
    elif not unknown:
        PAGE.write_text(page(rows), encoding="utf-8")
    if unknown:
        print("without a reason:", *unknown, sep="\n", file=sys.stderr)
    else:
        for store in chosen:  # or the next time would tell the same, whatever has changed
            (folder / f"{store.title}.json").unlink()
    return bool(unknown)


if __name__ == "__main__":
    sys.exit(main([word.lower() for word in sys.argv[1:]]))
