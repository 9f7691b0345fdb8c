"""The gRPC proxy's HTTP pages.

/metrics has the member's metrics, and /proxy/metrics the proxy's own. /health and /proxy/health report
whether a linearizable read succeeds.
"""

from __future__ import annotations

import json
import ssl

from gauntlet.api.wire.http1_client import HttpClientError, fetch
from gauntlet.api.wire.http_types import HttpRequest, HttpResponder, send_error
from gauntlet.proxy import pprof
from gauntlet.proxy.cluster import Cluster
from gauntlet.proxy.endpoints import DIAL_SECONDS
from gauntlet.proxy.metrics import Metrics
from gauntlet.proxy.tasks import Tasks
from prometheus_client import generate_latest

_METRICS = "text/plain; version=0.0.4; charset=utf-8"


class Pages:
    """The HttpHandler for the proxy's metrics and health pages.

    `tls` is for HTTP/1.1 requests to the member.
    """

    def __init__(self, cluster: Cluster, tls: ssl.SSLContext | None, metrics: Metrics, tasks: Tasks) -> None:
        self._cluster = cluster
        self._tls = tls
        self._metrics = metrics
        self._tasks = tasks
        self._profiles = pprof.Profiles()

    def with_profiles(self, request: HttpRequest, responder: HttpResponder) -> None:
        """Handles an HTTP request when --enable-pprof is set: serves /debug/pprof/ as well as the usual
        pages.
        """
        if not f"{request.path}/".startswith(f"{pprof.PATH}/"):
            self(request, responder)
            return
        task = self._tasks.start(self._profiles.serve(request, responder))

        def cancel() -> None:
            task.cancel()

        responder.on_close(cancel)

    def __call__(self, request: HttpRequest, responder: HttpResponder) -> None:
        if request.path == "/proxy/metrics":
            responder.send(200, generate_latest(self._metrics.registry), _METRICS)
        elif request.path == "/metrics":
            self._tasks.start(self._member_metrics(responder))
        elif request.path not in ("/health", "/proxy/health"):
            send_error(responder, 404, "404 page not found")
        elif request.method != "GET":
            send_error(responder, 405, "Method Not Allowed", [("Allow", "GET")])
        else:
            self._tasks.start(self._health(responder))

    async def _member_metrics(self, responder: HttpResponder) -> None:
        try:
            page = await fetch(self._cluster.url, "/metrics", tls=self._tls, timeout=DIAL_SECONDS)
        except HttpClientError as error:
            send_error(responder, 500, str(error))
        else:
            responder.send(page.status, page.body, _METRICS)

    async def _health(self, responder: HttpResponder) -> None:
        problem = await self._cluster.problem(self._cluster.url)
        body = json.dumps(
            {"health": "false" if problem else "true", "reason": problem}, separators=(",", ":")
        )
        responder.send(503 if problem else 200, body.encode(), "application/json")
