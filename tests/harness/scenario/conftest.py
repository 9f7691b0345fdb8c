"""Running clusters for the tests of scenarios."""

from contextlib import ExitStack

import pytest
from gauntlet.harness.testing import ClusterUnderTest, Settings


@pytest.fixture
def start(tmp_path):
    """Starts a cluster with the arguments of a mark. By default it is simulated, and has the seed 1."""
    with ExitStack() as clusters:

        def start(**mark):
            settings = Settings.of({"target": "simulated", "seed": 1, **mark})
            return clusters.enter_context(ClusterUnderTest(settings, tmp_path))

        yield start
