from gauntlet.harness.testing import ClusterUnderTest


def test_a_dead_member_is_replaced(gauntlet_cluster: ClusterUnderTest) -> None:
    with gauntlet_cluster.scenario(workload="register") as cluster:
        cluster.client().put("k", "1")
        with cluster.fault("kill", "follower") as crash:
            cluster.remove_member(crash.members[0])
        new = cluster.add_member()
        assert len(cluster.members) == 3
        assert cluster.client(new).get("k") == "1"


def test_two_members_carry_a_load(gauntlet_cluster: ClusterUnderTest) -> None:
    with gauntlet_cluster.scenario() as cluster:
        cluster.remove_member("leader")
    gauntlet_cluster.run(workload="register", faults="none", duration=2, rate=50, clients=4).check()


def test_a_restore_returns_to_the_snapshot(gauntlet_cluster: ClusterUnderTest) -> None:
    with gauntlet_cluster.scenario() as cluster:
        client = cluster.client()
        client.put("config", "good")
        backup = cluster.save_snapshot()
        client.put("config", "bad")
        cluster.restore_snapshot(backup)
        assert client.get("config") == "good"
