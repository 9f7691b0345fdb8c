"""What clients do to a cluster, and which checker judges it."""

from gauntlet.workloads.client import Client, Stream
from gauntlet.workloads.workload import Workload, beside, step, together

__all__ = ["Client", "Stream", "Workload", "beside", "step", "together"]
