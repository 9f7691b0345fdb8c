"""etcd's robustness tests on the node: their own traffic, failpoints and linearizability check."""

import re

import pytest

# Its failpoints need traffic within a deadline. And a crashed member must listen again within about a second:
# after 16 refused connections, upstream's proxy for its peer port accepts no more, so no snapshot reaches it.
pytestmark = [pytest.mark.nightly, pytest.mark.alone]
SCENARIOS = 8


def test_exploratory(robustness_suite):
    """Upstream chooses the failpoints at random, so a second try could hide a violation."""
    result = robustness_suite.run("TestRobustnessExploratory", again=False)
    errors = re.findall(r"main_test\.go:\d+: .*", result.log.read_text(errors="replace"))
    assert (result.outcome, result.subtests) == ("PASS", {"PASS": 2 * SCENARIOS}), (result.log, errors[:3])
    result.log.unlink()
