"""The gRPC proxy's own metrics, with the names and types that etcd's proxy gives them."""

from __future__ import annotations

from gauntlet.api.errors import Code
from gauntlet.api.messages import MethodInfo
from prometheus_client import CollectorRegistry, Counter, Gauge, ProcessCollector

_PREFIX = "etcd_grpc_proxy_"
_LABELS = ("grpc_type", "grpc_service", "grpc_method")
_CODES = {code: code.name.title().replace("_", "") for code in Code} | {
    Code.OK: "OK",
    Code.CANCELLED: "Canceled",
}


class Metrics:
    def __init__(self) -> None:
        registry = self.registry = CollectorRegistry()
        ProcessCollector(registry=registry)

        def gauge(name: str, words: str) -> Gauge:
            return Gauge(_PREFIX + name, words, registry=registry)

        self.cache_keys = gauge("cache_keys_total", "Reads in the cache.")
        self.cache_hits = gauge("cache_hits_total", "Serializable reads served from the cache.")
        self.cache_misses = gauge("cache_misses_total", "Serializable reads passed to a member.")
        self.watchers_coalescing = gauge(
            "watchers_coalescing_total", "Watches that sharing saves the member."
        )
        self.events_coalescing = Counter(
            f"{_PREFIX}events_coalescing", "Watch responses that sharing saved the member.", registry=registry
        )
        self._started = Counter("grpc_server_started", "Calls begun.", _LABELS, registry=registry)
        self._handled = Counter(
            "grpc_server_handled", "Calls ended.", (*_LABELS, "grpc_code"), registry=registry
        )

    def started(self, method: MethodInfo) -> None:
        self._started.labels(*_labels(method)).inc()

    def handled(self, method: MethodInfo, code: Code) -> None:
        self._handled.labels(*_labels(method), _CODES[code]).inc()


def _labels(method: MethodInfo) -> tuple[str, str, str]:
    kind = "unary" if method.unary else "bidi_stream" if method.client_streaming else "server_stream"
    return kind, method.service, method.name
