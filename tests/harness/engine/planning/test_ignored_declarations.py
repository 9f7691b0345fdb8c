"""A `needs` or `causes` that declares nothing is named with the verdict."""

from unittest.mock import MagicMock

import pytest
from gauntlet.harness.engine.planning.cluster_needs import ignored_needs
from gauntlet.harness.faults import Effect
from gauntlet.harness.faults.kinds.process import Pause
from gauntlet.harness.hunt.simulate import campaign
from gauntlet.harness.testing import ClusterUnderTest, Settings, run_once
from gauntlet.workloads.register import Register

SMALL = {"target": "simulated", "seed": 1, "nodes": 1, "duration": 1, "rate": 20, "clients": 2}


class Writer(Register):
    needs = ()


class Nap(Pause):
    causes = None


@pytest.mark.parametrize(
    ("needs", "is_ignored"),
    [(("kv/Txn",), True), ("Txn", True), (["/etcdserverpb.KV/Txn"], True), (("KV/Put",), False), ((), False)],
)
def test_needs(needs, is_ignored, monkeypatch, tmp_path):
    monkeypatch.setattr(Writer, "needs", needs)
    result = run_once(Settings.of({**SMALL, "workload": Writer, "faults": "none"}), tmp_path)
    result.check()
    assert result.describe().count(f"ignored `needs` of the workload writer: {needs!r}") == is_ignored


@pytest.mark.parametrize(
    ("causes", "is_ignored"), [(("PAUSE",), True), ("pause", True), ((Effect.PAUSE,), False), (None, False)]
)
def test_causes_in_a_run_and_in_a_scenario(causes, is_ignored, monkeypatch, tmp_path):
    monkeypatch.setattr(Nap, "causes", causes)
    with ClusterUnderTest(Settings.of({**SMALL, "workload": "register", "faults": Nap}), tmp_path) as running:
        drawn = running.run()
        with running.scenario() as cluster, cluster.fault(Nap, "m1"):
            pass
    for result in (drawn, cluster.result):
        result.check()
        assert result.describe().count("ignored `causes` of the fault nap") == is_ignored


def test_a_users_own_value_needs_no_truth_value(monkeypatch):
    monkeypatch.setattr(Writer, "needs", MagicMock(__bool__=MagicMock(side_effect=ValueError)))
    assert ignored_needs(Writer).startswith("ignored `needs`")


@pytest.mark.integration
def test_a_campaign_names_them_once(monkeypatch):
    monkeypatch.setattr(Writer, "needs", ("kv/Txn",))
    monkeypatch.setattr(Nap, "causes", "pause")
    said = []
    campaign(Settings.of({**SMALL, "workload": Writer, "faults": Nap}).plan, [1, 2], jobs=1, say=said.append)
    assert [line.split()[1] for line in said if line.startswith("ignored")] == ["`needs`", "`causes`"]
