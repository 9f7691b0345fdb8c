"""The main job, on real processes and with nothing but Python."""

from dataclasses import replace

import pytest
from gauntlet.harness.plan import Plan
from support import conclusive_run

pytestmark = pytest.mark.smoke

PLAN = Plan(workload="register", faults="isolate", duration=5.0, clients=6, rate=40.0, toxiproxy="embedded")


def test_a_cluster_under_toxiproxy_faults_is_valid(tmp_path):
    result = conclusive_run(PLAN, tmp_path)
    result.check()
    assert result.results["faults"]["took_effect"]


def test_a_mutant_is_invalid(tmp_path):
    result = conclusive_run(
        replace(PLAN, mutant="reused-revisions", nodes=1, faults="kill", duration=3.0), tmp_path
    )
    assert result.verdict == "invalid"
    codes = {finding["code"] for check in result.record.checks for finding in check.findings}
    assert "two-writes-with-one-revision" in codes
