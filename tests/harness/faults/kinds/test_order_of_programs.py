"""The order in which `upgrade` takes a target's programs."""

from itertools import pairwise

from gauntlet.harness.targets.local.previous_release import age_order


def test_a_pre_release_comes_before_its_release_and_the_node_after_it():
    programs = [
        "./etcd",
        "3.6.17",
        "3.7.0-beta.0",
        "3.7.0-rc.0",
        "3.7.0",
        "3.7.4",
        "reference",
        "3.8.0-alpha.0",
    ]
    for earlier, later in pairwise(programs):
        assert age_order(earlier) < age_order(later)
