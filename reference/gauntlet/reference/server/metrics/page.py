"""The /metrics handler. front.py imports it, and with it prometheus-client, only at the first scrape."""

from __future__ import annotations

from collections.abc import Callable

from gauntlet.api.wire.http_types import HttpRequest, HttpResponder
from gauntlet.reference.server.metrics.families import text
from gauntlet.reference.server.metrics.tally import Tally
from prometheus_client import CollectorRegistry
from prometheus_client.registry import Collector

TEXT_FORMAT = "text/plain; version=0.0.4; charset=utf-8; escaping=underscores"


class MetricsPage:
    """The HTTP handler of /metrics, with a Prometheus registry that is private to one member.

    `describe_process` comes from the `Host` and registers the process's metrics.
    """

    def __init__(
        self, member: Collector, tally: Tally, describe_process: Callable[[CollectorRegistry], None]
    ) -> None:
        self.registry = CollectorRegistry(auto_describe=False)
        self._tally = tally
        self.registry.register(member)
        describe_process(self.registry)

    def __call__(self, request: HttpRequest, responder: HttpResponder) -> None:
        body = text(self.registry.collect())
        self._tally.scrapes["200"] += 1
        responder.send(200, body, TEXT_FORMAT)
