"""What /metrics says of the process: its time, memory and open files."""

from __future__ import annotations

import os
import platform
import resource
from collections.abc import Iterator

from gauntlet.reference.server.metrics.families import gauge, labelled
from prometheus_client import CollectorRegistry, GCCollector, PlatformCollector, ProcessCollector
from prometheus_client.metrics_core import Metric
from prometheus_client.registry import Collector


def describe_process(registry: CollectorRegistry) -> None:
    registry.register(_UnderEtcdsNames())
    ProcessCollector(registry=registry)
    PlatformCollector(registry=registry)
    GCCollector(registry=registry)


class _UnderEtcdsNames(Collector):
    """What runs the process, and its open files where the system says it."""

    def collect(self) -> Iterator[Metric]:
        python = f"none ({platform.python_implementation()} {platform.python_version()})"
        yield labelled(
            "etcd_server_go_version", "What runs it; not Go.", "gauge", ("server_go_version",), {(python,): 1}
        )
        limit = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        yield gauge("os_fd_limit", "How many files may be open.", limit)
        try:
            used = len(os.listdir("/proc/self/fd"))
        except OSError:
            return
        yield gauge("os_fd_used", "How many files are open.", used)
