"""Fixtures for `pytest --pyargs gauntlet.harness.conformance`. All cases share one event loop and one set of
clusters.

The target comes from --gauntlet-target, else GAUNTLET_TARGET in the environment, else the project's `store`
setting. The default is Gauntlet's own node.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterator
from pathlib import Path

import pytest
from gauntlet.harness.conformance.case import Case
from gauntlet.harness.conformance.clusters import Arena
from gauntlet.harness.conformance.runner import Result, as_profiled, run_case, run_sequence
from gauntlet.harness.conformance.sequences.search import Search
from gauntlet.harness.plan import Plan, describe_target
from gauntlet.harness.settings.external_limits import Terms
from gauntlet.harness.settings.pytest_layers import for_conformance
from gauntlet.harness.settings.store_profile import Profile, read_profile
from gauntlet.harness.tools.cancel_safe_asyncio import run_until_interrupted
from gauntlet.harness.tools.nestable_event_loop import Runner


class Bench:
    """Runs cases one after the other on clusters that live as long as the session."""

    def __init__(
        self,
        spec: str,
        folder: Path,
        toxiproxy: str,
        seed: int,
        terms: Terms | None = None,
        profile: Profile | None = None,
        serve_timeout: float = 0.0,
    ) -> None:
        self._runner = Runner()
        self.profile = profile or Profile()
        self._arena = Arena(
            spec, folder, toxiproxy, terms, traits=self.profile.all_traits, serve_timeout=serve_timeout
        )
        self._search, self._seed = Search([spec], toxiproxy, serve_timeout=serve_timeout), seed

    def run(self, case: Case) -> Result:
        if case.draw:
            work = run_sequence(case, [self._arena], self._search, self._seed, self.profile)
        else:
            work = run_case(case, self._arena, f"{self._seed:x}")
        run = self._runner.run
        return as_profiled(
            run_until_interrupted(work, run) if self._arena.confined else run(work), self.profile
        )

    @property
    def tested(self) -> str:
        return describe_target(self._arena.spec, [self._arena.version_text])

    def close(self) -> None:
        try:
            self._runner.run(self._arena.close())
        finally:
            self._runner.close()


class _Summary:
    """A pytest plugin that prints the section "gauntlet conformance" in the terminal summary.

    Plain hooks would not do, because pytest does not always load this file early enough for them to count.
    """

    def __init__(self, lines: list[str]) -> None:
        self._lines = lines

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        terminalreporter.section("gauntlet conformance")
        terminalreporter.line("\n".join(self._lines))


@pytest.fixture(scope="session")
def conformance_bench(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Bench]:
    resolved = for_conformance(request.config)
    plan = Plan(seed=secrets.randbelow(2**31)).changed(resolved.values)
    resolved.note_unused(plan)
    folder = tmp_path_factory.mktemp("conformance")
    bench = Bench(
        plan.target,
        folder,
        plan.toxiproxy,
        plan.seed,
        plan.terms,
        read_profile(plan.profile),
        plan.serve_timeout,
    )
    try:
        yield bench
    finally:
        lines = [f"target: {bench.tested}", *resolved.notes()]
        bench.close()
        request.config.pluginmanager.register(_Summary(lines))
