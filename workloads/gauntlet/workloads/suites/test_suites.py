"""Defines the suites. Each test runs one workload under a group of faults for a given number of seconds.

A run takes about fifteen seconds beyond its load, to heal the faults, read every key again and check every
response. The fixture comes from Gauntlet's pytest plugin.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from gauntlet.workloads.registry import BUILT_IN

GROUPS = ("peer", "client", "process", "machine", "admin")  # of faults


def smoke() -> Iterator[dict[str, Any]]:
    """Yields the settings of each run of the `smoke` suite, which takes three minutes.

    It runs the mixed workload under the fault groups that break the most, then tests users, membership and
    alarms.
    """
    for faults in GROUPS[:3]:
        yield {"faults": faults, "duration": 12}
    yield {"workload": "auth", "faults": "process", "duration": 10}
    yield {
        "workload": "membership",
        "faults": "process,no-space",
        "duration": 10,
        "allow_missing_faults": True,
    }


def standard() -> Iterator[dict[str, Any]]:
    """Yields the settings of each run of the `standard` suite, which takes about 20 minutes.

    It runs the mixed workload under each fault group for longer than `smoke`, then each workload alone under
    all faults.
    """
    for faults in GROUPS:
        yield {"faults": faults, "duration": 30}
    for kind in BUILT_IN:
        yield {"workload": kind.name(), "faults": "all", "duration": 15}
    yield from _in_no_group(5)
    yield {"workload": "lease", "faults": "none", "duration": 15}  # every election restarts the TTLs
    yield {"workload": "lease", "faults": "isolate", "duration": 30}  # leases end while a member is cut off


def _in_no_group(duration: int) -> Iterator[dict[str, Any]]:
    for workload, faults in (("kubernetes", "leaderless"), ("kubernetes", "disaster"), ("bulk", "none")):
        yield {"workload": workload, "faults": faults, "duration": duration}


def long() -> Iterator[dict[str, Any]]:
    """Yields the runs of the two-hour `long` suite: each workload under each fault group, and larger
    clusters.
    """
    for nodes in (3, 5):
        for faults in GROUPS:
            yield {"faults": faults, "duration": 100, "nodes": nodes}
    for kind in BUILT_IN:
        for faults in GROUPS:
            yield {"workload": kind.name(), "faults": faults, "duration": 45}
    yield from _in_no_group(45)


SUITES = {each.__name__: each for each in (smoke, standard, long)}


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    name, workload = _given(metafunc.config, "suite") or "smoke", _given(metafunc.config, "workload")
    plugin: Any = metafunc.config.pluginmanager.get_plugin("gauntlet")
    workload = workload or plugin.profile_workload(metafunc.config)
    if name not in SUITES:
        raise pytest.UsageError(f"--gauntlet-suite is {' or '.join(SUITES)}, not {name}")
    runs = [run for run in SUITES[name]() if not workload or run.get("workload", workload) == workload]
    if name == "smoke" and plugin.is_external(metafunc.config):
        runs = [run for run in runs if "workload" not in run]  # these would leave authentication on
    metafunc.parametrize("run", [_test(**run) for run in runs])


def _given(config: pytest.Config, name: str) -> Any:
    return config.getoption(f"gauntlet_{name}") or config.getini(f"gauntlet_{name}")


def _test(**run: Any) -> Any:
    words = (run.get("workload"), run["faults"], f"{run['nodes']}-members" if "nodes" in run else None)
    mark = pytest.mark.gauntlet(**run, shell="")  # a user's shell is for the faults that the user names
    return pytest.param(run, marks=mark, id="-".join(filter(None, words)))


def test_run(run: dict[str, Any], gauntlet_shared_run: Any) -> None:
    gauntlet_shared_run.check()
