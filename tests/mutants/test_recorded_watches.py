"""Every run watches the store, and those events are checked whatever its workload is."""

import pytest
from gauntlet.harness.cli import call
from gauntlet.harness.testing import Settings, run_once
from gauntlet.reference.services.watch import WatchStream
from gauntlet.workloads import Workload, step
from gauntlet.workloads.registry import BUILT_IN

LIGHT = {
    "target": "simulated",
    "faults": "none",
    "duration": 1,
    "rate": 20,
    "clients": 3,
    "seed": 1,
    "nodes": 2,
}


class Own(Workload):
    """A user's workload, which asks for no check of watches."""

    @step(1)
    async def write(self):
        await self.etcd.put(self.a_key(), self.fresh())


@pytest.mark.gauntlet_expect("invalid")
@pytest.mark.parametrize("workload", [Own, *(kind for kind in BUILT_IN if "watch" not in kind.checks)])
def test_an_event_that_one_member_drops_is_found(workload, monkeypatch, tmp_path):
    send, members = WatchStream._deliver, []

    def drop(stream, watch_id, watcher, revision, events):
        members.append(stream._service.node.config.member_id)
        if members[-1] == members[0] and revision % 4 == 0:
            return True
        return send(stream, watch_id, watcher, revision, events)

    monkeypatch.setattr(WatchStream, "_deliver", drop)
    result = run_once(Settings.of(LIGHT | {"workload": workload, "unattended": True}), tmp_path)
    assert result.record.explanation["code"] == "lost-watch-event"
    assert call(["check", str(result.directory.path)]) == 1
