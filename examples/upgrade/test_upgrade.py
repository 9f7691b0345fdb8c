import pytest

# A release, or the path of a binary. Leave out the flags for names, addresses and the data directory.
OLD = "3.6.17"
OLD_FLAGS = ["--experimental-compaction-batch-limit=100"]
NEW = "3.7.4"
NEW_FLAGS = ["--compaction-batch-limit=100"]

MEMBERS = ["m1", "m2", "m3"]

pytestmark = pytest.mark.gauntlet(
    target=f"etcd:{OLD},{OLD},{OLD},{NEW}",
    # Each member gets the flags as its own, as in `m1:--flag`, so that `restart_member` replaces them.
    flags=[f"{member}:{flag}" for member in MEMBERS for flag in OLD_FLAGS],
)


# Naming the fault injects nothing in a scenario, but makes the members keep a short log. The variable is
# etcd's default. With less, a restart would need a snapshot, and etcd would send no other one for 30 s.
@pytest.mark.gauntlet(faults=["snapshot-recovery"], env=["ETCD_SNAPSHOT_CATCHUP_ENTRIES=5000"])
def test_the_upgrade_keeps_every_guarantee(gauntlet_cluster):
    with gauntlet_cluster.scenario(workload="kv,watch,lease,lock") as cluster:
        write_your_data(cluster.client())
        for member in MEMBERS:
            cluster.restart_member(member, version=NEW, flags=NEW_FLAGS)
            with cluster.fault("snapshot-recovery", member, by="kill", more_entries=100):
                pass
            with cluster.fault("kill", "leader"):
                cluster.wait_for_leader()
        for member in MEMBERS:
            cluster.wait_until(lambda member=member: has_finished(cluster.client(member)))
        with cluster.fault("kill", *MEMBERS):
            pass
        for member in MEMBERS:
            check_your_data(cluster.client(member))


def test_the_upgrade_can_be_taken_back_before_the_last_member(gauntlet_cluster):
    with gauntlet_cluster.scenario(workload="kv,watch,lease,lock") as cluster:
        for member in MEMBERS[:-1]:
            cluster.restart_member(member, version=NEW, flags=NEW_FLAGS)
        write_your_data(cluster.client())
        for member in MEMBERS[:-1]:
            cluster.restart_member(member, version=OLD, flags=OLD_FLAGS)
        for member in MEMBERS:
            check_your_data(cluster.client(member))


def has_finished(client):
    """Returns whether the member stores its data in the form of its own release. etcd 3.5 does not say."""
    status = client.call("Maintenance/Status")
    return not status.storageVersion or status.storageVersion.split(".")[:2] == status.version.split(".")[:2]


def write_your_data(client):
    client.put("config", "1")
    client.put("session", "2", lease=client.grant(600))
    client.call("Auth/RoleAdd", name="reader")
    client.call("Auth/RoleGrantPermission", name="reader", perm={"permType": "READ", "key": b"config"})


def check_your_data(client):
    assert (client.get("config"), client.get("session")) == ("1", "2")
    assert [permission.key for permission in client.call("Auth/RoleGet", role="reader").perm] == [b"config"]
