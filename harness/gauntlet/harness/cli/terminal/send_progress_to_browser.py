"""Supplies a run's progress and verdict to the web page of `gauntlet run --ui`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

from gauntlet.harness.cli.terminal.progress import title
from gauntlet.harness.cli.terminal.start_web_ui import serving
from gauntlet.harness.engine.progress import View
from gauntlet.harness.plan import Plan

if TYPE_CHECKING:
    from gauntlet.harness.run import RunResult

MOST_SAMPLES = 2000  # over the planned duration, besides those at which the leader or the faults change


def _duration(view: View) -> float:
    """Returns the length of the page's time axis in seconds. Without a time limit, it grows by minutes."""
    return 60 * (view.elapsed // 60 + 1) if view.plan.unlimited else view.plan.duration


class LivePage:
    """The state of a run for its live web page. It implements the `Run` protocol of gauntlet.ui.server.

    The terminal display calls `look`, and the server's thread calls `progress`.
    """

    server: Any

    def __init__(self, plan: Plan) -> None:
        self.report: Path | None = None
        self._view = View(plan, Path(), "loading")
        self._samples: list[dict[str, Any]] = []
        self._result: dict[str, Any] | None = None

    def look(self, view: View) -> None:
        """Updates the page from the run's current state: its endpoints, and a sample of leader, faults and
        counts.
        """
        self._view = view
        endpoints = list(view.endpoints)
        if endpoints != self.server.cluster.endpoints:
            self.server.cluster.connect(endpoints, view.tls.context() if view.tls else None)
        if not view.loading:
            return
        state = {"leader": view.leader(), "faults": list(view.active())}
        if self._samples:
            last = self._samples[-1]
            if state.items() <= last.items() and view.elapsed - last["at"] < _duration(view) / MOST_SAMPLES:
                return
        self._samples.append({"at": view.elapsed, **state, **self._counts()})

    def conclude(self, result: RunResult, headline: str) -> None:
        self.report = result.directory.report_file
        self._result = {
            "verdict": result.verdict.value,
            "headline": headline,
            "command": result.command,
            "checks": [
                {name: check[name] for name in ("name", "verdict", "exercised", "summary")}
                for check in result.results["checks"]
            ],
        }

    def progress(self, since: int) -> dict[str, Any]:
        """Returns the run's state as JSON for the page, with the samples from index `since` on.

        Times are seconds since the load began, and counts are totals.
        """
        view = self._view
        return {
            "result": self._result,
            "title": title(view.plan),
            "phase": view.phase,
            "loading": view.loading,
            "duration": view.plan.until or _duration(view),
            "hasCluster": bool(self.server.cluster.endpoints),
            "counts": self._counts(),
            "samples": self._samples[since:],
        }

    def _counts(self) -> dict[str, int]:
        return {outcome: self._view.counts.outcomes[outcome] for outcome in ("ok", "failed", "unknown")}


@contextmanager
def live_page(plan: Plan, listen: str) -> Iterator[LivePage]:
    """Serves the run's live web page at `listen`, which is [HOST:]PORT, for the duration of the context."""
    page = LivePage(plan)
    with serving(listen, run=page) as page.server:
        yield page
