"""The client of a request that stands in a trap waits for its response."""

import sys

import pytest
from gauntlet.harness.engine.nemesis import episodes as episode_player
from gauntlet.harness.hunt.attempt import attempt
from gauntlet.harness.plan import SIMULATED
from gauntlet.harness.records.rundir import RunDirectory, read_lines
from gauntlet.workloads.workload import Workload, step
from porcupine.search import Verdict

pytestmark = [
    pytest.mark.integration,
    pytest.mark.needs("go"),
    pytest.mark.skipif(sys.platform != "linux", reason="needs Linux"),
    pytest.mark.xdist_group("real etcd"),
]
SECOND = 10**9


class Timeouts(Workload):
    @step(1)
    async def put(self):
        await self.etcd.put(self.a_key(), f"{self.fresh()} within {self.etcd.timeout}")


def test_a_trap_that_outlasts_the_timeout_does_not_hide_the_response(tmp_path, monkeypatch):
    monkeypatch.setattr(episode_player, "HOLDS", (2.5,))
    trapped = "timeouts.put,trap=sync:wal.WAL.sync+12:storage.storage.Save"
    episodes = (f"{trapped},do=sizes.read", f"{trapped},do=pause", "timeouts.put")
    values = {"target": "simulated:etcd:3.7.4", "workload": Timeouts, "faults": "none", "timeout": 1.0}
    outcome = attempt(SIMULATED.changed(values | {"nodes": 1, "clients": 1, "episodes": episodes}), tmp_path)
    assert outcome.verdict is Verdict.VALID, outcome
    lines = read_lines(RunDirectory(outcome.directory).history_file)
    puts = [line for line in lines if line.get("rpc") == "KV/Put" and "within" in line["request"]["value"]]
    slow = [put for put in puts if put["return_ns"] - put["call_ns"] > 2 * SECOND]
    assert [put["outcome"] for put in slow] == ["ok", "ok"]
    assert puts[-1]["request"]["value"].endswith("within 1.0")
