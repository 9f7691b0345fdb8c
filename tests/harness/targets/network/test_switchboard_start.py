"""Every cluster of processes waits for the switchboard's imports."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.integration


def test_the_switchboard_loads_no_target():
    program = "import sys, gauntlet.harness.targets.network.peer_switchboard; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert "gauntlet.harness.targets.base" not in modules
