"""Members and proxies as processes. A case that takes `stage` runs on our programs and on etcd's."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

import pytest
import support
from support.proxy_stage import Stage


@pytest.fixture(scope="module", params=["ours", pytest.param("etcd", marks=pytest.mark.nightly)])
def processes(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stage]:
    program = support.REFERENCE if request.param == "ours" else [str(support.etcd())]
    with closing(Stage(program, tmp_path_factory.mktemp("proxies"))) as stage:
        yield stage


@pytest.fixture
def stage(processes: Stage, request: pytest.FixtureRequest) -> Stage:
    """A case that is marked `etcd_fails` must fail there."""
    reason = getattr(request.function, "etcd_fails", "")
    if reason and not processes.ours:
        request.applymarker(pytest.mark.xfail(reason=reason, strict=True))
    return processes
