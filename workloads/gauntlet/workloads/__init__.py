"""Workloads: the requests that clients send to a cluster during a run, and the checks that judge them."""

from gauntlet.workloads.client import Client, Stream
from gauntlet.workloads.workload import Workload, beside, step, together

__all__ = ["Client", "Stream", "Workload", "beside", "step", "together"]
