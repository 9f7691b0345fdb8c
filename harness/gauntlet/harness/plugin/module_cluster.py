"""The cluster that the tests of one module share. Each test still has its own runs, folder and verdict."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest
from gauntlet.harness.plugin.per_test_state import Attempt, folder_of, settings_of
from gauntlet.harness.plugin.seeds_and_rerun import Seeds
from gauntlet.harness.settings.pytest_layers import for_test
from gauntlet.harness.settings.resolve import Resolved
from gauntlet.harness.testing import ClusterUnderTest


class ModuleCluster:
    """The cluster that the tests of one pytest module share. All of them begin with the cluster's seed."""

    def __init__(self, module: pytest.Collector) -> None:
        self.resolved = Resolved()
        self._module = module
        tests = (item.nodeid for item in module.session.items if module in item.listchain())
        self._seeds = Seeds.of(module.config, tests)
        self._attempt: Attempt | None = None  # of the test that is running
        self._cluster: ClusterUnderTest | None = None
        self._scratch = Path()

    def next_attempt(self, item: pytest.Item) -> Attempt:
        """Returns a new record (`Attempt`) of one execution of the pytest test `item`, the next to use the
        shared cluster.

        The cluster's further runs belong to that test, including those of fixtures.
        """
        earlier, self._attempt = self._attempt, Attempt(item, replace(self._seeds))
        if self._cluster is not None and earlier is not None:
            self._attempt.follow(earlier)
        return self._attempt

    def hand_over(self) -> None:
        """Makes the cluster that a module's tests share, if it is already running, belong to the current
        test.
        """
        attempt, cluster = self._attempt, self._cluster
        if attempt is not None and cluster is not None:
            attempt.parent(self._scratch)
            cluster.settings = attempt.settings(cluster=self.resolved)
            attempt.use(cluster, is_shared=True)

    @contextmanager
    def running(self, folders: pytest.TempPathFactory) -> Iterator[ClusterUnderTest]:
        self._scratch = folders.mktemp("gauntlet-module")
        self.resolved = for_test(self._module.config, self._module)
        settings = replace(settings_of(self.resolved, self._seeds), owner=self._attempt)
        cluster = ClusterUnderTest(settings, folder_of(self._module, self._scratch))
        try:
            with cluster:
                self._cluster = cluster
                self.hand_over()
                yield cluster
        finally:
            self._cluster = None
