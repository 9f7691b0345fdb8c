"""The power fails at all chosen members together, and the stop before it is recorded."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from gauntlet.checkers.environment.effects import Effect, causes_of
from gauntlet.harness.errors import RunFailed, ScenarioError
from gauntlet.harness.faults.kinds.machine import AT_ONCE
from gauntlet.simulation.process import Process
from support.needs import need


@pytest.mark.parametrize(
    ("target", "nodes", "workload"),
    [
        ("simulated", 1, "none"),
        ("simulated", 3, "none"),
        pytest.param("simulated", 5, "none", marks=pytest.mark.integration),
        pytest.param("simulated", 3, "register", marks=pytest.mark.integration),
        pytest.param("reference", 3, "none", marks=[pytest.mark.nightly, pytest.mark.needs("strace")]),
        pytest.param("reference", 3, "register", marks=[pytest.mark.nightly, pytest.mark.needs("strace")]),
    ],
)
def test_a_loss_at_all_members_shows_an_early_acknowledgement(start, target, nodes, workload):
    running = start(target=target, nodes=nodes, faults="power", mutant="early-acknowledgement")
    # A member whose database is ahead of its log refuses to start, which ends the scenario early.
    with suppress(RunFailed, ScenarioError), running.scenario(workload=workload) as cluster:
        cluster.sleep(1)
        cluster.client().put("k", "1")
        with cluster.fault("power", *cluster.members):
            pass
    assert cluster.result.verdict == "invalid"


@pytest.mark.integration
@pytest.mark.parametrize("given", [{}, {"syncs": 1}, {"syncs": 9999}])
def test_the_members_go_off_together(start, given, monkeypatch):
    running, lose_power, moments = start(faults="power"), Process.lose_power, []

    def note_the_moment(process):
        moments.append(running.target.now())
        lose_power(process)

    monkeypatch.setattr(Process, "lose_power", note_the_moment)
    with (
        running.scenario(workload="register", rate=20) as cluster,
        cluster.fault("power", "m1", "m3", **given),
    ):
        assert len(moments) == 2
        assert (moments[1] - moments[0]).total_seconds() < 0.002


@pytest.mark.integration
@pytest.mark.needs("strace")
def test_real_members_are_stopped_together_and_each_stop_counts_as_a_pause(start):
    running = start(target=f"etcd:{need('etcd')}", faults="power")
    with running.scenario(workload="register") as cluster, cluster.fault("power", *cluster.members):
        assert not any(member.running for member in running.target.members.values())
    [record] = cluster.result.directory.faults()
    pauses = [cause for cause in causes_of(record) if cause.effect is Effect.PAUSE]
    assert [pause.member for pause in pauses] == ["m1", "m2", "m3"]
    assert record["start_ns"] < max(pause.start for pause in pauses) < min(pause.end for pause in pauses)
    assert max(pause.end for pause in pauses) < record["end_ns"]


@pytest.mark.integration
@pytest.mark.needs("strace")
def test_it_waits_for_a_sync_if_a_slow_client_of_the_test_may_write(start):
    running = start(target=f"etcd:{need('etcd')}", nodes=1, faults="power")
    with running.scenario() as cluster:

        def waits():
            with cluster.fault("power", "m1", again=-1) as fault:
                return fault.params["syncs"] != AT_ONCE

        with ThreadPoolExecutor() as threads:
            threads.submit(lambda: cluster.client().put("k", "1")).result()
            assert waits()
        assert not waits()
        assert cluster.endpoints
        assert waits()


def test_a_member_with_its_own_lose_power_keeps_it(start):
    running, calls = start(nodes=1, faults="power"), []
    member = running.target.members["m1"]

    class OwnMember(type(member)):
        async def lose_power(self, syncs):
            calls.append(syncs)
            return await super().lose_power(syncs)

    member.__class__ = OwnMember
    with running.scenario() as cluster, cluster.fault("power", "m1", syncs=2, again=-1):
        assert calls == [2]
