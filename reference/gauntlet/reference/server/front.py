"""The client's side of a member: its listeners, its HTTP pages and its metrics.

Rules: with --listen-client-http-urls, HTTP is answered there and the client URLs are for gRPC alone; without,
both are on every client URL. The metrics URLs answer /metrics and the health pages and nothing else.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from functools import cache, partial
from typing import Any
from urllib.parse import urlsplit

from gauntlet.api.wire.http_types import HttpHandler
from gauntlet.api.wire.limits import Limits
from gauntlet.api.wire.server import Server
from gauntlet.api.wire.turns import Turns
from gauntlet.api.wire.types import Answer, Method
from gauntlet.reference.node import Node
from gauntlet.reference.server.config import Config
from gauntlet.reference.server.health import health_pages, version_page
from gauntlet.reference.server.host import Host
from gauntlet.reference.server.http import client_web, pages_handler
from gauntlet.reference.server.listeners import Listeners, secure_twin
from gauntlet.reference.server.log import Logger, header_log
from gauntlet.reference.server.metrics.applies import Applies
from gauntlet.reference.server.metrics.calls import Calls
from gauntlet.reference.server.metrics.debug_vars import vars_page
from gauntlet.reference.server.metrics.tally import Tally
from gauntlet.reference.server.peers.status import PeerStatus
from gauntlet.reference.server.release import VERSION
from gauntlet.reference.server.tls import Contexts, FileContext

# What gRPC may need beside the request (bytes).
OVERHEAD = 512 * 1024


def on_first_request(make: Callable[[], HttpHandler]) -> HttpHandler:
    """Returns a handler that calls `make` at the first request, so that its imports do not delay startup."""
    made = cache(make)
    return lambda request, responder: made()(request, responder)


class Front:
    """A member's client-facing servers: gRPC, HTTP and metrics, from the sockets to the RPC handlers."""

    def __init__(
        self,
        config: Config,
        log: Logger,
        node: Node,
        methods: Mapping[str, Method],
        peers: Callable[[], Mapping[int, PeerStatus]],
        contexts: Contexts,
        tally: Tally,
        host: Host,
        turns: Turns,
        v2: HttpHandler | None,
    ) -> None:
        clock = host.clock
        self.tally = tally
        self._config = config
        self._log = log
        self._tls = contexts.clients
        slow = config.upkeep.warn_request
        calls = Calls(self.tally, clock.monotonic, config.web.extensive_metrics, slow, self._slow_request)
        counted = calls.wrap(methods)
        limit = config.upkeep.warn_apply
        Applies(self.tally, clock, node, limit, partial(self._slow_apply, limit))
        metrics = on_first_request(partial(self._metrics_page, node, calls, peers, host))
        health: dict[str, HttpHandler] = {"/metrics": metrics, **health_pages(node, self.tally)}
        version, debug_vars = version_page(node.machine.cluster, node), partial(vars_page, node)
        max_message = config.max_request_bytes + OVERHEAD
        web = client_web(
            pages_handler({"/version": version, "/debug/vars": debug_vars, **health}),
            counted,
            max_message=max_message,
            turns=turns,
            hosts=config.web.hosts,
            origins=config.web.cors,
            gateway=config.web.gateway,
            refuses_names=lambda: config.tls.client.client_cert_auth and node.machine.auth.enabled,
            v2=v2,
        )
        limits = Limits(
            max_message_bytes=max_message,
            max_concurrent_streams=min(config.max_concurrent_streams, 2**31 - 1),
            keepalive_min_time=config.keepalive_min_time,
            keepalive_interval=config.keepalive_interval,
            keepalive_timeout=config.keepalive_timeout,
        )
        self._split = bool(config.web.http_urls)
        headers = header_log(os.environ, clock.wall)
        serve = partial(Server, header_log=headers, wall=clock.wall, turns=turns)
        self._server = serve(counted, None if self._split else web, limits=limits)
        self._http_server = serve({}, web, limits=limits)
        self._metrics_server = serve({}, pages_handler(health))

    def _metrics_page(
        self, node: Node, calls: Calls, peers: Callable[[], Mapping[int, PeerStatus]], host: Host
    ) -> HttpHandler:
        from gauntlet.reference.server.metrics.collector import MemberCollector
        from gauntlet.reference.server.metrics.page import MetricsPage

        config = self._config
        collector = MemberCollector(
            node,
            self.tally,
            calls,
            peers,
            version=VERSION,
            quota=config.quota_bytes,
            features=config.features,
        )
        return MetricsPage(collector, self.tally, host.describe_process)

    async def listen(self, listeners: Listeners) -> None:
        """Starts serving gRPC and HTTP on the client URLs."""
        for url in self._config.listen_client_urls:
            await self._listen(self._server, listeners, url, "grpc" if self._split else "grpc+http")
        for url in self._config.web.http_urls:
            await self._listen(self._http_server, listeners, url, "http")

    async def listen_metrics(self, listeners: Listeners) -> None:
        for url in self._config.listen_metrics_urls:
            await self._metrics_server.listen(url, self._context(url), listeners.take(url))
            self._log.info("serving metrics", address=url)

    async def close(self, grace: float) -> None:
        await self._server.close(grace)
        await self._http_server.close(0.0)
        await self._metrics_server.close(0.0)

    async def _listen(self, server: Server, listeners: Listeners, url: str, traffic: str) -> None:
        context = self._context(url)
        if secure_twin(url) not in self._config.listen_client_urls:
            twins = [other for other in self._config.listen_client_urls if secure_twin(other) == url]
            await server.listen(url, context, listeners.take(url), plain_too=bool(twins))
        if context is None:
            words = "serving client traffic insecurely; this is strongly discouraged!"
        else:
            words = "serving client traffic securely"
        parts = urlsplit(url)
        self._log.info(words, traffic=traffic, address=parts.netloc or parts.path)

    def _context(self, url: str) -> FileContext | None:
        return self._tls if urlsplit(url).scheme.endswith("s") else None

    def _slow_request(self, path: str, seconds: float, request: Any, answer: Answer) -> None:
        self._log.warn(
            "request stats",
            response_type=path,
            took=f"{seconds * 1000:.3f}ms",
            request_size=request.ByteSize(),
            response_size=len(answer) if isinstance(answer, bytes) else 0,
        )

    def _slow_apply(self, limit: float, operation: str, seconds: float) -> None:
        self._log.warn(
            "apply request took too long",
            took=f"{seconds * 1000:.3f}ms",
            expected_duration=f"{limit * 1000:g}ms",
            operation=operation,
        )
