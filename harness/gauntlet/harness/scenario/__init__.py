"""Chaos scenarios that a test writes itself: `with gauntlet_cluster.scenario() as cluster`.

The functions `compare`, `put`, `get` and `delete` make the parts of a transaction.
"""

from gauntlet.api.errors import RpcError
from gauntlet.harness.errors import ScenarioError
from gauntlet.harness.scenario.client import Event, RecordedClient, Watch
from gauntlet.harness.scenario.fault_block import FailpointBlock, FaultBlock
from gauntlet.harness.scenario.scenario import Scenario
from gauntlet.harness.scenario.sync_and_async import Async, Sync
from gauntlet.workloads.client import compare, delete, get, put

__all__ = [
    "Async",
    "Event",
    "FailpointBlock",
    "FaultBlock",
    "RecordedClient",
    "RpcError",
    "Scenario",
    "ScenarioError",
    "Sync",
    "Watch",
    "compare",
    "delete",
    "get",
    "put",
]
