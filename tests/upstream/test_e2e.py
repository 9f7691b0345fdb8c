"""Tests of upstream's package `e2e` that are about the database: snapshots, defragmentation,
hashes, corruption and migration."""

from __future__ import annotations

from typing import Any

import pytest

# Upstream's members have fixed ports, which another test may be given, and seconds to start in.
pytestmark = [pytest.mark.nightly, pytest.mark.alone, pytest.mark.xdist_group("fixed ports")]

NAMES = [
    "TestBootstrapDefragFlag",
    "TestCompactHashCheckDetectCorruption",
    "TestCtlV3AuthSnapshot",
    "TestCtlV3DefragOffline",
    "TestCtlV3Snapshot",
    "TestCtlV3SnapshotCorrupt",
    "TestCtlV3SnapshotStatusBeforeRestore",
    "TestCtlV3SnapshotVersion",
    "TestCurlV3MaintenanceDefragment",
    "TestCurlV3MaintenanceHashKV",
    "TestCurlV3MaintenanceSnapshot",
    "TestEtcdCorruptHash",
    "TestEtctlutlMigrate",
    "TestIssue6361",
    "TestPeriodicCheckDetectsCorruption",
    "TestRestoreCompactionRevBump",
]


@pytest.mark.parametrize("name", NAMES)
def test_e2e(name: str, e2e_suite: Any) -> None:
    result = e2e_suite.run(name)
    assert result.outcome == "PASS", f"see {result.log}"
    result.log.unlink()
