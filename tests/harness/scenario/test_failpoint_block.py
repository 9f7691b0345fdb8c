"""The block that arms a failpoint, against gofail itself."""

from contextlib import suppress

import pytest
from gauntlet.harness.errors import RunFailed
from gauntlet.harness.faults.fault import Refused
from gauntlet.harness.faults.kinds.failpoint_arming import Terms
from gauntlet.harness.scenario import RpcError, ScenarioError
from support.needs import need

POINT = "defragBeforeCopy"


@pytest.fixture
def running(start):
    return start(target=f"etcd:{need('etcd with failpoints')}", nodes=1, failpoints=True)


def defragment(cluster, timeout=20):
    cluster.client(timeout=timeout).call("Maintenance/Defragment")


@pytest.mark.parametrize(
    "terms", ["", "off", "3*", "error", "sleep", 'sleep("long")', "50%panic", "break", "panic->"]
)
def test_terms_that_would_do_nothing_or_harm_are_refused(terms):
    with pytest.raises(Refused):
        Terms.parse(terms, POINT)


@pytest.mark.integration
@pytest.mark.gauntlet_expect("unknown")
def test_each_action_is_recorded_and_proven_and_nothing_is_sent(running):
    with running.scenario() as cluster:
        revision = cluster.client().put("k", "1")
        with cluster.failpoint("m1", point=POINT, terms="1*off->panic") as armed:
            defragment(cluster)
            assert armed.hits() == 0
            with pytest.raises(RpcError):
                defragment(cluster)
        with cluster.failpoint("m1", point=POINT, terms="sleep(300)") as armed:
            began = cluster.now()
            defragment(cluster)
            assert cluster.now() - began >= 0.3
            assert armed.hits() == 1
        with (
            cluster.failpoint("m1", point="defragOpenFileError", terms='return("full")'),
            pytest.raises(RpcError, match="full"),
        ):
            defragment(cluster)
        with (
            pytest.raises(ScenarioError, match=f"did you mean {POINT}"),
            cluster.failpoint("m1", point=POINT[:-1], terms="panic"),
        ):
            pass
        assert cluster.client().put("k", "2") == revision + 1
    assert [fault["effects"] for fault in cluster.result.directory.faults()] == [
        ["restart"],
        ["stall"],
        ["stall"],
        [],
    ]
    assert cluster.result.record.went_through.crashes == 1
    with (
        pytest.raises(RunFailed, match=f"m1 hit {POINT} 0 times"),
        running.scenario() as cluster,
        cluster.failpoint("m1", point=POINT, terms="1*off->panic"),
    ):
        defragment(cluster)


@pytest.mark.nightly
def test_a_point_stays_armed_across_a_restart_until_it_panics(running):
    with running.scenario() as cluster:
        with cluster.failpoint("m1", point="beforePublishing", terms="sleep(100)") as armed:
            cluster.stop_member("m1", kill=True)
            cluster.restart_member("m1")
            assert cluster.wait_until(armed.hits) == 1
        with cluster.failpoint("m1", point=POINT, terms="panic"):
            with pytest.raises(RpcError):
                defragment(cluster)
            cluster.restart_member("m1")
            cluster.wait_for_leader()
            defragment(cluster)
        with cluster.failpoint("m1", point="beforePublishing", terms="panic") as armed:
            cluster.restart_member("m1")
            cluster.wait_until(armed.hits)


@pytest.mark.nightly
def test_a_sleep_that_acts_once_ends_with_its_block(running):
    with running.scenario() as cluster:
        client = cluster.client()
        watches = [client.watch("k") for _ in range(8)]
        with cluster.failpoint("m1", point="beforeSendWatchResponse", terms='1*sleep("2s")') as armed:
            client.put("k", "1")
            cluster.wait_until(armed.hits)
        for watch in watches:
            watch.take(timeout=1.9)  # less than one more sleep
    assert armed.proof == ["m1 hit beforeSendWatchResponse 1 time"]


@pytest.mark.nightly
def test_a_text_that_gofail_cannot_read_at_a_start_is_refused_there(running):
    with running.scenario() as cluster:
        with cluster.failpoint("m1", point="defragOpenFileError", terms='return("free=0")') as armed:
            with pytest.raises(RpcError, match="free=0"):
                defragment(cluster)
            assert armed.hits() == 1
            with pytest.raises(ScenarioError, match="leave = out of the text"):
                cluster.restart_member("m1")
        cluster.restart_member("m1")
        assert cluster.client().put("k", "1")


@pytest.mark.nightly
def test_a_member_that_would_sleep_for_an_hour_is_restarted(running):
    with running.scenario() as cluster, cluster.failpoint("m1", point=POINT, terms='sleep("1h")') as armed:
        with suppress(RpcError):
            defragment(cluster, timeout=1)
        cluster.wait_until(armed.hits)
    assert armed.proof[-1] == "m1 was restarted"


@pytest.mark.nightly
def test_an_error_that_the_test_has_armed_by_hand_is_no_finding(running):
    with running.scenario() as cluster:
        running.call(running.target.members["m1"].failpoints.arm("defragOpenFileError", 'return("full")'))
        with pytest.raises(RpcError, match="full"):
            defragment(cluster)


@pytest.mark.nightly
@pytest.mark.gauntlet_expect("unknown")
def test_an_error_at_a_point_that_takes_none_is_no_pass(running):
    with (
        pytest.raises(RunFailed, match="ignored the value"),
        running.scenario() as cluster,
        cluster.failpoint("m1", point=POINT, terms='return("full")'),
    ):
        defragment(cluster)
