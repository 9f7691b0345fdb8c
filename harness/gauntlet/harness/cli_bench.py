"""The work of `gauntlet bench`."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from gauntlet.harness.bench.cells import check_loads
from gauntlet.harness.bench.compare import Comparison
from gauntlet.harness.bench.loads import LOADS
from gauntlet.harness.bench.page import as_html
from gauntlet.harness.bench.plan import BenchPlan
from gauntlet.harness.bench.results import FIGURES, Regression, Results, judged_targets, regressions
from gauntlet.harness.bench.text import as_markdown, as_text
from gauntlet.harness.bench.timed import TIMED
from gauntlet.harness.cli_lists import Entry, show
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.interrupt import answered_by, interrupted
from gauntlet.harness.layout import width_of
from gauntlet.harness.tasks import run_until_interrupted

WORSE = 1


def loads() -> int:
    entries = [
        *(Entry(name, "Requests", load.about()) for name, load in LOADS.items()),
        *(Entry(name, "What happens once", timed.about()) for name, timed in TIMED.items()),
    ]
    return show(
        entries, "--load takes several with commas, and module:Class for a workload of your own.", False
    )


def bench(
    plan: BenchPlan,
    place: Path,
    save: Path | None,
    html: Path | None,
    markdown: Path | None,
    baseline: Path | None,
    threshold: float,
    again: Path | None,
) -> int:
    """1 when something is worse than in the baseline by more than the threshold. `again`: what was saved, to
    be shown instead of a new measurement."""
    check_loads(plan)
    for path in (save, html, markdown):
        if path is not None and not os.access(path.parent, os.W_OK):
            raise HarnessError(f"{path} cannot be written")
    before = None if baseline is None else Results.load(baseline)
    results = _measured(plan, place) if again is None else Results.load(again)
    if not results.samples:
        why = results.about["failures"] or ["no target can do these loads"]
        raise HarnessError(f"nothing was measured: {why[0]}")
    if save is not None:
        results.save(save)
    for path, write in ((html, as_html), (markdown, as_markdown)):
        if path is not None:
            path.write_text(write(results), encoding="utf-8")
    print(as_text(results, width_of(sys.stdout)))  # last: whoever reads it may have gone
    code = 0 if before is None else _judge(before, results, threshold)
    if failures := results.about["failures"]:
        raise HarnessError(f"not everything was measured: {failures[0]}")
    return code


def _measured(plan: BenchPlan, place: Path) -> Results:
    with answered_by(interrupted), TemporaryDirectory(prefix="gauntlet-bench-", dir=place) as directory:
        return run_until_interrupted(Comparison(plan, Path(directory).resolve(), _say).run())


def _judge(before: Results, now: Results, threshold: float) -> int:
    judged = judged_targets(before, now)
    for target in judged:
        if not any(before.of(cell, target) for cell in now.cells):
            raise HarnessError(
                f"nothing that was measured is in the baseline: it lacks these loads on {target}"
            )
    if now.targets[0] not in judged:
        print(f"{now.targets[0]} is the yardstick, and is not judged: name what you test behind it")
    for cell in before.cells:
        for target in judged:
            if before.of(cell, target) and not now.of(cell, target) and not cell.rate:  # rates vary
                print(f"in the baseline, but not measured now: {target}, {cell.words()}")
    worse = regressions(before, now, threshold)
    for each in worse:
        doubt = "" if each.sure else "; the rounds overlap, so it may be chance: measure longer"
        print(f"worse than the baseline: {_words(each)}{doubt}")
    if not worse:
        print(f"nothing is worse than in the baseline by more than {threshold:.0%}")
    return WORSE if any(each.sure for each in worse) else 0


def _words(found: Regression) -> str:
    figure = FIGURES[found.figure]
    return (
        f"{found.target}, {found.cell.words()}: {figure.title} {found.now.middle:.3g}, was"
        f" {found.before.middle:.3g} ({found.worse:.0%} worse)"
    )


def _say(line: str) -> None:
    print(line, file=sys.stderr, flush=True)
