"""The process's own metrics for /metrics: CPU time, memory and open files."""

from __future__ import annotations

import os
import platform
import resource
import sys
from collections.abc import Iterator

from gauntlet.reference.server.metrics.families import gauge, labelled
from prometheus_client import CollectorRegistry, GCCollector, PlatformCollector, ProcessCollector
from prometheus_client.metrics_core import CounterMetricFamily, Metric
from prometheus_client.registry import Collector


def describe_process(registry: CollectorRegistry) -> None:
    registry.register(_UnderEtcdsNames())
    if sys.platform == "linux":
        ProcessCollector(registry=registry)
    else:
        registry.register(_PortableProcessCollector())
    PlatformCollector(registry=registry)
    GCCollector(registry=registry)


class _PortableProcessCollector(Collector):
    """Reports the metrics of prometheus_client's ProcessCollector, which works only on Linux."""

    def collect(self) -> Iterator[Metric]:
        import psutil  # A member on Linux saves the memory for it.

        process = psutil.Process()
        times, memory = process.cpu_times(), process.memory_info()
        limit = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        yield CounterMetricFamily("process_cpu_seconds_total", "CPU time used.", times.user + times.system)
        yield gauge("process_resident_memory_bytes", "Resident memory.", memory.rss)
        yield gauge("process_virtual_memory_bytes", "Virtual memory.", memory.vms)
        yield gauge("process_start_time_seconds", "When it started, since 1970.", process.create_time())
        yield gauge("process_open_fds", "How many files are open.", process.num_fds())
        yield gauge("process_max_fds", "How many files may be open.", limit)


class _UnderEtcdsNames(Collector):
    """Reports the Python version, the file descriptor limit and, if known, their use, under etcd's names."""

    def collect(self) -> Iterator[Metric]:
        python = f"none ({platform.python_implementation()} {platform.python_version()})"
        yield labelled(
            "etcd_server_go_version", "What runs it; not Go.", "gauge", ("server_go_version",), {(python,): 1}
        )
        limit = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        yield gauge("os_fd_limit", "How many files may be open.", limit)
        try:
            used = len(os.listdir("/dev/fd"))
        except OSError:
            return
        yield gauge("os_fd_used", "How many files are open.", used)
