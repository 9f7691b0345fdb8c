"""A scenario: the test breaks the cluster step by step, and everything that it does is checked at the end.

`gauntlet faults` lists what `fault` can name.
"""

import pytest
from gauntlet.harness.scenario import RpcError


def test_a_minority_refuses_reads(gauntlet_cluster):
    with gauntlet_cluster.scenario(workload="register") as cluster:
        cluster.client().put("k", "1")
        with cluster.fault("isolate", "leader") as cut:
            cluster.client(cluster.wait_for_leader()).put("k", "2")
            with pytest.raises(RpcError):
                cluster.client(cut.members[0]).get("k")
