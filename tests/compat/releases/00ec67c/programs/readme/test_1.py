import pytest


@pytest.mark.gauntlet(faults="cut,kill", nodes=3, duration=5)
def test_survives(gauntlet_run):
    gauntlet_run.check()


def test_in_my_own_words(gauntlet_cluster):
    gauntlet_cluster.run(faults="network", duration=5).assert_valid()
