"""Workloads: the requests that clients send to a cluster during a run, and the checks that judge them.

A workload is a class whose weighted methods are its clients' steps. The seed can make a kind of request
common in one run and absent from the next. Rare combinations then occur, and one fatal request does not crash
every cluster. The workload `api` generates its requests from the protobuf descriptors (requests.py), so it
covers a new field without a change.

All calls go through the recording client in client.py. Each call is one attempt and one line of
history.jsonl, as is each stream message. An error is recorded as `failed` if the request certainly had no
effect, and otherwise as `unknown`. A call's recorded times must contain the true ones. grpcio sends and
receives in a task of its own, so it reports those moments through `gauntlet.api.wire.stamps`.

Two more kinds of client run beside a workload. maintenance.py acts as an administrator, who compacts and
defragments. chase.py has the probes, which ask all members for what one has just acknowledged. The harness's
engine/planning/probe_choice.py decides which runs have them.
"""

from gauntlet.workloads.client import Client, Stream
from gauntlet.workloads.workload import Workload, beside, step, together

__all__ = ["Client", "Stream", "Workload", "beside", "step", "together"]
