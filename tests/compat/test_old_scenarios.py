"""What a scenario that was written for 0.4.0 may rely on, although Gauntlet does more beside it now."""

import pytest
from gauntlet.harness.faults import Effect, Fault
from gauntlet.harness.scenario import RpcError

pytestmark = [pytest.mark.integration, pytest.mark.gauntlet(target="simulated", seed=3)]
LIGHT = {"workload": "register", "rate": 2, "clients": 1}


def listed_leases(client):
    return [lease.ID for lease in client.call("Lease/LeaseLeases").leases]


def test_beside_a_workload_without_leases_only_the_tests_own_are_listed(gauntlet_cluster):
    with gauntlet_cluster.scenario(**LIGHT) as cluster:
        client = cluster.client()
        lease = client.grant(60)
        with cluster.fault("isolate", "follower"):
            for _ in range(15):
                cluster.sleep(0.4)
                assert listed_leases(client) == [lease]
        client.revoke(lease)
        with cluster.fault("kill", "leader"):
            cluster.sleep(6)
        cluster.sleep(2)
        assert listed_leases(cluster.client()) == []


def test_a_workload_writes_no_faster_than_its_rate(gauntlet_cluster):
    with gauntlet_cluster.scenario(**LIGHT) as cluster:
        revision = cluster.client().put("k", "1")
        cluster.sleep(5)
        assert cluster.client().put("k", "2") <= revision + 12


def test_without_a_workload_a_failover_takes_no_revision(gauntlet_cluster):
    with gauntlet_cluster.scenario() as cluster:
        revision = cluster.client().put("k", "1")
        with cluster.fault("isolate", "leader"):
            cluster.sleep(8)
        assert cluster.client().put("k", "2") == revision + 1


def test_a_built_in_workload_leaves_the_past_to_the_test(gauntlet_cluster):
    """In 0.4.0 it compacted, so that a test's read of its own earlier write could fail."""
    with gauntlet_cluster.scenario(workload="kv", rate=60) as cluster:
        revision = cluster.client().put("k", "1")
        cluster.client().put("k", "2")
        cluster.sleep(8)
        assert cluster.client().get("k", revision=revision) == "1"


def test_no_failover_is_due_where_the_test_has_taken_the_quorum(gauntlet_cluster):
    second = gauntlet_cluster.target.members["m2"]
    with gauntlet_cluster.scenario() as cluster:
        cluster.client().put("k", "1")
        with cluster.fault("kill", "m1"):
            gauntlet_cluster.call(second.pause())
            cluster.sleep(12)
            with pytest.raises(RpcError):
                cluster.client("m3").get("k")
            gauntlet_cluster.call(second.resume())
        with (
            cluster.fault("kill", "m1"),
            cluster.toxic("m2", "m3", type="timeout"),
            cluster.toxic("m3", "m2", type="timeout"),
        ):
            cluster.sleep(12)
    assert cluster.result.verdict == "valid"


@pytest.mark.gauntlet(flags=["m2:--election-timeout=40000", "m3:--election-timeout=40000"])
def test_no_failover_is_due_before_the_others_election_timeouts(gauntlet_cluster):
    with gauntlet_cluster.scenario() as cluster, cluster.fault("kill", cluster.wait_for_leader()):
        cluster.sleep(12)
        assert cluster.leader() is None
    assert cluster.result.verdict == "valid"


def test_a_member_that_the_test_restarts_by_itself_is_no_fault(gauntlet_cluster):
    member = gauntlet_cluster.target.members["m3"]
    with gauntlet_cluster.scenario() as cluster:
        cluster.client().put("k", "1")
        gauntlet_cluster.call(member.kill())
        gauntlet_cluster.call(member.restart())
        cluster.sleep(3)
    assert cluster.result.record.faults["total"] == 0


class Failpoint(Fault):
    """A user's fault, which has the name of a later built-in one."""

    kind, needs, causes = "client", "network", (Effect.CLIENTS,)

    @classmethod
    def draw(cls, random, members):
        return {"members": [members[0]]}

    async def start(self):
        await super().start()
        await self.target.links.block(self.id, [self.target.links.client(self.members[0])])

    async def took_effect(self):
        return True

    async def heal(self):
        await self.target.links.release(self.id)

    def words(self):
        return "the user's own"


def test_a_users_fault_keeps_its_name(gauntlet_cluster):
    with gauntlet_cluster.scenario() as cluster, cluster.fault(Failpoint):
        cluster.client().put("k", "1")
    (fault,) = cluster.result.directory.faults()
    assert (fault["name"], fault["words"]) == ("failpoint", "the user's own")
