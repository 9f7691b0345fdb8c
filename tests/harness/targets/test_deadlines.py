"""The deadlines follow from the cluster, and one option raises them."""

import pytest
from gauntlet.harness.plan import Plan
from gauntlet.harness.targets.deadlines import deadlines_of
from gauntlet.harness.targets.learned_target_facts import state_of
from gauntlet.harness.targets.target_from_options import provide


@pytest.mark.parametrize(
    ("options", "election_timeout", "start_seconds", "expected"),
    [
        ({}, 1, 2, (60, 30, 15, 6)),
        ({"nodes": 5}, 1, 2, (60, 50, 15, 6)),
        ({}, None, 2, (60, 30, 25, 25)),
        ({}, 20, 2, (120, 120, 100, 100)),
        ({"flags": ("--election-timeout=50000",)}, None, None, (300, 30, 25, 25)),
        ({}, 1, 35, (70, 70, 70, 6)),
        ({"serve_timeout": 1}, 1, 2, (60, 30, 15, 6)),
        ({"serve_timeout": 200}, 1, 2, (200, 200, 200, 200)),
    ],
)
def test_deadlines(options, election_timeout, start_seconds, expected):
    target = provide(Plan("simulated", **options))
    state_of(target).election_timeout, state_of(target).start_seconds = election_timeout, start_seconds
    assert deadlines_of(target) == expected
