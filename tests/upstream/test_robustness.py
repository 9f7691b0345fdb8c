"""etcd's robustness tests on the node: their own traffic, failpoints and linearizability check."""

import pytest

pytestmark = [pytest.mark.nightly, pytest.mark.alone]  # its failpoints need traffic within a deadline
SCENARIOS = 8


def test_exploratory(robustness_suite):
    """Upstream chooses the failpoints at random, so a second try could hide a violation."""
    result = robustness_suite.run("TestRobustnessExploratory", again=False)
    assert (result.outcome, result.subtests) == ("PASS", {"PASS": 2 * SCENARIOS}), f"see {result.log}"
    result.log.unlink()
