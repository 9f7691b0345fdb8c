"""The size, the quota and the sync time of each member's storage."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from typing import Final

from gauntlet.harness.records.external_cluster_status import (
    SLOW_DISK_REMEDY,
    Examination,
    Problem,
    Responder,
    Severity,
)
from gauntlet.harness.settings.external_limits import in_mib
from gauntlet.harness.targets.metrics import Metrics

SLOW_SECONDS: Final = 0.128  # a bound of etcd's histogram, above its default heartbeat interval
_LEAST_SLOW: Final = 3  # syncs; a young member has so few that one would be 1%
_SHARE: Final = 0.99


def add_metrics(responder: Responder, metrics: Metrics) -> bool:
    """Fills in details that the member's Status lacked from its metrics. Returns whether its fsyncs are
    slow.
    """
    responder.size_bytes = responder.size_bytes or int(metrics.total("etcd_mvcc_db_total_size_in_bytes") or 0)
    responder.quota_bytes = responder.quota_bytes or int(
        metrics.total("etcd_server_quota_backend_bytes") or 0
    )
    for labels, _ in metrics.samples("etcd_server_version"):
        responder.version = responder.version or labels.get("server_version", "")
    if responder.hides_status:
        responder.leads = bool(metrics.total("etcd_server_is_leader"))
    samples = metrics.samples("etcd_disk_wal_fsync_duration_seconds_bucket")
    counts = {float(labels.get("le", "inf")): count for labels, count in samples}
    total = counts.pop(math.inf, 0)
    if not (total and counts):
        return False
    seconds = min((bound for bound, count in counts.items() if count >= _SHARE * total), default=max(counts))
    responder.sync_ms = 1000 * seconds
    return seconds > SLOW_SECONDS and total - counts.get(SLOW_SECONDS, total) >= _LEAST_SLOW


def storage_problems(found: Examination, slow: Sequence[Responder]) -> Iterator[Problem]:
    if slow:
        names = ", ".join(dict.fromkeys(found.name_of(responder.id) for responder in slow))
        bound = min(responder.sync_ms for responder in slow) / 2  # each bound of the histogram doubles
        cause = f"slow disk at {names}: over 1% of the log's syncs took more than {bound:.0f} ms"
        yield Problem(Severity.WARNING, cause, SLOW_DISK_REMEDY)
    responders = (responder for endpoint in found.endpoints for responder in endpoint.responders)
    quotas = {responder.quota_bytes: responder for responder in responders if responder.quota_bytes > 0}
    if len(quotas) > 1:
        least, most = min(quotas), max(quotas)
        name = found.name_of(quotas[least].id)
        cause = f"{name} has a quota of {in_mib(least)}, and another member of {in_mib(most)}"
        remedy = "the smallest stops all writes, so give all the same --quota-backend-bytes"
        yield Problem(Severity.WARNING, cause, remedy)
