"""A whole etcd cluster in simulated time; see docs/search/simulation.md.

from gauntlet.simulation.testing import simulated_cluster
"""

from gauntlet.harness.client import EtcdClient
from gauntlet.simulation.options import Options
from gauntlet.simulation.testing import SimulatedCluster, simulated_cluster

__all__ = ["EtcdClient", "Options", "SimulatedCluster", "simulated_cluster"]
