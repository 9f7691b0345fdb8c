"""The work of `gauntlet conformance`."""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from pathlib import Path

from gauntlet.harness.confinement.terms import Terms
from gauntlet.harness.conformance import cases
from gauntlet.harness.conformance.case import AREAS, PROFILES, REGISTRY, Case
from gauntlet.harness.conformance.page import as_html
from gauntlet.harness.conformance.report import as_json, as_text
from gauntlet.harness.conformance.runner import JOBS, Outcome, Result, Status, Tell, run_suite
from gauntlet.harness.errors import HarnessError, unknown
from gauntlet.harness.interrupt import answered_by, interrupted
from gauntlet.harness.targets.base import TargetError
from gauntlet.harness.tasks import run_until_interrupted
from rich.console import Console
from rich.markup import escape

__all__ = ["cases"]  # importing the cases is what enters them in the table


def run(
    cases: list[Case],
    target: str,
    against: str | None,
    seed: int,
    toxiproxy: str,
    jobs: int | None,
    json: Path | None,
    html: Path | None,
    terms: Terms | None = None,
) -> int:
    """0 when every case passes."""
    suite = run_suite(
        target,
        cases,
        against=against,
        seed=seed,
        toxiproxy=toxiproxy,
        jobs=jobs or JOBS,
        tell=_teller(Console()),
        terms=terms,
    )
    outcome = run_until_interrupted(suite)
    _write(outcome, json, html)
    print(as_text(outcome))
    return 0 if outcome.ok else 1


def show(cases: list[Case]) -> int:
    for item in cases:
        print(f"{item.name}: {item.text} ({item.offered_text()})")
    return 0


def chosen(profile: str, areas: Sequence[str], globs: Sequence[str]) -> list[Case]:
    """Those of the profile, or of the areas if some are named, whose names fit."""
    if profile not in PROFILES:
        raise HarnessError(unknown("profile", profile, PROFILES))
    for area in areas:
        if area not in AREAS:
            raise HarnessError(unknown("area", area, AREAS))
    found = REGISTRY.select(areas or PROFILES[profile], globs)
    if not found:
        raise HarnessError("no case has such a name; `gauntlet conformance --list` prints them all")
    return found


def _teller(console: Console) -> Tell:
    def tell(result: Result) -> None:
        if result.status.bad:
            text = f"[red]{result.status.value}[/red] {escape(result.case.name)}: {escape(result.detail)}"
            console.print(text, soft_wrap=True)
        elif console.is_terminal and result.status is Status.PASS:
            console.print(f"[green]pass[/green] {escape(result.case.name)}", soft_wrap=True)

    return tell


def _write(outcome: Outcome, json: Path | None, html: Path | None) -> None:
    for path, text in ((json, as_json), (html, as_html)):
        if path is not None:
            try:
                path.write_text(text(outcome), encoding="utf-8")
            except OSError as error:
                raise TargetError(f"{path} cannot be written: {error}") from error


def compare_at_random(target: str, against: str | None, steps: int, seed: int, toxiproxy: str) -> int:
    """0 when both gave the same answers."""
    if against is None:
        raise HarnessError("--random compares two targets: give --against as well")
    try:
        from gauntlet.harness.conformance.random.machine import run_random
    except ModuleNotFoundError as error:
        if error.name != "hypothesis":
            raise
        raise TargetError("--random needs the package hypothesis") from error
    with answered_by(interrupted), tempfile.TemporaryDirectory(prefix="gauntlet-conformance-") as scratch:
        found = run_random(target, against, steps, seed, Path(scratch), toxiproxy)
    print(found.text)
    return 0 if found.same else 1
