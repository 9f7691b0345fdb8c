import pytest

# For every test of this file; a test's own mark adds to it.
pytestmark = pytest.mark.gauntlet(nodes=3, duration=10, clients=6, rate=100)


@pytest.mark.gauntlet(workload="watch", faults="isolate")
def test_watches_miss_nothing_in_a_partition(gauntlet_shared_run):
    gauntlet_shared_run.check()


@pytest.mark.gauntlet(workload="register", faults="kill")
def test_killed_containers_lose_no_write(gauntlet_shared_run):
    gauntlet_shared_run.check()
