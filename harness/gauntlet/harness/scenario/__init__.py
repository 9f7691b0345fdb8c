"""Chaos scenarios that a test writes itself: `with gauntlet_cluster.scenario() as cluster`.

The functions `compare`, `put`, `get` and `delete` make the parts of a transaction.

A scenario is a run with a test in place of the schedule. engine/nemesis/scripted.py gives it the recording
clients, and faults that last as long as a `with` block. Each step is written once, as a coroutine.
sync_and_async.py makes it blocking or awaitable, and event_loop_bridge.py decides which thread runs the
event loop. targets/current_members.py tracks the members that the test adds, removes or stops. The steps are
not recorded twice: report/scenario_steps.py reads them from the history and the faults.
"""

from gauntlet.api.errors import RpcError
from gauntlet.harness.errors import ScenarioError
from gauntlet.harness.scenario.client import Event, RecordedClient, Watch
from gauntlet.harness.scenario.fault_context_manager import FailpointBlock, FaultBlock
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
